// Package local gives the other packages of a node shared access to its PostgreSQL server.
//
// Server opens the instance if the host's Policy allows it, Lease holds the lease of a primary, and Latest publishes
// the agent's assignment and observation to other goroutines. Environment holds the node's names and paths. The package
// never starts, stops or configures the server.
package local
