// Package upgrade converts the data directory of one host to a newer major version of PostgreSQL.
//
// The primary runs pg_upgrade --link, and packs the files that pg_upgrade has written into an archive, the bundle. A
// standby builds the same directory from the bundle and from hard links to its own relation files. Every method may be
// killed at any instruction (S9 in ARCHITECTURE.md); pg/DESIGN.md explains the order of the steps.
//
// See https://www.postgresql.org/docs/current/pgupgrade.html.
package upgrade
