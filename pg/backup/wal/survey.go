package wal

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// Expected describes the files that a repository must have received. With the zero value, a file is missing only if a
// later one is present.
type Expected struct {
	// Timeline is that of the primary, or zero.
	Timeline pg.Timeline
	// IsSent reports whether a file has been sent. An earlier file may still be on its way.
	IsSent func(file string) bool
}

// Fault is a WAL file that a retained backup needs, and that is missing or unreadable.
type Fault struct {
	File, Reason string
	// Missing is set if the repository lacks the file.
	Missing bool
	// Minor is set if only an abandoned timeline needs the file, or if it precedes the whole archive: the backup may be
	// older than the archive.
	Minor bool
}

// Period is the recovery window of a backup along one timeline. Its Gaps do not include uploads in progress.
type Period struct {
	RecoveryWindow
	Backup backup.Entry
	// Abandoned is set unless the timeline is the newest one.
	Abandoned bool
}

// Survey is the result of SurveyArchive.
type Survey struct {
	Faults []Fault
	// windows has one element for each backup and each timeline that descends from it, the newest timeline first.
	windows []Period
}

// SurveyArchive determines how far each of the backups can be recovered, from one listing and from the damage that
// verifications have recorded. The backups must be intact, and sorted oldest first. It returns an error only if the
// repository is unavailable.
func SurveyArchive(ctx context.Context, r *backup.Repository, backups []backup.Entry, expected Expected) (Survey, error) {
	var s Survey
	if len(backups) == 0 {
		return s, nil
	}
	directories, err := r.Segments(ctx, "")
	if err != nil {
		return s, err
	}
	known, err := readHistories(ctx, r)
	if err != nil {
		return s, err
	}
	audit, err := r.Audit(ctx)
	if err != nil {
		return s, err
	}
	timelines := slices.Collect(maps.Keys(known.known))
	oldest := backups[0].Timeline
	for _, e := range backups {
		timelines = append(timelines, e.Timeline)
		oldest = min(oldest, e.Timeline)
	}
	slices.Sort(timelines)
	newest := slices.Max(timelines)
	if expected.Timeline != 0 && expected.Timeline < newest {
		expected = Expected{} // it describes a previous primary
	}
	unreadable, err := s.checkHistories(ctx, r, known, oldest)
	if err != nil {
		return s, err
	}
	lost := expected.lostHistory(known, directories)
	if lost > oldest {
		s.add(Fault{File: lost.HistoryFileName(), Missing: true, Reason: "the archive lacks WAL file " + lost.HistoryFileName()})
	}
	for _, t := range slices.Backward(slices.Compact(timelines)) {
		for _, e := range backups {
			if !known.of(t).Contains(e.Timeline, e.StopLSN) {
				continue
			}
			p := Period{recoveryWindow(e, listing{directories, known.of(t), e.SegmentSize}), e, t != newest}
			switch {
			case e.Retention.Standalone:
				p.endBefore(p.first, "")
			case unreadable >= e.Timeline:
				// Recovery reads the history files of the backup's timeline and all later ones.
				p.endBefore(p.first, unreadable.HistoryFileName())
			case lost > t && len(p.Gaps) == 0:
				p.endBefore(p.end, lost.HistoryFileName())
			default:
				s.addGaps(&p, expected)
			}
			s.addDamage(&p, audit)
			s.windows = append(s.windows, p)
		}
	}
	return s, nil
}

// add adds a fault unless its file already has one.
func (s *Survey) add(f Fault) {
	if !slices.ContainsFunc(s.Faults, func(other Fault) bool { return other.File == f.File }) {
		s.Faults = append(s.Faults, f)
	}
}

// checkHistories adds the unreadable files that describe the timelines from oldest on. It returns the highest timeline
// whose history is unreadable, or zero.
func (s *Survey) checkHistories(
	ctx context.Context, r *backup.Repository, known histories, oldest pg.Timeline,
) (unreadable pg.Timeline, err error) {
	for _, t := range slices.Sorted(maps.Keys(known.unreadable)) {
		if t >= oldest {
			s.add(Fault{File: t.HistoryFileName(), Reason: known.unreadable[t].Error()})
			unreadable = t
		}
	}
	for _, t := range slices.Sorted(maps.Keys(known.known)) {
		if t < oldest {
			continue
		}
		_, err := readBegan(ctx, r, t)
		if errors.Is(err, backup.ErrUnavailable) || ctx.Err() != nil {
			return 0, cmp.Or(err, ctx.Err())
		}
		if err != nil {
			s.add(Fault{File: beganName(t), Reason: err.Error() + "; a restore to a time fails until it is deleted"})
		}
	}
	return unreadable, nil
}

