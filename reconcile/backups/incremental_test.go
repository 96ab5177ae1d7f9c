package backups_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/backups"
	"github.com/ramhq/ram/reconcile/state"
)

func parentAt(id string, timeline pg.Timeline, start, stop pg.LSN) backups.Parent {
	return backups.Parent{
		CatalogBackup: state.CatalogBackup{ID: id, Timeline: timeline, StartLSN: start, StopLSN: stop, SystemID: 7},
		Checksums:     true,
	}
}

// promotedSource returns a server that left timeline 1 at 0/30 for timeline 3, and has summarized all its WAL.
func promotedSource() pg.BackupSource {
	return pg.BackupSource{
		SystemID: 7, Checksums: true, CanSummarize: true, Summarizes: true, BlockSize: 8192,
		History: pg.TimelineHistory{Timeline: 3, Ancestors: []pg.Switchpoint{{Timeline: 1, LSN: 0x30}}},
		Summaries: []pg.WALSummary{
			{Timeline: 1, Start: 0x01, End: 0x10},
			{Timeline: 1, Start: 0x10, End: 0x20},
			{Timeline: 1, Start: 0x20, End: 0x30},
			{Timeline: 3, Start: 0x30, End: 0x40},
			{Timeline: 3, Start: 0x40, End: 0x50},
		},
	}
}

func TestChooseParent(t *testing.T) {
	old, current := parentAt("old", 1, 0x10, 0x18), parentAt("current", 3, 0x40, 0x48)
	lost, sibling := parentAt("lost", 1, 0x20, 0x31), parentAt("sibling", 2, 0x38, 0x39)
	invalid, forged, foreign := current, current, current
	invalid.Invalid, forged.Unauthenticated, foreign.SystemID = "damaged", true, 8
	suspect, full, inherited := parentAt("suspect", 1, 0x20, 0x28), parentAt("full", 3, 0x30, 0x38), current
	suspect.Invalid, suspect.Suspect, full.Method, inherited.OtherCluster = "stale", true, "full", true
	for _, c := range []struct {
		name       string
		candidates []backups.Parent
		want       string
	}{
		{"the first backup is full", nil, ""},
		{"the newest backup", []backups.Parent{old, current}, "current"},
		{"an ancestor before newer backups of abandoned timelines", []backups.Parent{old, lost, sibling}, "old"},
		{"the newest backup if none is an ancestor", []backups.Parent{lost, sibling}, "sibling"},
		{"not a backup with damaged objects", []backups.Parent{old, invalid}, "old"},
		{"no backup that may share the blocks of a suspect one", []backups.Parent{old, suspect, current}, ""},
		{"a full backup that follows a suspect one", []backups.Parent{old, suspect, full}, "full"},
		{"a backup that follows that full one", []backups.Parent{suspect, full, current}, "current"},
		{"not a full backup that precedes a suspect one", []backups.Parent{full, suspect, current}, ""},
		{"an ancestor before another cluster's backup with the same timeline", []backups.Parent{old, inherited}, "old"},
		{"not an unauthenticated backup", []backups.Parent{forged}, ""},
		{"not a backup from before a major upgrade", []backups.Parent{foreign}, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got, ok := backups.ChooseParent(c.candidates, promotedSource()); got.ID != c.want || ok != (c.want != "") {
				t.Errorf("got %q, %t; want %q", got.ID, ok, c.want)
			}
		})
	}
}

func TestChooseMethod(t *testing.T) {
	all := promotedSource().Summaries
	using := func(s []pg.WALSummary) backups.Method { return backups.Method{UseSummaries: true, Summaries: s} }
	fallback := func(reason string) backups.Method { return backups.Method{Fallback: reason} }
	early, late := parentAt("p", 1, 0x10, 0x18), parentAt("p", 3, 0x40, 0x48)
	const beyond = "a WAL summary of timeline 1 extends to 0/38, beyond the end of the timeline at 0/30"
	const noCheckpoint = "the standby has not replayed a checkpoint that follows backup p"
	type source = pg.BackupSource
	for _, c := range []struct {
		name   string
		parent backups.Parent
		change func(*source)
		start  pg.LSN
		want   backups.Method
	}{
		{"one timeline", late, nil, 0x50, using(all[4:])},
		{"across a failover", early, nil, 0x50, using(all[1:])},
		{"later summaries are not used", early, nil, 0x40, using(all[1:4])},
		{"a primary before the backup's own checkpoint", late, nil, 0x40, using(nil)},
		{"a new primary before its first checkpoint", early, nil, 0x20, using(all[1:2])},
		{"a parent that ended at the switchpoint", parentAt("p", 1, 0x20, 0x30), nil, 0x50, using(all[2:])},
		{"an old version needs no explanation", late, func(s *source) { s.CanSummarize = false }, 0x50, backups.Method{}},
		{
			"a release whose summaries are defective", late, func(s *source) { s.Release = pg.NewRelease(18, 6) }, 0x50,
			fallback("in PostgreSQL 18.6, an incremental backup that uses WAL summaries can contain outdated pages: install 18.7 or later"),
		},
		{"the release that corrects them", early, func(s *source) { s.Release = pg.NewRelease(18, 7) }, 0x20, using(all[1:2])},
		{
			"the spec accepts the defect", early,
			func(s *source) { s.Release, s.SummariesRequested = pg.NewRelease(18, 6), true }, 0x20, using(all[1:2]),
		},
		{"summaries are off", late, func(s *source) { s.Summarizes = false }, 0x50, fallback("summarize_wal is off")},
		{
			"a parent that ended beyond the switchpoint", parentAt("p", 1, 0x20, 0x31), nil, 0x50,
			fallback("backup p ended on a part of timeline 1 that a failover or restore has abandoned"),
		},
		{
			"checksums have changed", late, func(s *source) { s.Checksums = false }, 0x50,
			fallback("data_checksums has changed since backup p"),
		},
		{"a summary spans the switchpoint", early, func(s *source) { s.Summaries[2].End = 0x38 }, 0x50, fallback(beyond)},
		{
			"a summary begins at the switchpoint", early,
			func(s *source) { s.Summaries = append(s.Summaries, pg.WALSummary{Timeline: 1, Start: 0x30, End: 0x38}) },
			0x50, fallback(beyond),
		},
		{"such a summary precedes the parent", late, func(s *source) { s.Summaries[2].End = 0x38 }, 0x50, using(all[4:])},
		{
			"a new clone, or expired summaries", early, func(s *source) { s.Summaries = s.Summaries[3:] }, 0x50,
			fallback("the server has no WAL summary for 0/10 on timeline 1"),
		},
		{
			"a gap", early, func(s *source) { s.Summaries[4].Start = 0x41 }, 0x50,
			fallback("the server has no WAL summary for 0/40 on timeline 3"),
		},
		{"the summarizer lags", late, nil, 0x60, fallback("the server has no WAL summary for 0/50 on timeline 3")},
		{"a standby without a new restartpoint", late, func(s *source) { s.Standby = true }, 0x40, fallback(noCheckpoint)},
		{"a standby with a new restartpoint", late, func(s *source) { s.Standby = true }, 0x50, using(all[4:])},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := promotedSource()
			if c.change != nil {
				c.change(&s)
			}
			if diff := cmp.Diff(c.want, backups.ChooseMethod(c.parent, s, c.start)); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}
