// Package wal archives a server's write-ahead log to a repository and fetches it for recovery.
//
// An Archiver serves PostgreSQL's archive_command and a Fetcher its restore_command. For each file, PostgreSQL starts a
// client that connects to a Service on a Unix socket. Expire deletes WAL that no retained backup needs.
// FindPeriods computes how far each backup can be recovered, and FindRecoveryWindow selects the result for one of them.
// pg/backup/DESIGN.md gives the rationale.
//
// The backlog consists of the files with a .ready status. A marker is a file by which archive_command succeeds without
// starting ramd. A batch is a delay of one reply, during which the following files get markers. A standby does not
// normally upload WAL. It releases a file, that is, reports it to PostgreSQL as archived, once it has read back the
// primary's copy, or no recovery needs the file. A released file thus need not be in the repository.
//
// A destination is a further repository or an archive_command to which the archive's files are forwarded. Its position
// records which files it has received, and is stored in the archive's repository, so that the next primary can
// continue.
//
// A restore or a promotion starts a new timeline, so the timelines form a tree. PostgreSQL's search for the latest
// timeline ends at the first number without a history file, and ram skips numbers. An archive_command therefore gets a
// placeholder, a history file without entries, for each skipped number. ram's own restores list the history files
// instead.
//
// See https://www.postgresql.org/docs/current/continuous-archiving.html.
package wal
