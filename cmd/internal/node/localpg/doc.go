// Package localpg runs the PostgreSQL server of this node.
//
// The agent (reconcile/agent) decides what to do next, and this package does it with the programs
// and files of PostgreSQL (pg/instance). It also keeps the lease of a local primary, moves WAL
// between the server and the repository, and runs the backup jobs of this node.
package localpg
