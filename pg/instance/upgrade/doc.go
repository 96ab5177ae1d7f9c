// Package upgrade converts the data directory of one host to a newer major version of PostgreSQL.
//
// The primary runs pg_upgrade --link, and packs the files that pg_upgrade has written into an archive, the bundle. A
// standby builds the same directory from the bundle and from hard links to its own relation files. Every method may be
// killed at any instruction (S9 in ARCHITECTURE.md); DESIGN.md explains the order of the steps.
//
// The bundle is a tar archive. In place of the data of each relation that pg_upgrade has linked, it has a hard link to
// the relation's path in the old directory. A conversion builds the new directory (newDir), disables the old control
// file by renaming it, moves the old directory to oldDir, and moves the new one into its place.
//
// The servers that pg_upgrade and this package start are private servers; see package private. They neither archive nor
// replicate.
//
// See https://www.postgresql.org/docs/current/pgupgrade.html.
package upgrade
