package backups_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/backups"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func kept(b spec.Backup, catalog []state.CatalogBackup, now time.Time) (lines []string) {
	for _, v := range backups.Retain(b, catalog, now) {
		line := fmt.Sprintf("%s: %s", v.ID, strings.Join(v.Reasons, ", "))
		if v.Standalone {
			line += " (no WAL)"
		}
		if len(v.Reasons) > 0 {
			lines = append(lines, line)
		}
	}
	return lines
}

func TestCalendarRules(t *testing.T) {
	now := reconciletest.ParseTime(t, "2026-11-23 12:00:00") // a Monday
	for _, rule := range []struct {
		name, zone, backups string
		keep                spec.Keep
		want                []string
	}{
		{
			"a week begins on Monday", "UTC", "n2 n1 n0",
			spec.Keep{Last: 1, Weekly: 2},
			[]string{"n1: weekly 2026-W47 (no WAL)", "n0: last 1, weekly 2026-W48"},
		},
		{
			"days are those of the block's time zone", "Pacific/Auckland", "n2 n1 n0",
			spec.Keep{Last: 1, Weekly: 2},
			[]string{"n2: weekly 2026-W47 (no WAL)", "n0: last 1, weekly 2026-W48"},
		},
		{
			"periods without a backup do not count", "UTC", "n400 n200 n100",
			spec.Keep{Last: 1, Monthly: 2},
			[]string{"n200: monthly 2026-05 (no WAL)", "n100: last 1, monthly 2026-08"},
		},
		{
			"an unusable backup does not represent its period", "UTC", "n32 n31- n0",
			spec.Keep{Last: 1, Monthly: 2},
			[]string{
				"n32: monthly 2026-10 (no WAL)", "n31-: monthly 2026-10 if it were usable (no WAL)",
				"n0: last 1, monthly 2026-11",
			},
		},
		{
			"a restore of the oldest backup expires none", "UTC", "n100 n70/ n40/ n1/",
			spec.Keep{Last: 1, Monthly: 12},
			[]string{
				"n100: last 1, monthly 2026-08", "n70/: monthly 2026-09 (no WAL)", "n40/: monthly 2026-10 (no WAL)",
				"n1/: last 1, newest verified, monthly 2026-11",
			},
		},
		{
			"a backup on an abandoned timeline displaces no other, and expires with its period", "UTC", "n70/ n32 n30/ n0+",
			spec.Keep{Last: 1, Monthly: 2},
			[]string{"n32: monthly 2026-10 (no WAL)", "n30/: monthly 2026-10 (no WAL)", "n0+: last 1, newest verified, monthly 2026-11"},
		},
		{
			"damage to a shared pack does not expire the backups of earlier periods", "UTC", "n200- n100- n32- n31- n1- n0-",
			spec.Keep{Last: 1, Monthly: 3},
			[]string{
				"n100-: monthly 2026-08 if it were usable (no WAL)",
				"n31-: monthly 2026-10 if it were usable (no WAL)",
				"n0-: unusable, for examination, monthly 2026-11 if it were usable",
			},
		},
		{
			"an unauthenticated backup displaces no other", "UTC", "n32 n31~ n0",
			spec.Keep{Last: 1, Monthly: 2},
			[]string{"n32: monthly 2026-10 (no WAL)", "n31~: monthly 2026-10 (no WAL)", "n0: last 1, monthly 2026-11"},
		},
		{
			"the newest verified backup keeps its WAL, and one with KeepUntil does not", "UTC", "n9! n2+ n0",
			spec.Keep{Last: 1},
			[]string{"n9!: until 2026-11-24T12:00:00Z (no WAL)", "n2+: newest verified", "n0: last 1"},
		},
	} {
		t.Run(rule.name, func(t *testing.T) {
			b := spec.NewBackup("nightly")
			b.Timezone, b.Keep = rule.zone, rule.keep
			if diff := cmp.Diff(rule.want, kept(b, catalogOf(rule.backups, now), now)); diff != "" {
				t.Error(diff)
			}
		})
	}
}

