package backups

import (
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Coverage is whether the backups in the archive's repository allow point-in-time recovery for the whole retention
// period.
type Coverage struct {
	// Since is the end of the oldest backup whose archived WAL is retained; zero if there is none.
	Since time.Time `json:"since,omitzero"`
	// Missing is the reason why the period is not covered; empty if it is.
	Missing string `json:"missing,omitempty"`
}

// startDelay is how long after its scheduled time a backup may begin, and still count for that time.
const startDelay = time.Hour

// CoverageOf returns the Coverage of a spec with an archive block. backups is the catalog of the archive's repository.
//
// The period is covered when every backup block of that repository has as many usable backups as keep.last, reaching
// back to the first scheduled time within keep.days, and one of them has passed a test restore. The calendar rules are
// ignored, because they retain no WAL.
func CoverageOf(c *spec.Cluster, backups []state.CatalogBackup, now time.Time) Coverage {
	usable := slices.DeleteFunc(slices.Clone(backups), func(b state.CatalogBackup) bool { return !b.Useful() || b.Standalone })
	slices.SortFunc(usable, func(a, b state.CatalogBackup) int { return a.Started.Compare(b.Started) })
	coverage := Coverage{Missing: "no backup block uses repository " + c.Archive.Repository}
	if len(usable) > 0 {
		coverage.Since = usable[0].Finished
	}
	for _, block := range c.Backups {
		if block.Repository != c.Archive.Repository {
			continue
		}
		own := slices.DeleteFunc(slices.Clone(usable), func(b state.CatalogBackup) bool { return b.Name != block.Name })
		coverage.Missing = uncovered(block, own, now)
		if coverage.Missing != "" {
			break
		}
	}
	return coverage
}

// uncovered returns Coverage.Missing for one block, given its usable backups, oldest first.
func uncovered(b spec.Backup, own []state.CatalogBackup, now time.Time) string {
	// Further backups within one period of the schedule reach back no further.
	if n := len(byPeriod(b, own)); n == 0 || n < b.Keep.Last {
		return fmt.Sprintf("backup %s has %d of %s", b.Name, n, state.Count(b.Keep.Last, "backup"))
	}
	// Retention deletes a backup when it is keep.days old, so the oldest one is up to one interval younger.
	oldest := now.AddDate(0, 0, -b.Keep.Days)
	if zone, err := spec.LoadTimezone(b.Timezone); err == nil {
		if schedule, err := spec.ParseSchedule(b.Schedule, zone); err == nil && schedule.Next(oldest).Before(now) {
			oldest = schedule.Next(oldest).Add(startDelay)
		}
	}
	if b.Keep.Days > 0 && own[0].Started.After(oldest) {
		return fmt.Sprintf("backup %s reaches back %d of %s", b.Name, now.Sub(own[0].Started)/(24*time.Hour),
			state.Count(b.Keep.Days, "day"))
	}
	if !slices.ContainsFunc(own, func(c state.CatalogBackup) bool { return !c.VerifiedAt.IsZero() }) {
		return fmt.Sprintf("backup %s has not been verified: run ramctrl backup verify", b.Name)
	}
	return ""
}
