// Package pg defines the types and text formats of PostgreSQL: WAL positions, timelines, system identifiers, settings,
// connection strings and configuration files. It does no I/O; its subpackages do.
package pg
