// Package walstore stores WAL without PostgreSQL. It receives WAL as a synchronous standby, and serves it to a standby
// over the replication protocol. DESIGN.md describes the files, and reconcile/failover/DESIGN.md the part of a store in
// a failover.
//
// A store is incomplete while it may lack WAL that the node has confirmed to a primary; it then confirms nothing.
// pg.StoredWAL.CatchUpTo is the position at which it becomes complete. pg.UnknownLSN, the highest LSN, keeps it
// incomplete until the next connection to a primary sets a real position.
//
// See https://www.postgresql.org/docs/current/protocol-replication.html.
package walstore
