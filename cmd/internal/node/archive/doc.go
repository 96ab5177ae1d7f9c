// Package archive serves the archive_command and restore_command of the local server, forwards its WAL to further
// destinations, and watches its WAL summarizer.
//
// It decides when the server may archive or fetch WAL; package pg/backup/wal transfers the files. A server that
// recovers from a backup gets its WAL from package pitr instead.
//
// A destination is a second repository, or the spec's archive_command, to which the primary copies WAL from the
// archive. When that archive ends, it is drained: the destinations are sent their backlog.
package archive
