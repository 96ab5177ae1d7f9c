package operator

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

// preparingLeader calls meanwhile while it prepares the primary for a switchover.
type preparingLeader struct {
	fixedLeader
	meanwhile func()
	held      *bool
	reason    string // returned by HoldClients
}

func (l preparingLeader) PrepareChange(context.Context) func() {
	l.meanwhile()
	return func() {}
}

func (l preparingLeader) HoldClients(context.Context) string {
	*l.held = true
	return l.reason
}

func TestSwitchoverIsRejectedIfTermChanges(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	fsm := statestore.NewFSM()
	fsm.Set(w.Record)
	prepared, held := false, false
	cfg := Config{Store: statestore.Store{FSM: fsm}, Calls: Calls{CheckLinks: noLinkChecks}, Leader: preparingLeader{fixedLeader{w.Observed()}, func() {
		prepared = true
		next := *w.Record
		next.Term++
		fsm.Set(&next)
	}, &held, ""}}
	_, err := New(cfg).Failover.Failover(t.Context(), state.KindSwitchover, api.FailoverRequest{})
	var rejection *api.Error
	if !prepared || held || !errors.As(err, &rejection) || rejection.Status != http.StatusConflict {
		t.Errorf("prepared: %t, clients held: %t, error: %v", prepared, held, err)
	}
}

func TestAnAbortedSwitchoverChangesNothing(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	fsm := statestore.NewFSM()
	fsm.Set(w.Record)
	held := false
	// There is no Raft group, so that proposing a change would panic.
	cfg := Config{Store: statestore.Store{FSM: fsm}, Calls: Calls{CheckLinks: noLinkChecks}, Leader: preparingLeader{fixedLeader{w.Observed()}, func() {}, &held, "a transaction runs"}}
	_, err := New(cfg).Failover.Failover(t.Context(), state.KindSwitchover, api.FailoverRequest{})
	var rejection *api.Error
	if !held || !errors.As(err, &rejection) || rejection.Status != http.StatusConflict || !strings.Contains(rejection.Error(), "nothing has changed, and clients have resumed: a transaction runs") {
		t.Errorf("clients held: %t, error: %v", held, err)
	}
}

// leavingLeader transfers its leadership while the primary is prepared for a switchover.
type leavingLeader struct {
	fixedLeader
	left bool
}

func (l *leavingLeader) PrepareChange(context.Context) func() {
	l.left = true
	return func() {}
}

func (l *leavingLeader) ReadyToDecide() bool { return !l.left }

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
