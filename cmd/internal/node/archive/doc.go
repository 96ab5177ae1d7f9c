// Package archive serves the archive_command and restore_command of the local server, forwards its WAL to further
// destinations, and keeps its WAL summarizer running.
//
// It decides when the server may archive or fetch WAL; package pg/backup/wal transfers the files. A server that
// recovers from a backup gets its WAL from package pitr instead.
package archive
