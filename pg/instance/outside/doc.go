// Package outside inspects a PostgreSQL server that was not started by ramd: its command line, its settings, and the
// other software that would start or stop it. It can also restart the server as it was originally started.
package outside
