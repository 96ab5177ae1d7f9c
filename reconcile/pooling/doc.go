// Package pooling computes the PgBouncer configuration of a node, and chooses the server for its clients: for
// read-write clients during a change of the primary, and for read-only clients.
package pooling
