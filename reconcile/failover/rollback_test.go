package failover

import (
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// The duty keeps Rewind for the whole term. Afterwards the standby may have WAL that a primary from a snapshot lacks.
func TestAStoppedStandbyIsAwaitedOnceItHasBeenRewound(t *testing.T) {
	assigned := state.Assignment{Node: "b", Term: 2, Duty: state.Follow{Rewind: true}.Duty()}
	rec := &state.Record{SystemID: 1, Term: 2, Assignments: map[string]state.Assignment{"b": assigned}}
	for rewoundFor, want := range map[uint64]positionProgress{1: positionFinal, 2: positionExpected} {
		report := state.Report{
			Data:   pg.DataDirectory{State: pg.DirCluster, SystemID: 1, RewoundForTerm: rewoundFor},
			Server: pg.Server{State: pg.ServerStopped},
		}
		obs := state.Observed{Nodes: map[string]state.NodeView{"b": {Reachable: true, Reported: true, Report: report}}}
		if _, got := standbyPosition(rec, obs, "b"); got != want {
			t.Errorf("rewound for term %d: the progress is %d, want %d", rewoundFor, got, want)
		}
	}
}
