package converged

import (
	"slices"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

// viewsAfter returns the leader's view of a cluster with the primary a, after each node has reported once a second. edit
// changes each report.
func viewsAfter(t *testing.T, seconds int, edit func(second int, r *state.Report)) map[string]state.NodeView {
	t.Helper()
	w := reconciletest.ConvergedWorld(t, "a b c")
	converged := w.Observed().Nodes
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	reports := state.Reports{Since: now, UnreachableAfter: 5 * time.Second}
	for second := range seconds {
		now = now.Add(time.Second)
		for _, view := range converged {
			edit(second, &view.Report)
			reports.Add(view.Report, now)
		}
	}
	return reports.Nodes(w.Record, now)
}

func TestARefusalIsAFaultOnlyIfTheServerHasRunForAWhile(t *testing.T) {
	link := state.Link{To: "a", Service: state.ServiceReplication}
	for startsAt, want := range map[int]state.PathQuality{0: state.PathBlocked, 10: state.PathGood, 20: state.PathGood} {
		views := viewsAfter(t, 20, func(second int, r *state.Report) {
			if r.Node != "a" {
				r.Paths = []state.PathResult{{Link: link, Quality: state.PathRefused}}
			} else if second < startsAt {
				r.Server = pg.Server{State: pg.ServerStopped}
			}
		})
		if got := views["b"].Report.PathTo(link.To, link.Service); got != want {
			t.Errorf("the server starts in second %d: got %q, want %q", startsAt, got, want)
		}
	}
}

func TestAPathThatALoadHasBlockedNeedsANewProbe(t *testing.T) {
	link := state.Link{To: "a", Service: state.ServiceReplication}
	for endsAt, want := range map[int]state.PathQuality{5: state.PathBlocked, 15: state.PathSuspect} {
		views := viewsAfter(t, 20, func(second int, r *state.Report) {
			if r.Node == "a" {
				r.Saturated = second < endsAt
			} else {
				r.Paths = []state.PathResult{{Link: link, Quality: state.PathBlocked}}
			}
		})
		if got := views["b"].Report.PathTo(link.To, link.Service); got != want {
			t.Errorf("the load ends in second %d: got %q, want %q", endsAt, got, want)
		}
	}
}

func TestARepeatedObservationShowsNeitherAStallNorAnIdlePrimary(t *testing.T) {
	views := viewsAfter(t, 20, func(_ int, r *state.Report) {
		if r.Node == "a" {
			r.Server.LSN += 1 << 20 // the standbys had yet to confirm this
		}
	})
	primary := views["a"]
	if stalled := views["b"].UnconfirmedFor - primary.SinceWALAdvanced; stalled != 0 || primary.QuietFor != 0 {
		t.Errorf("stalled for %s and quiet for %s, want neither", stalled, primary.QuietFor)
	}
}

func TestARejectedConnectionConfirmsNoWAL(t *testing.T) {
	views := viewsAfter(t, 20, func(second int, r *state.Report) {
		if r.Node != "a" {
			return
		}
		r.Server.LSN += pg.LSN(second) // the senders hang, and their positions stay
		if second%2 == 1 {
			rejected := pg.WALSender{Application: pg.ApplicationName("b"), State: "startup"}
			r.Server.Senders = append(slices.Clone(r.Server.Senders), rejected)
		}
	})
	if b, c := views["b"].UnconfirmedFor, views["c"].UnconfirmedFor; b != 19*time.Second || c != b {
		t.Errorf("unconfirmed by b for %s and by c for %s, want 19s for both", b, c)
	}
}

func TestAStandbyWithABlockedReceiverDoesNotAwaitWAL(t *testing.T) {
	views := viewsAfter(t, 20, func(_ int, r *state.Report) {
		if r.Node == "b" {
			r.Server.Receiver = &pg.WALReceiver{Status: "streaming", Blocked: true}
		}
	})
	if b, c := views["b"].AwaitingWALFor, views["c"].AwaitingWALFor; b != 0 || c != 19*time.Second {
		t.Errorf("node b has awaited WAL for %s and node c for %s, want 0s and 19s", b, c)
	}
}
