package render

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

func hourOfDay(hour float64) time.Time {
	return time.Date(2026, 11, 22, 0, 0, 0, 0, time.UTC).Add(time.Duration(hour * float64(time.Hour)))
}

// repositoryWithAGap has a period before a major upgrade, one that ends at a missing file, the end of a backup without
// WAL, and a period up to the present.
func repositoryWithAGap() Repository {
	backup := func(id string, hour float64) api.BackupInfo {
		return api.BackupInfo{CatalogBackup: state.CatalogBackup{ID: id, Finished: hourOfDay(hour), Timeline: 1}}
	}
	old, broken := backup("old", 1), backup("broken", 5)
	old.OtherSystem, old.Major, broken.Invalid = true, 15, "a pack is missing"
	period := func(backup string, since, until float64, r api.RecoveryRange) api.Period {
		r.Since, r.Until = hourOfDay(since), hourOfDay(until)
		return api.Period{Backup: backup, RecoveryRange: r}
	}
	return Repository{
		Name: "off site", Now: hourOfDay(12),
		Backups: []api.BackupInfo{old, backup("first", 2), broken, backup("alone", 6), backup("last", 8)},
		Restorable: api.Restorable{Periods: []api.Period{
			period("old", 1, 3, api.RecoveryRange{Timeline: 1, From: 1, To: 900}),
			period("first", 2, 4, api.RecoveryRange{Timeline: 1, From: 100, To: 200, Gap: "000000010000000000000009"}),
			period("alone", 6, 6, api.RecoveryRange{Timeline: 1, From: 400, To: 400}),
			period("last", 8, 11, api.RecoveryRange{Timeline: 2, From: 500, To: 600, UntilNow: true}),
		}},
		Points: []state.RestorePoint{
			{Name: "after the last commit", Timeline: 1, LSN: 190, At: hourOfDay(4.1)},
			{Name: "lost", Timeline: 1, LSN: 300, At: hourOfDay(5)},
			{Name: "it's; $(id)", Timeline: 2, LSN: 550, At: hourOfDay(9)},
		},
	}
}

func TestTheAxisHasTheGapsBetweenPeriods(t *testing.T) {
	r := repositoryWithAGap()
	missing := api.OverviewGap{
		Since: hourOfDay(4), Until: hourOfDay(6), Reason: "WAL file 000000010000000000000009 is missing or damaged",
	}
	noWAL := api.OverviewGap{Since: hourOfDay(6), Until: hourOfDay(8), Reason: "the repository has no WAL for this time"}
	o := r.Overview()
	if diff := cmp.Diff([]api.OverviewGap{missing, noWAL}, o.Gaps); diff != "" {
		t.Errorf("gaps (-want +got):\n%s", diff)
	}
	if len(o.Points) != 2 || o.Backups[2].Tone != api.ToneBad || !o.Periods[3].Until.Equal(r.Now) {
		t.Errorf("want two points, a broken backup, and a period up to the present: %+v", o)
	}
	r.Periods = r.Periods[:2]
	missing.Until = r.Now
	if diff := cmp.Diff([]api.OverviewGap{missing}, r.Overview().Gaps); diff != "" {
		t.Errorf("gaps without a period up to the present (-want +got):\n%s", diff)
	}
}

func TestTheSwitchToANewTimelineIsNotAGap(t *testing.T) {
	for _, test := range []struct {
		name, missing, backup string
		timeline              pg.Timeline
		pause                 time.Duration
		gaps                  int
	}{
		{"a restore", "", "first", 2, 300 * time.Millisecond, 0},
		{"a missing file", "000000010000000000000009", "first", 2, 300 * time.Millisecond, 1},
		{"a long time without WAL", "", "first", 2, time.Hour, 1},
		{"the same timeline", "", "first", 1, 10 * time.Second, 1},
		{"only a new backup leads to the timeline", "", "last", 2, 10 * time.Second, 1},
	} {
		r := repositoryWithAGap()
		old, next := r.Periods[1], r.Periods[3]
		old.Until, old.Gap = next.Since.Add(-test.pause), test.missing
		next.Backup, next.Timeline = test.backup, test.timeline
		r.Periods = []api.Period{old, next}
		if gaps := r.Overview().Gaps; len(gaps) != test.gaps {
			t.Errorf("%s: the gaps are %+v, want %d", test.name, gaps, test.gaps)
		}
	}
}

