// Package pgbouncer supervises one PgBouncer. Main runs as a process of its own, "ramd pooler", which is PgBouncer's
// parent: it restarts PgBouncer, points it at the primary, and holds clients during a planned change of the primary.
// Like PostgreSQL's guard it outlives ramd, so that a hold always ends. Client controls it over a Unix socket.
//
// See pg/DESIGN.md for the reasons.
package pgbouncer
