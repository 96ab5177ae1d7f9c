// Package pgbouncer supervises one PgBouncer. Main runs as a separate process, "ramd pooler", which is PgBouncer's
// parent. This supervisor restarts PgBouncer, points it at the primary, and holds clients during a planned change of
// the primary. Like PostgreSQL's parent process (see package guard), the supervisor outlives ramd, so that a hold ends
// even if ramd is killed. Client controls the supervisor over a Unix socket.
//
// DESIGN.md gives the rationale.
//
// With a hook, the poolers are external, and the operator's commands hold and resume their clients. A lookup is
// PgBouncer's auth_query.
package pgbouncer
