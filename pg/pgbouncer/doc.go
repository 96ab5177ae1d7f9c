// Package pgbouncer supervises one PgBouncer. Main runs as a separate process, "ramd pooler", which is PgBouncer's
// parent: it restarts PgBouncer, points it at the primary, and holds clients during a planned change of the primary.
// Like PostgreSQL's guard it outlives ramd, so that a hold always ends. Client controls it over a Unix socket.
//
// pg/DESIGN.md gives the rationale.
package pgbouncer
