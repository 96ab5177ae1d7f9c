// Package pooling computes the PgBouncer configuration of a node. It also chooses the server for read-only clients, and
// the server for read-write clients during a change of the primary.
//
// A planned change of the primary has four phases. First, the leader runs a checkpoint on the primary. This comes first
// because, with many dirty pages, a checkpoint takes longer than clients may wait. Second, every pooler holds its
// clients: open transactions finish, and new ones wait. Third, when no transaction is open, or after hold_timeout, the
// primary is shut down. Finally, the process that runs each PgBouncer connects the clients to the new primary as soon
// as there is one.
//
// That process probes all servers itself, so a pooler can resume without the leader and without the local ramd. If no
// primary appears, the hold times out.
package pooling
