// Package local gives the other packages of a node shared access to its PostgreSQL server.
//
// Server opens the instance if the host's Policy allows it, Lease holds the lease of a primary, and Latest publishes
// the agent's assignment and observation to other goroutines. Environment holds the node's names and paths. The package
// never starts, stops or configures the server.
//
// Check is the one way to observe something periodically. It measures a fact in the background, and publishes it as an
// immutable Result with its age. A report only copies such results, and a function in reconcile judges them.
package local
