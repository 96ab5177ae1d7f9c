package failover_test

import (
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/state"
)

// The duty keeps Rewind for the whole term. Afterwards the standby may have WAL that a primary from a snapshot lacks.
func TestAStoppedStandbyIsAwaitedOnceItHasBeenRewound(t *testing.T) {
	for rewound, want := range map[bool]state.WALState{false: state.WALComplete, true: state.WALPending} {
		s := newCluster(t, "a b", "", "a")
		s.rec.Term++
		primary := s.obs.Nodes["a"]
		primary.Report.ColdStartID = "after a reboot"
		primary.Report.WALEnd = &state.Position{Timeline: s.rec.Assignments["a"].Grant.Timeline, LSN: 1 << 40}
		s.obs.Nodes["a"] = primary

		assigned := s.rec.Assignments["b"]
		assigned.Term = s.rec.Term
		assigned.Duty.Follow.Rewind = true
		s.rec.Assignments["b"] = assigned
		standby := s.obs.Nodes["b"]
		standby.Report.Server = pg.Server{State: pg.ServerStopped}
		standby.Report.Data.RewoundForTerm = assigned.Term - 1
		if rewound {
			standby.Report.Data.RewoundForTerm = assigned.Term
		}
		s.obs.Nodes["b"] = standby

		got := failover.Expect(s.rec, s.obs, state.KindFailover, "", false).OldPrimary.WAL
		if got.State != want {
			t.Errorf("rewound: %t: the check of the primary's WAL is %+v, want %v", rewound, got, want)
		}
	}
}
