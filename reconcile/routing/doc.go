// Package routing groups the packages that decide how applications reach the servers: pooling computes the configuration
// of PgBouncer and holds its clients, and endpoint chooses the node that has the cluster's address.
package routing
