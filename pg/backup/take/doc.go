// Package take takes base backups. It receives the files of a running PostgreSQL server over the replication protocol,
// verifies them against the server's backup manifest, and stores them in a repository with package blocks. Relay sends
// them to another node instead. pg/backup/DESIGN.md gives the rationale.
package take
