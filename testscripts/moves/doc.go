// Package moves tests the move of a database from another server into a cluster.
package moves
