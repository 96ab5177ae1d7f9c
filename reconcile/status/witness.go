package status

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// addWALStore completes the status of a WAL witness.
func (s *NodeStatus) addWALStore(rec *state.Record, obs state.Observed) {
	view, primary := obs.Nodes[s.Name], obs.Nodes[rec.Primary]
	s.Healthy = view.StreamingFrom(rec.Assignments[s.Name].Upstream())
	if view.WALStoreState() == "" {
		s.Reason = cmp.Or(s.Reason, "it has not opened its WAL store yet")
		return
	}
	s.WALStore, s.State, s.Sync = view.Report.WALStore, NodeRunning, "async"
	if slices.Contains(rec.Sync.Current.Members, s.Name) {
		s.Sync = "quorum"
	}
	if wal := rec.StoredWAL(view); wal.End != 0 {
		view.Report.Server = pg.Server{State: pg.ServerRunning, LSN: wal.End}
		s.LSN, s.LagBytes = position(s.Name, view, primary)
		s.Timeline, s.ReplayLagBytes = wal.Timeline(), s.LagBytes
	}
	switch {
	case s.Healthy:
	case s.WALStore.State == state.StoreCatchingUp:
		s.Reason = "it confirms no commits until it has received the WAL up to " + s.WALStore.WAL.CatchUpTo.String()
	default:
		s.Reason = "it confirms no commits: " + cmp.Or(s.WALStore.Problem, "it is not connected to a primary")
	}
}

// singleCopyWarnings warns if commits continue through a WAL witness while no standby receives them.
func singleCopyWarnings(rec *state.Record, obs state.Observed) []string {
	if rec.Spec == nil || !obs.Nodes[rec.Primary].Running() {
		return nil
	}
	streams := func(name string) bool { return obs.Nodes[name].StreamingFrom(rec.Assignments[name].Upstream()) }
	hasCopy := func(n spec.Node) bool {
		return n.HasData() && (streams(n.Name) || obs.Nodes[rec.Primary].Report.Server.SendsTo(n.Name))
	}
	if !slices.ContainsFunc(rec.Spec.WALWitnesses(), streams) || slices.ContainsFunc(rec.Spec.Nodes, hasCopy) {
		return nil
	}
	return []string{fmt.Sprintf("only node %s has current data files; a witness has the WAL, but cannot become the "+
		"primary: start or replace a standby", rec.Primary)}
}
