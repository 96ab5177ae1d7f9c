// Package walstore stores WAL without PostgreSQL. It receives WAL as a synchronous standby, and serves it to a standby
// over the replication protocol. pg/DESIGN.md describes the files, and reconcile/DESIGN.md the part of a store in a
// failover.
//
// See https://www.postgresql.org/docs/current/protocol-replication.html.
package walstore
