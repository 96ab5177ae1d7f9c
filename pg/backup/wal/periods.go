package wal

import (
	"maps"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// Periods is the result of FindPeriods: everything that can be recovered from the backups of one system. It is
// immutable.
type Periods struct {
	// Faults are the files that a backup needs, and that are missing or unreadable.
	Faults []Fault

	// all has one element for each backup and each timeline that descends from it, the newest timeline first.
	all       []Period
	inventory inventory
}

// Period is the recovery window of a backup along one timeline.
type Period struct {
	RecoveryWindow
	Backup backup.Entry

	// abandoned is set if the repository has the history of a later timeline.
	abandoned bool
	// listedEnds are the listed segments that prove the extent of the period and of its gaps.
	listedEnds []string
}

// Fault is a WAL file that a retained backup needs, and that is missing or unreadable.
type Fault struct {
	File, Reason string
	// Missing is set if the repository lacks the file.
	Missing bool
	// Minor is set if only an abandoned timeline needs the file, or if it precedes the whole archive: the backup may be
	// older than the archive.
	Minor bool

	// lastFile is the last one of the missing files that begin with File.
	lastFile string
}

// Of returns the period of a backup along timeline t. A zero t selects the newest timeline that descends from the backup.
// ok is false if the query lacked the backup, or t does not descend from it.
func (ps Periods) Of(id string, t pg.Timeline) (_ Period, ok bool) {
	for _, p := range ps.all {
		if p.Backup.ID != id {
			continue
		}
		if t == 0 || p.Timeline == t {
			return p, true
		}
	}
	return Period{}, false
}

// FaultAfter returns the fault at which the recovery of a backup to the present would end; ok is false if there is none.
func (ps Periods) FaultAfter(id string) (_ Fault, ok bool) {
	p, _ := ps.Of(id, 0)
	if len(p.Gaps) == 0 {
		return Fault{}, false
	}
	for _, f := range ps.Faults {
		if f.File == p.Gaps[0].First {
			return f, true
		}
	}
	return Fault{}, false
}

// computePeriods is the only function that decides what can be recovered. It performs no I/O. backups must not be empty.
func computePeriods(inv inventory, backups []backup.Entry, uploads Uploads) Periods {
	ps := Periods{inventory: inv}
	oldest, newest := backups[0].Timeline, inv.histories.latest()
	for _, e := range backups {
		oldest = min(oldest, e.Timeline)
		newest = max(newest, e.Timeline)
	}
	if uploads.Timeline != 0 && uploads.Timeline < newest {
		// The position is that of a previous primary.
		uploads.Timeline, uploads.IsSent = 0, nil
	}
	ps.addUnreadableHistories(oldest)
	lost := inv.lostHistory(uploads)
	// The newest timeline has no history file, so no recovery can follow it.
	if lost.timeline > max(oldest, inv.histories.latest()) {
		ps.addMissing(lost.gap(), false)
	}
	for _, e := range backups {
		for _, t := range inv.histories.descendants(e) {
			ps.addPeriod(e, t, lost, uploads)
		}
	}
	return ps
}

// addPeriod adds the period of a backup along timeline t, and the faults that limit it.
func (ps *Periods) addPeriod(e backup.Entry, t pg.Timeline, lost lostHistory, uploads Uploads) {
	known := ps.inventory.histories
	listed := listing{ps.inventory.directories, known.of(t), e.SegmentSize}
	p := Period{RecoveryWindow: recoveryWindow(e, listed), Backup: e, abandoned: t < known.latest()}
	unreadable := known.unreadableFrom(e.Timeline)
	switch {
	case e.Retention.Standalone:
		// Retention no longer keeps the WAL after the backup.
		p.setEnd(p.first)
		p.Gaps = nil
	case unreadable != 0:
		// Recovery reads the history files of the backup's timeline and of all later ones.
		p.endAt(p.first, unreadable.HistoryFileName(), known.unreadable[unreadable].Error())
	default:
		p.noteListedEnds()
		ps.judgeGaps(&p, lost, uploads)
		ps.endAtDamage(&p)
		isUnbroken := len(p.Gaps) == 0 && !p.abandoned
		p.UntilNow = isUnbroken && uploads.Archiver == ArchiverWorks
	}
	ps.all = append(ps.all, p)
}

// noteListedEnds adds the last segment after the gaps, and the last one before them, to p.listedEnds.
func (p *Period) noteListedEnds() {
	if p.afterGaps != "" {
		p.listedEnds = append(p.listedEnds, p.afterGaps)
	}
	if p.first < p.end {
		p.listedEnds = append(p.listedEnds, p.listing.file(p.end-1))
	}
}

// judgeGaps replaces the gaps that the listing shows with the real ones, and adds their faults. It drops the files that
// are still being uploaded, and adds those whose loss no listing shows: the newest segments, and the history file of a
// later timeline.
func (ps *Periods) judgeGaps(p *Period, lost lostHistory, uploads Uploads) {
	// An abandoned timeline receives no uploads. Its gaps are no faults, because a primary that is lost during concurrent
	// uploads leaves some.
	if !p.abandoned {
		ps.judgeSegments(p, lost, uploads)
	}
	if lost.timeline <= p.Timeline {
		return
	}
	// Recovery cannot find that timeline, although the cluster may have continued on it.
	p.Gaps = append(p.Gaps, lost.gap())
	if lost.firstSegment != "" {
		p.listedEnds = append(p.listedEnds, lost.firstSegment)
	}
}

// judgeSegments implements judgeGaps for the segments of the newest timeline.
func (ps *Periods) judgeSegments(p *Period, lost lostHistory, uploads Uploads) {
	listed := p.Gaps
	p.Gaps = nil
	for _, g := range listed {
		switch {
		case !uploads.inProgress(g.First):
			p.Gaps = append(p.Gaps, g)
			// A gap before the whole archive is minor, because the backup may be older than the archive.
			ps.addMissing(g, ps.inventory.beginsAfter(g.First))
		case uploads.Archiver == ArchiverFails:
			// The primary still has the files, so they are not lost. But a restore cannot expect them either.
			p.Gaps = append(p.Gaps, g)
		}
	}
	// A listing cannot show that the newest segments are lost. lostEnd detects that, unless there is an earlier gap.
	if len(listed) > 0 {
		return
	}
	if lost.timeline > p.Timeline {
		return // the next segment may belong to that timeline
	}
	if g, isLost := uploads.lostEnd(p.RecoveryWindow); isLost {
		p.Gaps = []Gap{g}
		ps.addMissing(g, ps.inventory.beginsAfter(g.First))
	}
}

// endAtDamage ends a period at its first segment that an audit has recorded as damaged, and adds that fault.
func (ps *Periods) endAtDamage(p *Period) {
	first := p.end
	for file := range ps.inventory.damaged {
		f, _ := pg.ParseWALFile(file)
		number := f.Number(p.listing.size)
		// Another timeline may have a segment with the same number.
		if number >= p.first && p.listing.file(number) == file {
			first = min(first, number)
		}
	}
	if first == p.end {
		return
	}
	file := p.listing.file(first)
	reason := ps.inventory.damaged[file]
	p.endAt(first, file, reason)
	ps.addFault(Fault{File: file, Reason: reason, Minor: p.abandoned})
}

// addUnreadableHistories adds the faults of the files that describe the timelines from oldest on.
func (ps *Periods) addUnreadableHistories(oldest pg.Timeline) {
	unreadable := ps.inventory.histories.unreadable
	for _, t := range slices.Sorted(maps.Keys(unreadable)) {
		if t >= oldest {
			ps.addFault(Fault{File: t.HistoryFileName(), Reason: unreadable[t].Error()})
		}
	}
	for _, t := range slices.Sorted(maps.Keys(ps.inventory.began)) {
		if err := ps.inventory.began[t].err; t >= oldest && err != nil {
			ps.addFault(Fault{File: beganName(t), Reason: err.Error() + "; a restore to a time fails until it is deleted"})
		}
	}
}

func (ps *Periods) addMissing(g Gap, minor bool) {
	ps.addFault(Fault{
		File: g.First, Reason: "the archive lacks WAL file " + g.String(), Missing: true, Minor: minor, lastFile: g.Last,
	})
}

// addFault adds a fault unless its file already has one. A file that several periods need is minor only if it is minor
// for all of them.
func (ps *Periods) addFault(f Fault) {
	i := slices.IndexFunc(ps.Faults, func(other Fault) bool { return other.File == f.File })
	if i < 0 {
		ps.Faults = append(ps.Faults, f)
	} else if !f.Minor {
		ps.Faults[i].Minor = false
	}
}

// beginsAfter reports whether a file precedes all segments of the archive.
func (inv inventory) beginsAfter(file string) bool {
	if len(inv.directories) == 0 {
		return true
	}
	oldest := inv.directories[0]
	return file < oldest.File(oldest.Segments[0])
}

// lostHistory is a timeline that exists although the repository has no history file for it. The zero value means none.
type lostHistory struct {
	timeline pg.Timeline
	// firstSegment is the archived segment that shows the timeline, or empty if only the primary does.
	firstSegment string
}

func (l lostHistory) gap() Gap {
	return Gap{l.timeline.HistoryFileName(), l.timeline.HistoryFileName()}
}

// lostHistory returns the newest timeline that has segments or is the primary's, but has no readable history file.
func (inv inventory) lostHistory(uploads Uploads) (lost lostHistory) {
	consider := func(t pg.Timeline, firstSegment string) {
		_, hasHistory := inv.histories.known[t]
		if hasHistory || t <= lost.timeline {
			return
		}
		if !uploads.inProgress(t.HistoryFileName()) {
			lost = lostHistory{t, firstSegment}
		}
	}
	consider(uploads.Timeline, "")
	for _, d := range inv.directories {
		consider(d.Timeline, d.File(d.Segments[0]))
	}
	return lost
}
