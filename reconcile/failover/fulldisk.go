package failover

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// leaveFullDisk begins a switchover from a primary that is about to run out of disk space, before PostgreSQL stops. It
// returns nil unless failover.automatic is set, and the next primary and enough synchronous standbys have free space.
//
// Switchovers cannot loop: a node does not become the primary again until it has free space, and the next primary must
// have room for the unreplicated files, such as temporary ones, that clients would create again there.
func leaveFullDisk(rec *state.Record, obs state.Observed) *state.BeginFailover {
	primary := obs.Nodes[rec.Primary]
	disk, full := primary.Report.FullDisk()
	if !full || !rec.Spec.Failover.Automatic {
		return nil
	}
	if disk.Reserve > 0 {
		// The reserve is a file that ramd keeps in order to free space when the disk is full.
		return nil // the primary's ramd has yet to delete the reserve, and PostgreSQL needs that space to shut down
	}
	if !primary.Running() {
		return nil // a switchover begins with the clean shutdown of a working primary
	}
	// next is the node that a switchover without a target and without accepted data loss would choose.
	next := Predict(Expect(rec, obs, state.KindSwitchover, "", false)).Chosen
	if next == "" || next == rec.Primary {
		return nil // no standby could replace the primary
	}
	successor := obs.Nodes[next]
	// A heartbeat may have a newer position than the report.
	primary.Report.Server.LSN = max(primary.Report.Server.LSN, obs.Primary.LSN)
	switch {
	case rec.Unfit.Has(next):
		// The successor's host fails a requirement of the databases, such as a collation version.
		return nil
	case successor.Report.Server.ReplayStuck():
		return nil // the successor could not be promoted until its replay continues
	case state.Lag(next, successor.Report.Server, primary.Report.Server) > MaxSwitchoverLag:
		return nil // clients would wait until the successor has caught up
	case !hasRoom(successor), wouldFillToo(successor, disk):
		return nil // the successor would run out of space too
	case !commitsContinue(rec, obs, next):
		// Too few synchronous standbys have space, so the successor's commits would block too.
		return nil
	}
	return begin(rec, state.Failover{
		Kind: state.KindSwitchover, Phase: state.PhaseDrain, OldPrimary: rec.Primary,
		Reason: fmt.Sprintf("node %s has only %s, and node %s has enough space", rec.Primary, disk, next),
	})
}

// wouldFillToo reports whether a standby lacks room for the unreplicated files on the primary's full disk. After a
// switchover, the clients would create those files again on the standby's host. The old primary would delete its own
// files meanwhile, and so become a candidate for the next switchover.
func wouldFillToo(standby state.NodeView, full state.FileSystem) bool {
	return slices.ContainsFunc(standby.Report.FileSystems, func(f state.FileSystem) bool {
		f.Free -= full.Unreplicated.Total()
		return slices.Contains(f.Contents, full.Contents[0]) && !f.HasRoom()
	})
}

// MayTerminateForSpace reports whether a node may terminate the sessions whose temporary files fill its disk. The
// termination takes the place of a switchover, which would end all sessions, and so requires the same permission.
func MayTerminateForSpace(rec *state.Record, node string) bool {
	if rec.Spec == nil || rec.Primary != node {
		return false
	}
	return rec.Spec.Failover.Automatic && rec.Admits(state.ToFailOver)
}

// hasRoom reports whether a reachable node has measured its file systems, and none of them is low on space.
func hasRoom(view state.NodeView) bool {
	return view.Reachable && len(view.Report.FileSystems) > 0 && !view.Report.LowDiskSpace()
}

// commitsContinue reports whether commits would complete with the named node as the new primary. If they wait for
// synchronous standbys, enough of those must stream now, and have free disk space.
func commitsContinue(rec *state.Record, obs state.Observed, primary string) bool {
	replication := rec.Spec.Replication
	// In these modes, commits do not block for lack of standbys.
	if replication.Mode != spec.ModeQuorum || replication.OnStandbyLoss == spec.OnStandbyLossDegrade {
		return true
	}
	standbys := 0
	for _, n := range rec.Spec.Nodes {
		view := obs.Nodes[n.Name]
		streams := view.StreamingFrom(rec.Assignments[n.Name].Upstream())
		// A witness is not checked for free space. It counts as long as it streams.
		storesMoreWAL := hasRoom(view) || n.IsWALWitness()
		if rec.Topology().MayConfirm(n, primary) && storesMoreWAL && streams {
			standbys++
		}
	}
	return standbys >= replication.SyncStandbys
}

// storageWaitReason returns the reason why a switchover waits for another standby. It waits if the best standby that
// has disconnected from the old primary (promised) fails a readiness check, is low on disk space, or has a storage
// fault, and a standby without that defect may still promise. Otherwise the result is empty.
func (c *chooser) storageWaitReason() string {
	switchoverToAny := c.in.Kind == state.KindSwitchover && c.in.Target == ""
	if !switchoverToAny {
		return "" // only a switchover without a target waits for a better standby
	}
	if c.timedOut() {
		return ""
	}
	if len(c.promised) == 0 {
		return ""
	}
	best := c.promised[0]
	for _, n := range c.in.Nodes {
		mayPromise := n.CanBeChosen() && mayStillPromise(n)
		if !mayPromise {
			continue
		}
		if n.StorageFault != "" {
			continue // a node with a storage fault is never worth the wait
		}
		switch {
		case best.Unready != "" && n.Unready == "":
			return fmt.Sprintf("node %s, which is ready to be the primary, must first receive all WAL that node %s has",
				n.Node, best.Node)
		case best.StorageFault != "":
			return fmt.Sprintf("node %s, which has no storage fault, must first receive all WAL that node %s has",
				n.Node, best.Node)
		case best.LowDiskSpace && !n.LowDiskSpace:
			return fmt.Sprintf("node %s, which has disk space, must first receive all WAL that node %s has", n.Node, best.Node)
		}
	}
	return ""
}
