// Package take takes base backups. It receives the files of a running PostgreSQL server over the replication protocol,
// verifies them against the server's backup manifest, and stores them in a repository with package blocks. Relay sends
// them to another node instead. pg/backup/DESIGN.md gives the rationale.
//
// The parent is an earlier backup whose unchanged blocks the new one reuses. Normally the server sends all files, and
// the blocks.Writer compares them with the parent. With Options.Summaries, the server sends only the blocks that its
// WAL summaries list as changed, and all others are taken from the parent.
package take
