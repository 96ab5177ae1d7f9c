package status

import (
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// addWALStore completes the status of a WAL witness.
func (s *NodeStatus) addWALStore(rec *state.Record, obs state.Observed) {
	view, primary := obs.Nodes[s.Name], obs.Nodes[rec.Primary]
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
		view.Report.Server = pg.Server{State: pg.ServerRunning, LSN: wal.End}
		s.LSN, s.LagBytes = position(s.Name, view, primary)
		s.Timeline, s.ReplayLagBytes = wal.Timeline(), s.LagBytes
	}
}