// Pruning after every backup must not delete a backup that a rule needs later.
func TestThreeYearsOfNightlyPruning(t *testing.T) {
	b := spec.NewBackup("nightly")
	b.Keep = spec.Keep{Last: 2, Daily: 3, Weekly: 2, Monthly: 3, Yearly: 3}
	var catalog []state.CatalogBackup
	now, end := reconciletest.ParseTime(t, "2023-12-01 02:00:00"), reconciletest.ParseTime(t, "2027-01-08 02:00:00")
	for ; !now.After(end); now = now.AddDate(0, 0, 1) {
		catalog = append(catalog, state.CatalogBackup{ID: now.Format(time.DateOnly), Name: "nightly", Started: now, Finished: now})
		p := backups.Prune(b, catalog, now)
		catalog = slices.DeleteFunc(catalog, func(c state.CatalogBackup) bool { return slices.Contains(p.Delete, c.ID) })
		for i, c := range catalog {
			catalog[i].Standalone = c.Standalone || slices.Contains(p.Standalone, c.ID)
		}
		if again := backups.Prune(b, catalog, now); len(again.Delete)+len(again.Standalone) > 0 {
			t.Fatalf("on %s, pruning leaves work: %+v", now, again)
		}
	}
	want := []string{
		"2025-12-31: yearly 2025 (no WAL)",
		"2026-11-30: monthly 2026-11 (no WAL)",
		"2026-12-31: monthly 2026-12, yearly 2026 (no WAL)",
		"2027-01-03: weekly 2026-W53 (no WAL)",
		"2027-01-06: daily 2027-01-06 (no WAL)",
		"2027-01-07: last 2, daily 2027-01-07",
		"2027-01-08: last 2, daily 2027-01-08, weekly 2027-W01, monthly 2027-01, yearly 2027",
	}
	if diff := cmp.Diff(want, kept(b, catalog, end)); diff != "" {
		t.Error(diff)
	}
}

func TestBackupInAnUnsupportedFormatIsDeletedOnlyOnRequest(t *testing.T) {
	now := reconciletest.ParseTime(t, "2026-11-23 12:00:00")
	catalog := []state.CatalogBackup{
		{ID: "unsupported", Name: "n", Started: now.AddDate(-2, 0, 0), Invalid: "format 1", UnsupportedFormat: true},
		{ID: "damaged", Name: "n", Started: now.AddDate(-1, 0, 0), Invalid: "truncated"},
		{ID: "usable", Name: "n", Started: now},
	}
	got := kept(spec.Backup{Name: "n", Timezone: "UTC", Keep: spec.Keep{Last: 1}}, catalog, now)
	if diff := cmp.Diff([]string{"unsupported: unsupported format", "usable: last 1"}, got); diff != "" {
		t.Errorf("kept (-want +got):\n%s", diff)
	}
	if reason := backups.DeletionForbidden(catalog, []string{"unsupported"}, now); reason != "" {
		t.Errorf("an operator cannot delete the backup: %s", reason)
	}
}

func TestBackupsOnRequestDoNotShortenTheRecoveryWindow(t *testing.T) {
	for _, last := range []int{1, 2, 7} {
		t.Run(fmt.Sprint("last = ", last), func(t *testing.T) {
			b := spec.NewBackup("nightly")
			b.Schedule = "0 2 * * *"
			b.Keep.Last = last
			first := reconciletest.ParseTime(t, "2026-11-01 02:00:01")
			var catalog []state.CatalogBackup
			for day := range 20 {
				for hour := range 10 { // the scheduled backup, and nine more
					now := first.AddDate(0, 0, day).Add(time.Duration(hour) * time.Hour)
					catalog = append(catalog, state.CatalogBackup{ID: now.String(), Name: b.Name, Started: now, Finished: now})
					p := backups.Prune(b, catalog, now)
					catalog = slices.DeleteFunc(catalog, func(c state.CatalogBackup) bool { return slices.Contains(p.Delete, c.ID) })

					oldest := first.AddDate(0, 0, max(0, day+1-last))
					if !catalog[0].Started.Equal(oldest) || len(p.Standalone) > 0 {
						t.Fatalf("at %s the oldest backup is %s, want %s; without WAL: %q", now, catalog[0].ID, oldest, p.Standalone)
					}
					if len(catalog) > 2*last {
						t.Fatalf("at %s, %d backups are kept", now, len(catalog))
					}
				}
			}
		})
	}
}
