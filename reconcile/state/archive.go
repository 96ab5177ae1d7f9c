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
	// Destinations are the further destinations of the WAL. Only the primary reports them.
	Destinations []DestinationReport `json:"destinations,omitempty"`
}

// DestinationReport is the state of a destination that receives WAL from the archive's repository.
type DestinationReport struct {
	// Name is the name of a repository, or "archive_command".
	Name string `json:"name"`
	// Backlog is the number of archived files that the destination lacks, and Oldest the age of the first.
	Backlog int           `json:"backlog"`
	Oldest  time.Duration `json:"oldest_ns"`
	// Last is the newest file that the destination has received.
	Last string `json:"last,omitempty"`
	// Failure is why the latest attempt failed, and Failing the time since the first failure in a row. Both are zero if
	// the latest attempt succeeded.
	Failure string        `json:"failure,omitempty"`
	Failing time.Duration `json:"failing_ns,omitempty"`
}

// DescribeDestination returns the name of a spec.Destination as the subject of a sentence.
func DescribeDestination(name string) string {
	if name == spec.ArchiveCommand {
		return name
	}
	return "repository " + name
}

// DestinationProblems describes each destination that has been failing or behind for minutes. a may be nil.
func DestinationProblems(a *ArchiveReport) (problems []string) {
	if a == nil {
		return nil
	}
	for _, d := range a.Destinations {
		waiting := fmt.Sprintf("%s lacks %s, the oldest for %s", DescribeDestination(d.Name), Count(d.Backlog, "WAL file"),
			spec.Duration(d.Oldest.Round(time.Second)))
		if d.Backlog == 0 {
			waiting = DescribeDestination(d.Name) + " cannot get WAL"
		}
		switch behind := d.Oldest > archiveDelayLimit+time.Minute; {
		case d.Failing > archiveDelayLimit, behind && d.Failure != "":
			problems = append(problems, fmt.Sprintf("%s: %s; the archive keeps that WAL until you correct or remove the "+
				"destination", waiting, d.Failure))
		case behind:
			problems = append(problems, waiting+": it is catching up, or too slow; the archive keeps that WAL meanwhile")
		}
	}
	return problems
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
