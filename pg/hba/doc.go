// Package hba parses the lines of pg_hba.conf and pg_ident.conf. It checks a line, finds the lines that match a client,
// compares two files, and translates a file for PgBouncer. It does no I/O.
//
// See https://www.postgresql.org/docs/current/auth-pg-hba-conf.html.
package hba
