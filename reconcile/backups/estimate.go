package backups

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

const (
	// assumedReplayRate applies, per second, until a verification has replayed enough WAL to measure the rate.
	assumedReplayRate = 50 * pg.MB
	// restoreOverhead is the time for the steps that a verification lacks: the checks, the swap and the server's start.
	restoreOverhead = 5 * time.Second
)

// RecoveryTime estimates how long it takes to restore the backup b and to replay the WAL up to a position. It uses the
// latest rates that verifications have measured in the catalog of b's repository, and returns zero if there are none.
func RecoveryTime(catalog state.Catalog, b state.CatalogBackup, to pg.LSN) time.Duration {
	var fetchRate pg.Bytes
	replayRate := assumedReplayRate
	byVerification := func(a, b state.CatalogBackup) int { return a.VerifiedAt.Compare(b.VerifiedAt) }
	for _, verified := range slices.SortedStableFunc(slices.Values(catalog.Backups), byVerification) {
		fetchRate = cmp.Or(verified.FetchRate, fetchRate)
		replayRate = cmp.Or(verified.ReplayRate, replayRate)
	}
	if fetchRate == 0 {
		return 0
	}
	wal := max(to, b.StopLSN) - b.StartLSN
	seconds := float64(b.Size)/float64(fetchRate) + float64(wal)/float64(replayRate)
	return restoreOverhead + time.Duration(math.Round(seconds))*time.Second
}

// RecoveryTimeToPresent returns the RecoveryTime from the newest backup in the archive's repository to the primary's
// last known position. It returns zero if there is no such backup.
func RecoveryTimeToPresent(rec *state.Record, obs state.Observed) time.Duration {
	if rec.Spec == nil || rec.Spec.Archive == nil {
		return 0
	}
	catalog := rec.Catalogs[rec.Spec.Archive.Repository]
	newest, exists := catalog.Newest()
	if !exists {
		return 0
	}
	return RecoveryTime(catalog, newest, cmp.Or(obs.Nodes[rec.Primary].Report.Server.LSN, rec.Watermark.Flushed.LSN))
}
