// Package pooling computes the PgBouncer configuration of a node. It also chooses the server for read-only clients, and
// the server for read-write clients during a change of the primary.
package pooling
