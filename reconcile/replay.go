package reconcile

import (
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// commitWaitLimit is how long commits wait for other standbys before a paused replay is resumed. Resuming cannot be
// undone, so the limit is well above the time that standbys need to reconnect after a restart of the primary.
const commitWaitLimit = 5 * time.Second

// mustFinishReplay returns Follow.FinishReplay for a standby. PostgreSQL connects to its upstream only after it has
// replayed its local WAL, so a standby whose replay is paused, delayed, blocked or stuck never reconnects. ram does
// not intervene as long as other standbys confirm the commits.
func (d *assigner) mustFinishReplay(name string) bool {
	view, current := d.obs.Nodes[name], d.rec.Assignments[name]
	_, stopped := d.rec.StoppedReplication[name]
	if stopped || !view.Reachable || !view.Report.Server.Replaying() || !d.isPromotable(name) {
		return false
	}
	return current.FinishesReplay() || d.commitsAreStuck()
}

func (d *assigner) isPromotable(name string) bool {
	if d.rec.Spec == nil {
		return false
	}
	n, inSpec := d.rec.Spec.Node(name)
	return inSpec && n.Promotable()
}

// commitsAreStuck reports whether the primary has had fewer standbys than a commit needs for commitWaitLimit.
func (d *cluster) commitsAreStuck() bool {
	available := 0
	for _, n := range d.rec.Spec.Nodes {
		if n.Promotable() && n.Name != d.primary.Name && d.obs.Nodes[n.Name].NotSentWALFor <= commitWaitLimit {
			available++
		}
	}
	return d.primaryTakesWrites() && available < min(d.rec.Sync.Target().K, d.rec.Spec.Replication.SyncStandbys)
}

// streamRepair returns the reason why a standby must be restarted in order to receive WAL, or an empty string. A WAL
// receiver that hangs may be waiting for a slow disk, so it is left alone as long as other standbys confirm the commits.
func (d *cluster) streamRepair(name string) string {
	view := d.obs.Nodes[name]
	switch {
	case d.obs.NeedsRestartToStream(d.rec, name):
		return "it receives no WAL, and its binaries were replaced: " + view.Report.Server.Binaries.String()
	case view.Running() && d.receiverHangs(name) && d.inSyncSet(name) && d.commitsAreStuck():
		return "commits wait for it, and its WAL receiver hangs"
	}
	return ""
}

// hasDamagedWAL reports whether a standby cannot replay WAL that it may have acknowledged.
func hasDamagedWAL(view state.NodeView, current state.Assignment) bool {
	return view.Reachable && current.DamagedUpTo(view.Report.Server) != 0
}

// damagedAgain reports whether a standby was restarted to receive damaged WAL again, and that copy is damaged too.
func damagedAgain(view state.NodeView, current state.Assignment) bool {
	r := view.Report
	return view.Reachable && current.Data.CatchingUp && r.Server.StuckAtDamage() && r.StartedSerial == current.Serial
}
