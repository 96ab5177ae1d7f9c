// Package localpg runs the PostgreSQL server of this node.
//
// The agent (reconcile/agent) chooses the next action, and this package executes it with PostgreSQL's binaries and
// files (pg/instance). It also maintains the lease of a local primary, moves WAL between the server and the repository,
// and runs this node's backup jobs.
package localpg
