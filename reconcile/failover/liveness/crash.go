package liveness

import (
	"fmt"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const (
	// crashLoop is the number of recent crashes (pg.Server.Crashes) at which the leader stops waiting for recovery.
	crashLoop = 3
	// lossyRecoveryTimeout is how long crash recovery may take if a failover could lose acknowledged writes.
	lossyRecoveryTimeout = time.Minute
	// replayMargin is how far a standby's reported replay position may be behind without counting as replay lag. The
	// standby's report can be a second older than the primary's latest checkpoint.
	replayMargin = 16 * pg.MB
)

// crashFailure returns the reason to replace a primary whose postmaster is recovering from the crash of a child
// process. It returns an empty string if the primary is not recovering or should be given more time.
func crashFailure(rec *state.Record, obs state.Observed) string {
	name := rec.Primary
	server := obs.Nodes[name].Report.Server
	if server.CrashRecoveryFor == 0 {
		return ""
	}
	signal := ""
	if server.CrashSignal != 0 {
		signal = fmt.Sprintf(" (terminated by signal %d)", server.CrashSignal)
	}
	if server.Crashes >= crashLoop {
		return fmt.Sprintf("PostgreSQL on node %s has crashed %d times in a row", name, server.Crashes) + signal
	}
	// Without a sync quorum, only crash recovery is sure to keep every acknowledged write.
	timeout := lossyRecoveryTimeout
	if state.Synchronous(rec.Sync.All()) {
		// A failover loses nothing, so the faster way to a working primary is taken.
		if !recoveryIsFaster(rec, obs) {
			return fmt.Sprintf("a PostgreSQL process on node %s has crashed", name) + signal
		}
		timeout = rec.Spec.Failover.Lease.Std()
	}
	if server.CrashRecoveryFor < timeout {
		return ""
	}
	return fmt.Sprintf("PostgreSQL on node %s has been in crash recovery for more than %s", name, spec.Duration(timeout)) + signal
}

// recoveryIsFaster reports whether the primary has less WAL to replay than every promotable standby. Crash recovery
// begins at about the latest checkpoint, whereas a promotion continues from the standby's replay position.
func recoveryIsFaster(rec *state.Record, obs state.Observed) bool {
	checkpoint := obs.Nodes[rec.Primary].Report.Data.Checkpoint
	for _, n := range rec.Spec.Nodes {
		if n.Name == rec.Primary || !rec.Topology().MayPromote(n) {
			continue
		}
		view := obs.Nodes[n.Name]
		if view.Running() && view.Report.Server.ReplayLSN.Behind(checkpoint) <= replayMargin {
			return false // this standby has replayed up to the checkpoint
		}
	}
	return true
}
