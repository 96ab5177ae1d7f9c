package backups

import (
	"errors"
	"fmt"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// Parent is a backup with which a new backup may share unchanged blocks.
type Parent struct {
	state.CatalogBackup
	// Checksums is the data_checksums setting of the server from which the backup was taken.
	Checksums bool
	// OtherCluster is set if a previous owner of the repository took the backup. Clusters of the same origin choose their
	// timeline numbers independently, so the same timeline and LSN may denote different WAL.
	OtherCluster bool
	// Suspect is set if the backup failed verification and the damaged blocks were not identified.
	Suspect bool
}

// ChooseParent returns the parent of a new backup, from candidates that are ordered oldest first. It returns false if a
// full backup is required.
//
// Comparing pages by content is correct with any parent. The newest backup in the server's timeline history is
// preferred, because it differs least and permits the use of WAL summaries.
//
// Both older and newer backups may share the damaged blocks of a suspect backup. Therefore only the first full backup
// after a suspect backup, and the backups that follow that full backup, are eligible.
func ChooseParent(candidates []Parent, source pg.BackupSource) (parent Parent, ok bool) {
	for _, p := range slices.Backward(withoutSuspectBlocks(candidates)) {
		switch {
		case p.Invalid != "" || p.Unauthenticated || p.SystemID != source.SystemID: // it cannot be a parent
		case p.IsAncestorOf(source):
			return p, true
		case !ok: // the newest eligible backup is the parent if no ancestor is found
			parent, ok = p, true
		}
	}
	return parent, ok
}

// withoutSuspectBlocks returns the candidates starting at the first full backup that follows the last suspect backup.
// If no candidate is suspect, it returns all of them.
func withoutSuspectBlocks(candidates []Parent) (clean []Parent) {
	needsFull := false
	for _, p := range candidates {
		switch {
		case p.Suspect:
			clean = nil
			needsFull = true
		case !needsFull || p.Method == "full":
			clean = append(clean, p)
			needsFull = false
		}
	}
	return clean
}

// IsAncestorOf reports whether all WAL that the backup needs is known to be part of the server's history.
func (p Parent) IsAncestorOf(source pg.BackupSource) bool {
	return !p.OtherCluster && source.History.Contains(p.Timeline, p.StopLSN)
}

// Method is the way in which a backup finds the blocks that have changed since its parent.
type Method struct {
	// Summaries lists the WAL summaries that the server uses to select the blocks, if UseSummaries is set. Otherwise
	// all pages are read, and compared with the parent's.
	UseSummaries bool
	Summaries    []pg.WALSummary
	// Fallback is the reason why a server that supports WAL summaries must have all pages read. It is empty otherwise.
	Fallback string
}

// ChooseMethod returns the method for a backup that starts at the given position. Before that position is known, the
// caller passes source.Redo; it must repeat the call with the actual position.
//
// PostgreSQL itself detects only missing summaries. In the other cases that ChooseMethod rejects, it would send a
// backup that can be started but contains wrong data.
func ChooseMethod(parent Parent, source pg.BackupSource, start pg.LSN) Method {
	if !source.CanSummarize {
		return Method{}
	}
	if err := CheckSummarizable(parent, source); err != nil {
		return Method{Fallback: err.Error()}
	}
	precedesParent := start < parent.StopLSN || start <= parent.StartLSN
	if source.Standby && precedesParent {
		// A backup from a standby starts at its last restartpoint, which can be older than the parent.
		return Method{Fallback: "the standby has not replayed a checkpoint that follows backup " + parent.ID}
	}
	summaries, err := summariesSince(parent, source, start)
	if err != nil {
		return Method{Fallback: err.Error()}
	}
	return Method{UseSummaries: true, Summaries: summaries}
}

// repositoryBlockSize is the size in bytes of the blocks that backups share.
const repositoryBlockSize = 8192

// CheckSummarizable returns an error if ChooseMethod rejects WAL summaries for a reason that neither a checkpoint nor
// waiting for the summarizer can remove.
func CheckSummarizable(parent Parent, source pg.BackupSource) error {
	switch {
	case !source.Summarizes:
		return errors.New("summarize_wal is off")
	case pg.DefectWALSummaries.Affects(source.Release) && !source.SummariesRequested:
		return errors.New(pg.DefectWALSummaries.Warning(source.Release))
	case source.BlockSize != repositoryBlockSize:
		return fmt.Errorf("the server has pages of %d bytes", source.BlockSize)
	case parent.OtherCluster:
		return fmt.Errorf("backup %s was taken by another cluster", parent.ID)
	case !parent.IsAncestorOf(source):
		// Changes on the abandoned timeline are in the parent, but in none of this server's summaries.
		return fmt.Errorf("backup %s ended on a part of timeline %d that a failover or restore has abandoned",
			parent.ID, parent.Timeline)
	case parent.Checksums != source.Checksums:
		// pg_checksums rewrites pages without writing WAL.
		return fmt.Errorf("data_checksums has changed since backup %s", parent.ID)
	}
	return nil
}

// summariesSince returns the summaries of the WAL between the start of the parent and end. It returns an error if they
// have a gap, or describe WAL that the server has not replayed.
func summariesSince(parent Parent, source pg.BackupSource, end pg.LSN) ([]pg.WALSummary, error) {
	const endless = pg.MaxLSN
	var used []pg.WALSummary
	from := parent.StartLSN
	current := pg.Switchpoint{Timeline: source.History.Timeline, LSN: endless}
	for _, timeline := range append(slices.Clone(source.History.Ancestors), current) {
		if timeline.Timeline < parent.Timeline || from >= end {
			continue
		}
		// The summaries of this timeline must cover the WAL between from and until. They do so up to covered.
		until := min(timeline.LSN, end)
		covered := from
		for _, s := range source.Summaries {
			overlaps := s.End > from && s.Start <= until && s.Start < end
			if s.Timeline != timeline.Timeline || !overlaps {
				continue
			}
			// A standby summarizes the WAL that it receives. If it is promoted before it has replayed a truncation,
			// that truncation still hides the earlier changes to the table.
			if s.End > timeline.LSN {
				return nil, fmt.Errorf("a WAL summary of timeline %d extends to %s, beyond the end of the timeline at %s",
					s.Timeline, s.End, timeline.LSN)
			}
			if s.Start <= covered {
				covered = max(covered, s.End)
			}
			used = append(used, s)
		}
		if covered < until {
			return nil, fmt.Errorf("the server has no WAL summary for %s on timeline %d", covered, timeline.Timeline)
		}
		from = until
	}
	return used, nil
}
