package planner

import (
	"fmt"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// witnessConfirms reports whether a WAL witness has caught up, and streams on the primary's timeline.
func (d *cluster) witnessConfirms(name string) bool {
	view := d.obs.Nodes[name]
	return view.StreamingFrom(d.rec.Assignments[name].Upstream()) &&
		d.rec.StoredWAL(view).History.Timeline == d.obs.Nodes[d.primary.Name].Report.Server.Timeline
}

// witnessLost reports whether a WAL witness in the sync set will not confirm commits soon. That includes one that is
// unreachable, has failed, or has yet to catch up. A disconnected witness is lost only if the primary has accepted
// writes for long enough, and has sent it no WAL for state.StreamLossLimit.
func (d *cluster) witnessLost(name string) bool {
	view := d.obs.Nodes[name]
	switch view.WALStoreState() {
	case state.StoreIdle, state.StoreConnecting, state.StoreStreaming:
		return false
	case state.StoreDisconnected: // the primary itself may be lost
		primary := d.obs.Nodes[d.primary.Name]
		unsentFor := view.NotSentWALFor - primary.SinceReport // as of the primary's last report
		return !primary.NewlyWritable && unsentFor > state.StreamLossLimit
	}
	return true
}

// witnessRejection returns why a spec cannot be applied because of a WAL witness, or an empty string.
func witnessRejection(rec *state.Record, desired *spec.Cluster) string {
	for _, n := range spec.NodesByID(desired.Nodes) {
		var change string
		switch {
		case !n.IsWALWitness() && !rec.Assignments[n.Name].HasWALStore():
			continue
		case n.HasData():
			change = "it cannot become a data node"
		case desired.ReleaseTo != "":
			change = "the servers cannot be released, because their commits would wait for ramd"
		default:
			continue
		}
		return fmt.Sprintf("witness %s stores WAL, so %s: first apply a spec without wal = true", n.Name, change)
	}
	return ""
}
