// Package wal archives a server's write-ahead log to a repository and fetches it for recovery.
//
// An Archiver serves PostgreSQL's archive_command and a Fetcher its restore_command. For each file, PostgreSQL starts a
// client that connects to a Service on a Unix socket. Expire deletes WAL that no retained backup needs, and
// FindRecoveryWindow computes how far a backup can be recovered. pg/backup/DESIGN.md gives the rationale.
//
// See https://www.postgresql.org/docs/current/continuous-archiving.html.
package wal
