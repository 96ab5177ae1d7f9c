package failover_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

// In each case the primary is lost, standby c is at 0/300, and b appears to be ahead with WAL that is not proven (S11).
func TestAnUnprovenNodeIsNeverAhead(t *testing.T) {
	stoppedAt := func(received pg.LSN) func(*state.Report) {
		return func(r *state.Report) {
			r.Server = pg.Server{State: pg.ServerStopped}
			r.Data.Standing, r.Data.ReceivedUpTo = pg.WALUnproven, received
		}
	}
	onTimeline5At := func(end pg.LSN) func(*state.Report) {
		return func(r *state.Report) { r.Server.Timeline, r.Server.LSN, r.Server.ReplayLSN = 5, end, end }
	}
	for name, test := range map[string]struct {
		change func(*state.Report)
		want   string
	}{
		"c has all that b may have confirmed": {stoppedAt(0x300), "choose c"},
		"b may have confirmed more":           {stoppedAt(0x340), "node b may have acknowledged it, but " + state.UnprovenWAL},
		"b is on a timeline of its own":       {onTimeline5At(0x300), "choose c"},
		"b is further on that timeline":       {onTimeline5At(0x400), "node b may have acknowledged it"},
		"b has not been stopped yet":          {func(r *state.Report) { r.Data.Standing = pg.WALUnproven }, "missing: b"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newCluster(t, "a b c", "a silent 1m; b lsn 0/400; c lsn 0/300")
			s.rec.Watermark.Confirmed = 0
			change := func() {
				b := s.obs.Nodes["b"]
				test.change(&b.Report)
				s.obs.Nodes["b"] = b
			}
			change()
			if p := failover.Predict(failover.Expect(s.rec, s.obs, state.KindFailover, "", false)); p.Chosen == "b" {
				t.Errorf("the prediction chooses node b: %s", p.Reason)
			}
			begin := failover.BeginRequested(s.rec, state.KindFailover, "", failover.Consent{})
			s.rec = reconciletest.Apply(t, s.rec, state.Command{BeginFailover: begin})
			s.runAgents()
			change()
			if got := s.next(); !strings.Contains(got, test.want) {
				t.Errorf("the decision is %q, want %q in it", got, test.want)
			}
			if s.rec.Primary == "c" && slices.Contains(s.rec.Sync.Current.Members, "b") {
				t.Errorf("the first sync set is %+v, want it without node b", s.rec.Sync.Current)
			}
		})
	}
}

func TestAnUnprovenStandbyIsNotCalledAPreviousPrimary(t *testing.T) {
	for target, want := range map[string]string{
		"":  "or use the data of node b, although " + state.UnprovenWAL,
		"b": "node b, whose WAL is not proven, continues with its own data",
	} {
		in := state.FailoverInput{
			Kind: state.KindFailover, AcceptLoss: true, Target: target, OldPrimary: state.OldPrimary{Node: "a", Dead: true},
			Nodes: []state.Candidate{{
				Node: "b", Priority: 100, Reachable: true, Promised: true, NeedsRewind: true, IntactOldPrimary: true,
				Timeline: 1, ReceivedUpTo: 0x300,
			}},
		}
		if got := failover.ChoosePrimary(in).Reason; !strings.Contains(got, want) {
			t.Errorf("with the target %q, the reason is %q, want %q in it", target, got, want)
		}
	}
}
