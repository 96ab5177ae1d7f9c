package backups_test

import (
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/backups"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestCoverage(t *testing.T) {
	now := time.Date(2026, 11, 22, 12, 0, 0, 0, time.UTC)
	unchanged := func([]state.CatalogBackup) {}
	for _, rule := range []struct {
		name    string
		keep    spec.Keep
		nights  int // the number of backups, of which the newest is verified
		change  func([]state.CatalogBackup)
		missing string
	}{
		{"there is no backup", spec.Keep{Last: 3}, 0, unchanged, "has 0 of 3 backups"},
		{"keep.last is not reached", spec.Keep{Last: 3}, 2, unchanged, "has 2 of 3 backups"},
		{"keep.last is reached", spec.Keep{Last: 3, Yearly: 5}, 3, unchanged, ""},
		{"keep.days is not reached", spec.Keep{Last: 1, Days: 7}, 6, unchanged, "reaches back 5 of 7 days"},
		{"keep.days retains no older backup", spec.Keep{Last: 1, Days: 7}, 7, unchanged, ""},
		{"none is verified", spec.Keep{Last: 3}, 3, func(c []state.CatalogBackup) { c[0].VerifiedAt = time.Time{} }, "not been verified"},
		{"a broken backup does not count", spec.Keep{Last: 3}, 3, func(c []state.CatalogBackup) { c[2].Invalid = "damaged" }, "2 of 3"},
		{"nor does a second one of a night", spec.Keep{Last: 3}, 3, func(c []state.CatalogBackup) { c[2].Started = now }, "2 of 3"},
		{"nor does one without WAL", spec.Keep{Last: 3}, 3, func(c []state.CatalogBackup) { c[2].Standalone = true }, "2 of 3"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			block := spec.NewBackup("nightly")
			block.Repository, block.Schedule, block.Keep = "main", "0 2 * * *", rule.keep
			other := spec.NewBackup("elsewhere")
			other.Repository = "offsite"
			c := &spec.Cluster{Archive: &spec.Archive{Repository: "main"}, Backups: []spec.Backup{block, other}}
			var catalog []state.CatalogBackup
			for i := range rule.nights {
				started := time.Date(2026, 11, 22-i, 2, 0, 5, 0, time.UTC)
				catalog = append(catalog, state.CatalogBackup{Name: "nightly", Started: started, Finished: started.Add(time.Minute)})
				catalog[0].VerifiedAt = now
			}
			rule.change(catalog)
			got := backups.CoverageOf(c, catalog, now)
			if !strings.Contains(got.Missing, rule.missing) ||
				rule.missing == "" && got != (backups.Coverage{Since: catalog[rule.nights-1].Finished}) {
				t.Errorf("got %+v, want %q", got, rule.missing)
			}
		})
	}
}
