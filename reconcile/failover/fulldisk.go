package failover

import (
	"fmt"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// leaveFullDisk begins a switchover from a primary that is about to have no disk space, before
// PostgreSQL stops. It returns nil unless the next primary has room, and so many of the standbys
// that commits wait for have room as well. A node that was left does not come back before it has
// room, so the primary never goes round in circles.
func leaveFullDisk(rec *state.Record, obs state.Observed) *state.BeginFailover {
	disk, full := obs.Nodes[rec.Primary].Report.FullDisk()
	if !full || disk.Reserve > 0 || !rec.Spec.Failover.Automatic { // PostgreSQL needs the reserve to shut down
		return nil
	}
	next := PreviewOf(rec, obs, state.KindSwitchover, "", Consent{})
	if next.Refused() || !hasRoom(obs.Nodes[next.To]) || !commitsContinue(rec, obs, next.To) {
		return nil
	}
	return begin(rec, state.Failover{
		Kind: state.KindSwitchover, OldPrimary: rec.Primary, StoppingOldPrimary: true,
		Reason: fmt.Sprintf("node %s has only %s, and node %s has enough space", rec.Primary, disk, next.To),
	})
}

func hasRoom(view state.NodeView) bool {
	return view.Reachable && len(view.Report.FileSystems) > 0 && !view.Report.ShortOfSpace()
}

// commitsContinue reports whether commits on a new primary would not wait for a standby without disk
// space. Then writes would stop there just as they do now.
func commitsContinue(rec *state.Record, obs state.Observed, primary string) bool {
	r := rec.Spec.Replication
	if r.Mode != spec.ModeQuorum || r.WhenShort == spec.WhenShortDegrade {
		return true
	}
	standbys := 0
	for _, n := range rec.Spec.Nodes {
		view := obs.Nodes[n.Name]
		if n.Promotable() && n.Name != primary && hasRoom(view) && view.StreamingFrom(rec.Assignments[n.Name].Upstream) {
			standbys++
		}
	}
	return standbys >= r.SyncStandbys
}

// whyAwaitBetterStorage names the standby that a switchover waits for, because the best of those that have promised
// is short of disk space or has a storage fault. It is empty if there is none, or after the time limit.
func (c *chooser) whyAwaitBetterStorage() string {
	if c.in.Kind != state.KindSwitchover || c.in.Target != "" || c.in.WaitedFor >= c.in.WaitLimit || len(c.promised) == 0 {
		return ""
	}
	best := c.promised[0]
	for _, n := range c.in.Nodes {
		switch {
		case !n.CanBeChosen() || !n.Reachable || n.Promised || n.StorageFault != "":
		case best.StorageFault != "":
			return fmt.Sprintf("node %s, which has no storage fault, must first receive all WAL that node %s has", n.Node, best.Node)
		case best.ShortOfSpace && !n.ShortOfSpace:
			return fmt.Sprintf("node %s, which has disk space, must first receive all WAL that node %s has", n.Node, best.Node)
		}
	}
	return ""
}
