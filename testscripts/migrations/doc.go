// Package migrations tests the migration of a database from another server into a cluster.
package migrations
