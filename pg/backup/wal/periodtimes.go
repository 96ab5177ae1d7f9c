package wal

import (
	"context"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// Era is a range of target times for which a restore chooses the same timeline and the same backup. It lasts until the
// next era begins.
type Era struct {
	Since time.Time
	// History is the result of ReadClusterHistory for the timeline that TimelineAt returns.
	History ClusterHistory
	// Abandoned is that timeline if the cluster has left it, and otherwise zero.
	Abandoned pg.Timeline
	// Err is set if an unreadable object makes TimelineAt or ReadClusterHistory fail.
	Err error
}

// Eras divides the time from the first backup on at the end of each backup, and at the beginning of each timeline.
// backups are all backups of the system, including the damaged ones. Eras performs no I/O.
func (ps Periods) Eras(backups []backup.Entry) []Era {
	if len(ps.all) == 0 {
		return nil
	}
	inv := ps.inventory
	s := newSearch(inv.histories, backups)
	var starts []time.Time
	for _, e := range s.backups {
		starts = append(starts, e.Finished)
	}
	for _, b := range inv.began {
		if !b.at.IsZero() {
			starts = append(starts, b.at)
		}
	}
	slices.SortFunc(starts, time.Time.Compare)

	began := func(t pg.Timeline) (time.Time, error) { return inv.began[t].at, inv.began[t].err }
	list := func() ([]backup.SegmentDirectory, error) { return inv.directories, nil }
	var eras []Era
	for _, since := range slices.CompactFunc(starts, time.Time.Equal) {
		t, err := s.timelineAt(Moment{Time: since}, began, list)
		if err != nil {
			eras = append(eras, Era{Since: since, Err: err})
			continue
		}
		era := Era{Since: since}
		if t < inv.histories.latest() {
			era.Abandoned = t
		}
		era.History, era.Err = inv.histories.clusterHistory(era.Abandoned)
		eras = append(eras, era)
	}
	return eras
}

// commitSearchLimit is how long LastCommit reads segments without a commit, as after a bulk load.
const commitSearchLimit = 5 * time.Second

// CommitFinder finds the last commits of periods. It reads each segment only once. It is not safe for concurrent use.
type CommitFinder struct {
	repository *backup.Repository
	// last has the time of the last commit or abort in each segment that was read, or zero.
	last map[string]time.Time
	// spent is the time that the search has taken so far, by the last segment of the period.
	spent map[string]time.Duration
}

// NewCommitFinder returns a CommitFinder for the periods of a repository.
func NewCommitFinder(r *backup.Repository) CommitFinder {
	return CommitFinder{repository: r, last: map[string]time.Time{}, spent: map[string]time.Duration{}}
}

// LastCommit returns the time of the last commit or abort in a period, or else the end of its backup. Recovery reaches a
// target time only if such a record follows it. After commitSearchLimit, LastCommit returns the time at which the last
// unread segment was stored. It returns an error if the repository is unavailable.
func (f CommitFinder) LastCommit(ctx context.Context, p Period) (time.Time, error) {
	for end := p.end; end > p.first; end-- {
		file, periodEnd := p.listing.file(end-1), p.listing.file(p.end-1)
		if _, wasRead := f.last[file]; !wasRead {
			// No commit in this segment or an earlier one can be later than its upload, so that time is an upper bound.
			if f.spent[periodEnd] > commitSearchLimit {
				return p.listing.segment(end - 1).at, nil
			}
			started := time.Now()
			if err := f.read(ctx, file, p.Backup.SystemID); err != nil {
				return time.Time{}, err
			}
			f.spent[periodEnd] += time.Since(started)
		}
		if f.last[file].After(p.Backup.Finished) {
			return f.last[file], nil
		}
	}
	return p.Backup.Finished, nil
}

// read adds a segment to f.last. An unusable segment counts as one without a commit.
func (f CommitFinder) read(ctx context.Context, file string, id pg.SystemID) error {
	var summary segmentSummary
	scanner := recordScanner{visit: summary.add}
	err := scanner.read(ctx, f.repository, file, id)
	if IsUnusable(err) {
		f.last[file] = time.Time{}
		return nil
	}
	if err != nil {
		return err
	}
	f.last[file] = summary.latest
	return nil
}