func TestCommandsForAMoment(t *testing.T) {
	at := func(hour float64) api.Moment { return api.Moment{Time: hourOfDay(hour).In(time.FixedZone("", 3600))} }
	for _, test := range []struct {
		name     string
		moment   api.Moment
		flags    string
		onlyOpen bool
		note     string
	}{
		{name: "a time is in UTC", moment: at(9), flags: "--to-time 2026-11-22T09:00:00Z"},
		{name: "the cluster's own system is preferred", moment: at(2.5), flags: "--to-time 2026-11-22T02:30:00Z"},
		{
			name: "another system is only opened", moment: at(1.5), flags: "--to-time 2026-11-22T01:30:00Z --backup old",
			onlyOpen: true, note: "only into a new cluster",
		},
		{name: "not archived yet", moment: at(11.5), flags: "--to-time 2026-11-22T11:30:00Z", note: "no commit after"},
		{name: "the end of a backup without WAL", moment: at(6), flags: "--backup alone --to-backup-end"},
		{name: "a backup", moment: api.Moment{Backup: "last"}, flags: "--backup last --to-backup-end"},
		{name: "a name is quoted", moment: api.Moment{Point: "it's; $(id)"}, flags: `--to-point 'it'\''s; $(id)'`},
		{
			name: "a point needs no later commit", moment: api.Moment{Point: "after the last commit"},
			flags: "--to-point 'after the last commit'",
		},
	} {
		c := repositoryWithAGap().Commands(test.moment)
		flags := "--repository 'off site' " + test.flags
		restore := "ramctrl backup restore " + flags
		if test.onlyOpen {
			restore = ""
		}
		hasNote := strings.Contains(strings.Join(c.Notes, " "), test.note)
		if !c.Restorable || c.Open != "ramctrl backup open "+flags || c.Restore != restore || !hasNote {
			t.Errorf("%s: %+v, want the flags %s and a note with %q", test.name, c, flags, test.note)
		}
	}
}

func TestAMomentThatCannotBeRestored(t *testing.T) {
	var none time.Time
	beforeGap := hourOfDay(4).Add(-time.Second)
	for _, test := range []struct {
		moment         api.Moment
		reason         string
		earlier, later time.Time
	}{
		{api.Moment{Time: hourOfDay(0)}, "before the oldest backup", none, hourOfDay(1)},
		{api.Moment{Time: hourOfDay(4)}, "gap: WAL file 000000010000000000000009", beforeGap, hourOfDay(6)},
		{api.Moment{Time: hourOfDay(7)}, "gap: the repository has no WAL", hourOfDay(6), hourOfDay(8)},
		{api.Moment{Time: hourOfDay(13)}, "in the future", hourOfDay(12).Add(-time.Second), none},
		{api.Moment{Point: "lost"}, "gap: WAL file", beforeGap, hourOfDay(6)},
		{api.Moment{Point: "unknown"}, "no restore point", none, none},
		{api.Moment{Backup: "broken"}, "a pack is missing", none, none},
		{api.Moment{Backup: "unknown"}, "has no backup", none, none},
	} {
		r := repositoryWithAGap()
		c := r.Commands(test.moment)
		if c.Restorable || c.Open+c.Restore != "" || !strings.Contains(c.Reason, test.reason) {
			t.Errorf("%+v: %+v, want no commands and the reason %q", test.moment, c, test.reason)
		}
		if !c.Earlier.Equal(test.earlier) || !c.Later.Equal(test.later) {
			t.Errorf("%+v: the nearest times are %s and %s, want %s and %s",
				test.moment, c.Earlier, c.Later, test.earlier, test.later)
		}
		for _, nearest := range []time.Time{c.Earlier, c.Later} {
			if !nearest.IsZero() && !r.Commands(api.Moment{Time: nearest}).Restorable {
				t.Errorf("%+v: the suggested time %s cannot be restored", test.moment, nearest)
			}
		}
	}
}
