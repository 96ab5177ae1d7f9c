// Package pooler runs PgBouncer on a node. A process of its own, "ramd pooler", is PgBouncer's parent. It starts PgBouncer again
// when it ends, and holds clients while the primary changes as planned. It goes on when ramd is restarted, upgraded or killed, as
// the guard of PostgreSQL does, so that a hold always ends.
//
// Node is the side of ramd: it starts that process and tells it what the record of the cluster says. Main is the process
// itself. DESIGN.md explains why.
package pooler
