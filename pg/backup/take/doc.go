// Package take takes base backups. It receives the files of a running PostgreSQL server over the replication protocol,
// verifies them against the server's backup manifest, and stores them in a repository as tar archives.
// pg/backup/DESIGN.md gives the rationale.
package take
