package failover_test

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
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

// afterUnwatchedRun returns a cluster whose primary a has stopped after a cold start, with WAL up to 0/900. A server that
// ram did not observe has begun to write with the record from 0/300 to 0/378. The standbys' WAL ends at standbysEnd.
func afterUnwatchedRun(t *testing.T, nodes string, standbysEnd pg.LSN) *cluster {
	t.Helper()
	s := newCluster(t, nodes, "", "a")
	s.rec.Watermark.Flushed.LSN, s.rec.Watermark.Confirmed = 0x200, 0
	s.obs.Primary.LSN = 0x200
	for name, view := range s.obs.Nodes {
		r := &view.Report
		r.ColdStartID = "after a reboot"
		if name == "a" {
			r.WALEnd = &state.Position{Timeline: s.rec.Watermark.Flushed.Timeline, LSN: 0x900}
			r.UnwatchedRun = pg.UnwatchedRun{Begin: 0x300, AfterBoundary: 0x378}
		} else {
			r.Server.LSN, r.Server.ReplayLSN, r.Server.Receiver = standbysEnd, standbysEnd, nil
		}
		s.obs.Nodes[name] = view
	}
	return s
}

func TestAPrimaryIsNotAheadByWALFromAnUnwatchedRun(t *testing.T) {
	const keep = "keep its data (ramctrl failover --accept-data-loss --to a)"
	edit := func(node string, change func(*state.NodeView)) func(*cluster) {
		return func(s *cluster) {
			view := s.obs.Nodes[node]
			change(&view)
			s.obs.Nodes[node] = view
		}
	}
	unchanged := func(*cluster) {}
	async := func(s *cluster) { s.rec.Spec.Replication.Mode, s.rec.Sync = spec.ModeAsync, state.SyncState{} }
	warm := edit("a", func(v *state.NodeView) { v.Report.ColdStartID = "" })
	unproven := edit("b", func(v *state.NodeView) {
		v.Report.Server = pg.Server{State: pg.ServerStopped}
		v.Report.Data.Standing, v.Report.Data.ReceivedUpTo = pg.WALUnproven, 0x500
	})
	for name, test := range map[string]struct {
		nodes       string
		standbysEnd pg.LSN
		change      func(*cluster)
		want        string
	}{
		"the standbys end before the run":        {"a b c", 0x300, unchanged, "restart a"},
		"they end with its shutdown checkpoint":  {"a b c", 0x378, unchanged, "restart a"},
		"they end within that record":            {"a b c", 0x328, unchanged, "choose b"},
		"they end within the run":                {"a b c", 0x500, unchanged, "choose b"},
		"they end where the primary does":        {"a b c", 0x900, unchanged, "choose b"},
		"there is no standby":                    {"a", 0, unchanged, "restart a"},
		"ramd has kept running, as in a pause":   {"a b c", 0x900, func(s *cluster) { warm(s); async(s) }, "restart a"},
		"a standby is missing":                   {"a b c", 0x500, edit("c", func(v *state.NodeView) { v.Reachable = false }), keep},
		"failovers are not automatic":            {"a b c", 0x500, func(s *cluster) { s.rec.Spec.Failover.Automatic = false }, keep},
		"an unproven standby may have more":      {"a b c", 0x300, unproven, "cannot be compared with that of b"},
		"the reason explains that standby":       {"a b c", 0x300, unproven, "node b counts as missing, because"},
		"async standbys end with the primary":    {"a b c", 0x900, async, "choose b"},
		"async standbys may lack the run's rest": {"a b c", 0x500, async, keep},
	} {
		t.Run(name, func(t *testing.T) {
			s := afterUnwatchedRun(t, test.nodes, test.standbysEnd)
			test.change(s)
			got := s.next()
			if strings.HasPrefix(got, "begin: ") {
				got = s.next()
			}
			if !strings.Contains(got, test.want) {
				t.Errorf("the decision is %q, want %q in it", got, test.want)
			}
		})
	}
}

func TestAnOperatorCanKeepADisputedPrimary(t *testing.T) {
	s := afterUnwatchedRun(t, "a b c", 0x500)
	if p := dryrun.PreviewOf(s.rec, s.obs, state.KindFailover, "a", failover.Consent{}); !p.Rejected() {
		t.Errorf("the request needs no consent: %+v", p)
	}
	consent := failover.Consent{Loss: true}
	if p := dryrun.PreviewOf(s.rec, s.obs, state.KindFailover, "a", consent); p.Rejected() || p.To != "a" || p.Loss == nil {
		t.Errorf("the preview is %+v, want node a with a possible loss", p)
	}
	begin := failover.BeginRequested(s.rec, state.KindFailover, "a", consent)
	s.rec = reconciletest.Apply(t, s.rec, state.Command{BeginFailover: begin})
	s.runAgents()
	s.next()
	if got := s.rec.Assignments["a"].Duty.Kind; got != state.DutyBranch {
		t.Errorf("node a has the duty %q, want %q", got, state.DutyBranch)
	}
}

// The standbys can promise before the agent of the old primary has shown again that its server is stopped.
func TestAFailoverWaitsForTheDisputedPrimaryThatAnOperatorKeeps(t *testing.T) {
	for name, delay := range map[string]func(current, earlier state.NodeView) state.NodeView{
		"its report is late": func(_, earlier state.NodeView) state.NodeView { return earlier },
		"it reads its WAL": func(current, _ state.NodeView) state.NodeView {
			current.Report.WALEnd = nil
			return current
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := afterUnwatchedRun(t, "a b c", 0x500)
			earlier := s.obs.Nodes["a"]
			begin := failover.BeginRequested(s.rec, state.KindFailover, "a", failover.Consent{Loss: true})
			s.rec = reconciletest.Apply(t, s.rec, state.Command{BeginFailover: begin})
			s.runAgents()
			s.obs.Nodes["a"] = delay(s.obs.Nodes["a"], earlier)

			in := failover.GatherInput(s.rec, s.obs)
			in.WaitedFor = 0
			if d := failover.ChoosePrimary(in); d.Chosen != "" || !strings.Contains(d.Reason, "node a, which an operator requested") {
				t.Errorf("the choice is %q, because %s; want a wait for node a", d.Chosen, d.Reason)
			}
			in.WaitedFor = in.WaitLimit
			if d := failover.ChoosePrimary(in); d.Chosen != "b" {
				t.Errorf("after the time limit, the choice is %q, because %s; want node b", d.Chosen, d.Reason)
			}
		})
	}
}
