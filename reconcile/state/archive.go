package state

import (
	"fmt"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

const (
	// archiveDelayLimit is how long archiving may fail, or a file may wait, before a warning is raised.
	archiveDelayLimit = 2 * time.Minute
	// archiveBacklogLimit is how much WAL may wait before a warning is raised, well before a disk fills up.
	archiveBacklogLimit = 2 * pg.GB
)

// ArchiveReport is the state of WAL archiving on a server.
type ArchiveReport struct {
	// Backlog is the number of files waiting to be archived, Bytes their total size, and Oldest the age of the first.
	Backlog int           `json:"backlog"`
	Bytes   pg.Bytes      `json:"bytes"`
	Oldest  time.Duration `json:"oldest_ns"`
	// Last is the latest archived file, and LastAt the time at which it was archived.
	Last   string    `json:"last,omitempty"`
	LastAt time.Time `json:"last_at,omitzero"`
	// Failure is why the latest attempt failed, and Failing the time since archiving last succeeded.
	// Both are zero if the latest attempt succeeded.
	Failure string        `json:"failure,omitempty"`
	Failing time.Duration `json:"failing_ns,omitempty"`
}

// BacklogReport returns the report for WAL that an external archiver handles. ramd can observe only its backlog.
func BacklogReport(files int, size pg.Bytes, oldest time.Duration) *ArchiveReport {
	a := &ArchiveReport{Backlog: files, Bytes: size, Oldest: oldest}
	if oldest > archiveDelayLimit {
		a.Failure, a.Failing = "archive_command fails or is too slow: see PostgreSQL's log", oldest
	}
	return a
}

// ArchiveProblem describes a problem with archiving; it is empty if there is none.
func ArchiveProblem(a *ArchiveReport) string {
	if a == nil || a.Backlog == 0 {
		return ""
	}
	waiting := fmt.Sprintf("waiting in pg_wal: %s (%s), the oldest for %s", Count(a.Backlog, "file"), a.Bytes.Human(),
		spec.Duration(a.Oldest.Round(time.Second)))
	switch {
	case a.Failing > archiveDelayLimit:
		return fmt.Sprintf("%s; %s; the disk will keep filling up until archiving succeeds", a.Failure, waiting)
	case a.Oldest > archiveDelayLimit+time.Minute, a.Bytes > archiveBacklogLimit:
		return "archiving is too slow; " + waiting
	}
	return ""
}
