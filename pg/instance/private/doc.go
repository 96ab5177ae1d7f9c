// Package private runs PostgreSQL servers for ramd's own use, in recoveries and major upgrades. Only ramd and
// PostgreSQL's user can connect to such a server. It runs no background workers, has no guard, and exits with ramd.
package private
