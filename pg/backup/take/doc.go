// Package take takes base backups. It reads the files of a running PostgreSQL server in parallel, between the calls of
// pg_backup_start and pg_backup_stop, and stores them in a repository with package blocks. pg/backup/DESIGN.md gives the
// rationale.
//
// The parent is an earlier backup whose unchanged blocks the new one reuses. Normally all files are read, and the
// blocks.Writer compares them with the parent. With Options.Summaries, only the blocks that the server's WAL summaries
// list as changed are read, and all others are taken from the parent.
//
// See https://www.postgresql.org/docs/current/continuous-archiving.html#BACKUP-LOWLEVEL-BASE-BACKUP.
package take
