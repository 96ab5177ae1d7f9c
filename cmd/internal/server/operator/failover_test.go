package operator

import (
	"net/http"
	"testing"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

func TestSwitchoverIsRejectedIfTermChanges(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	fsm := statestore.NewFSM()
	fsm.Set(w.Record)
	cfg := Config{Store: statestore.Store{FSM: fsm}, Calls: Calls{CheckLinks: noLinkChecks}, Leader: fixedLeader{w.Observed()}}
	_, err := New(cfg).Failover.Failover(t.Context(), state.KindSwitchover, api.FailoverRequest{Term: new(w.Record.Term - 1)})
	if api.HTTPStatus(err) != http.StatusConflict {
		t.Errorf("got %v, want a conflict", err)
	}
}

// leavingLeader has transferred its leadership during the request.
type leavingLeader struct{ fixedLeader }

func (l *leavingLeader) ReadyToDecide() bool { return false }

func TestSwitchoverIsRetriedAfterALeadershipTransfer(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	fsm := statestore.NewFSM()
	fsm.Set(w.Record)
	cfg := Config{Store: statestore.Store{FSM: fsm}, Calls: Calls{CheckLinks: noLinkChecks}, Leader: &leavingLeader{fixedLeader: fixedLeader{w.Observed()}}}
	_, err := New(cfg).Failover.Failover(t.Context(), state.KindSwitchover, api.FailoverRequest{})
	if api.HTTPStatus(err) != http.StatusMisdirectedRequest {
		t.Errorf("HTTP %d, which ramctrl does not retry: %v", api.HTTPStatus(err), err)
	}
}

// changingLeader returns each of its observations in turn, and then repeats the last.
type changingLeader struct {
	fixedLeader
	next []state.Observed
}

func (l *changingLeader) Observed() state.Observed {
	if len(l.next) > 0 {
		l.obs, l.next = l.next[0], l.next[1:]
	}
	return l.obs
}

func TestASwitchoverWaitsForTheTargetToReconnect(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	fsm := statestore.NewFSM()
	fsm.Set(w.Record)
	cfg := Config{
		Store: statestore.Store{FSM: fsm},
		Leader: &changingLeader{next: []state.Observed{
			reconciletest.Observe(t, w, "b idle"), reconciletest.Observe(t, w, "a without-sender b"), w.Observed(),
		}},
		Calls: Calls{PrimaryOnly: noPrimaryOnly, CheckLinks: noLinkChecks},
	}
	p, err := New(cfg).Failover.Preflight(t.Context(), state.KindSwitchover, api.FailoverRequest{To: "b"})
	if err != nil || p.Rejected() || p.To != "b" {
		t.Errorf("Preflight = %+v, %v; want an accepted switchover to b", p, err)
	}
}