// lostHistory returns the cluster's timeline if the repository has no history for it, and otherwise zero.
func (x Expected) lostHistory(known histories, directories []backup.SegmentDirectory) pg.Timeline {
	t := x.Timeline
	if t == 0 && len(directories) > 0 {
		t = directories[len(directories)-1].Timeline
	}
	isPending := x.IsSent != nil && !x.IsSent(t.HistoryFileName())
	if t <= known.latest() || isPending {
		return 0
	}
	return t
}

// addGaps adds the segments that are missing after a backup, and corrects p.Gaps accordingly.
func (s *Survey) addGaps(p *Period, expected Expected) {
	if p.Abandoned {
		return // a primary that is lost during concurrent uploads leaves gaps
	}
	if expected.IsSent != nil {
		if len(p.Gaps) == 0 {
			p.endBefore(p.end, p.FirstMissing()) // the end of the archive may be missing
		}
		p.Gaps = slices.DeleteFunc(p.Gaps, func(g Gap) bool { return !expected.IsSent(g.First) })
	}
	all := p.listing.directories
	for _, g := range p.Gaps {
		precedesArchive := len(all) == 0 || g.First < all[0].File(all[0].Segments[0])
		s.add(Fault{File: g.First, Missing: true, Reason: "the archive lacks WAL file " + g.String(), Minor: precedesArchive})
	}
}

// addDamage adds the first damaged segment in a period, and ends the period there.
func (s *Survey) addDamage(p *Period, audit backup.Audit) {
	if damaged := p.damagedSegments(audit); len(damaged) > 0 {
		file := p.listing.file(damaged[0])
		s.add(Fault{File: file, Reason: audit.Damaged[file], Minor: p.Abandoned})
		p.endBefore(damaged[0], file)
	}
}

// FaultAfter returns the fault at which the recovery of a backup to the present would end; ok is false if there is none.
func (s Survey) FaultAfter(id string) (f Fault, ok bool) {
	i := slices.IndexFunc(s.windows, func(p Period) bool { return p.Backup.ID == id })
	if i < 0 || len(s.windows[i].Gaps) == 0 {
		return Fault{}, false
	}
	for _, f := range s.Faults {
		if f.File == s.windows[i].Gaps[0].First {
			return f, true
		}
	}
	return Fault{}, false
}

// Periods returns the windows that no other one includes, the newest timeline first. Until is the time of the last
// commit, because recovery reaches a time only if a commit follows it. That requires reading the end of each.
func (s Survey) Periods(ctx context.Context, r *backup.Repository) (periods []Period, err error) {
	for _, p := range s.windows {
		isListed := func(end pg.LSN) bool {
			return slices.ContainsFunc(periods, func(other Period) bool { return other.includes(p, end) })
		}
		if isListed(p.To) {
			continue
		}
		last, err := p.lastTransaction(ctx, r)
		if err != nil {
			return nil, err
		}
		// The last segment of a timeline may extend beyond a promotion that has lost nothing.
		if !isListed(last.LSN) {
			p.Until = last.Time
			periods = append(periods, p)
		}
	}
	return periods, nil
}

// includes reports whether p includes the WAL of another period up to a position.
func (p Period) includes(other Period, end pg.LSN) bool {
	timeline := other.Timeline
	for _, ancestor := range slices.Backward(other.listing.history.Ancestors) {
		if end <= ancestor.LSN {
			timeline = ancestor.Timeline
		}
	}
	return p.From <= other.From && end <= p.To && p.listing.history.Contains(timeline, end)
}

// commitSearchLimit is how long lastTransaction reads segments without a commit, as after a bulk load.
const commitSearchLimit = 5 * time.Second

// lastTransaction returns the last transaction in a period, or else the end of its backup. After commitSearchLimit, it
// returns the end of the segments that it has not read.
func (p Period) lastTransaction(ctx context.Context, r *backup.Repository) (TransactionEnd, error) {
	started := time.Now()
	for end := p.end; end > p.first; end-- {
		if time.Since(started) > commitSearchLimit {
			unread := p.listing.segment(end - 1)
			return TransactionEnd{LSN: unread.end, Time: unread.at}, nil
		}
		var summary segmentSummary
		scanner := recordScanner{visit: summary.add}
		err := scanner.read(ctx, r, p.listing.file(end-1), p.Backup.SystemID)
		if err != nil && !IsUnusable(err) {
			return TransactionEnd{}, err
		}
		if err == nil && summary.lastTransaction.Time.After(p.Backup.Finished) {
			return summary.lastTransaction, nil
		}
	}
	return TransactionEnd{LSN: p.From, Time: p.Backup.Finished}, nil
}
