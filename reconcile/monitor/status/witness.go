package status

import (
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// addWALStore completes the status of a WAL witness.
func (s *NodeStatus) addWALStore(rec *state.Record, obs state.Observed) {
	view, primary := obs.Nodes[s.Name], obs.Nodes[rec.Primary]
	// The node is unreachable, or has not opened its store.
	if view.WALStoreState() == "" {
		return
	}
	s.WALStore = view.Report.WALStore
	s.State = NodeRunning
	s.Sync = "async"
	if slices.Contains(rec.Sync.Current.Members, s.Name) {
		s.Sync = "quorum"
	}
	if wal := rec.StoredWAL(view); wal.End != 0 {
		// StoredWAL is zero for a store from before a restore or an upgrade. A witness has no server, so position gets
		// one that ends where the store does. It replays nothing, so both lags are equal.
		view.Report.Server = pg.Server{State: pg.ServerRunning, LSN: wal.End}
		s.LSN, s.LagBytes = position(s.Name, view, primary)
		s.Timeline, s.ReplayLagBytes = wal.Timeline(), s.LagBytes
	}
}
