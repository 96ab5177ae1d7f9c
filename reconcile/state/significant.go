package state

import (
	"slices"

	"github.com/ramhq/ram/pg"
)

var stableReports = StableEqual[Report]()

// Significant reports whether two consecutive reports of a node differ enough that the leader should plan again
// immediately. It compares every field except those that StableEqual ignores. A change in an ignored field waits for
// the next periodic plan, unless it crosses one of the thresholds below. A new counter that changes continuously needs
// the tag `compare:"-"`.
func Significant(a, b Report) bool {
	switch {
	case !stableReports(&a, &b),
		a.Data != b.Data,
		a.SyncEffectiveLSN != b.SyncEffectiveLSN,
		ServerCrossedThreshold(a.Server, b.Server, b.SyncEffectiveLSN),
		a.Cache.Finished() != b.Cache.Finished(),
		a.LowDiskSpace() != b.LowDiskSpace(),
		hasFullDisk(a) != hasFullDisk(b),
		(a.UnresponsiveFor > 0) != (b.UnresponsiveFor > 0),
		a.HasReplayedSpool() != b.HasReplayedSpool(),
		(a.NotStreamingFor > StreamLossLimit) != (b.NotStreamingFor > StreamLossLimit):
		return true
	}
	return false
}

// ServerCrossedThreshold reports whether a WAL position or duration of a server changed in a way that decisions wait
// for: damaged WAL was found, replay became stuck or continued, crash recovery began or ended, or a standby has flushed
// the WAL up to syncEffective.
func ServerCrossedThreshold(a, b pg.Server, syncEffective pg.LSN) bool {
	replayChanged := a.DamagedUpTo != b.DamagedUpTo || a.ReplayStuck() != b.ReplayStuck()
	crashRecoveryChanged := (a.CrashRecoveryFor > 0) != (b.CrashRecoveryFor > 0)
	onSameSide := func(x, y pg.WALSender) bool { return (x.FlushLSN < syncEffective) == (y.FlushLSN < syncEffective) }
	return replayChanged || crashRecoveryChanged || !slices.EqualFunc(a.Senders, b.Senders, onSameSide)
}
