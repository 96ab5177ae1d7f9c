// Package serverlog parses PostgreSQL's log to determine why a server failed to start or recover, and to detect I/O and
// corruption errors.
package serverlog
