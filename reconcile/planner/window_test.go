package planner_test

import (
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
)

const withWindow = "a b c; window=0 2 * * * for 2h"

// waitingWorld returns a cluster at midnight whose restarts wait for a window that opens at 02:00.
func waitingWorld(t *testing.T) *sim.World {
	t.Helper()
	w := reconciletest.ConvergedWorld(t, withWindow)
	if err := w.Accept(reconciletest.MustSpec(t, withWindow+"; shared_buffers=1GB")); err != nil {
		t.Fatal(err)
	}
	if err := w.Converge(200); err != nil {
		t.Fatal(err)
	}
	return w
}

func TestOpeningAWindowDoesNotMakeAPlanStale(t *testing.T) {
	w := waitingWorld(t)
	obs := w.Observed()
	closed := planner.Diff(w.Record.Spec, w.Record, obs)
	obs.Now = obs.Now.Add(2 * time.Hour)
	open := planner.Diff(w.Record.Spec, w.Record, obs)
	if !closed.AwaitsWindow() || open.Window != nil || closed.Base != open.Base {
		t.Errorf("closed: %+v\nopen: %+v", closed, open)
	}
}

func TestWindowWaitIsHealthyAndReportedOnce(t *testing.T) {
	w := waitingWorld(t)
	statusWith := func(seen string) status.Status {
		obs := reconciletest.Observe(t, w, seen)
		return status.Of(w.Record, obs, planner.Diff(w.Record.Spec, w.Record, obs), status.RaftStatus{HasQuorum: true})
	}
	if s := statusWith(""); s.Converged || s.Window == nil || s.Window.Until.Hour() != 2 || len(s.Problems()) > 0 {
		t.Errorf("converged %v, window %v, problems %q", s.Converged, s.Window, s.Problems())
	}
	if s := statusWith("b silent"); s.Window != nil || len(s.Problems()) == 0 {
		t.Errorf("with an unreachable node: window %v, problems %q", s.Window, s.Problems())
	}
	events := 0
	for _, e := range w.Record.Events {
		if strings.Contains(e.Message, "waits for maintenance window") {
			events++
		}
	}
	if events != 1 {
		t.Errorf("%d events about the wait", events)
	}
}

func TestASlowRestartNeedsMoreOfTheWindow(t *testing.T) {
	w := waitingWorld(t)
	rec, obs := *w.Record, w.Observed()
	rec.Runs = []state.Run{{Steps: []state.RunStep{
		{Kind: state.StepRestart, State: state.StepDone, Started: obs.Now, Finished: obs.Now.Add(10 * time.Minute)},
		{Kind: state.StepRestart, State: state.StepDone, Started: obs.Now, Finished: obs.Now.Add(24 * time.Hour)}, // an outage
	}}, {}}
	for left, waits := range map[time.Duration]bool{21 * time.Minute: false, 19 * time.Minute: true} {
		obs.Now = reconciletest.ParseTime(t, "2026-11-22 04:00:00").Add(-left)
		if got := planner.Diff(rec.Spec, &rec, obs).AwaitsWindow(); got != waits {
			t.Errorf("with %s left: waits is %v", left, got)
		}
	}
}

// The wait must not count as part of a restart that was requested earlier in the same run.
func TestWaitingDoesNotInflateTheExpectedRestart(t *testing.T) {
	w := waitingWorld(t)
	if err := w.RequestAction(state.TriggerRestart, "b"); err != nil {
		t.Fatal(err)
	}
	w.Rounds(50)
	w.SetClock(2 * time.Hour)
	if err := w.Converge(200); err != nil {
		t.Fatal(err)
	}
	if got := w.Record.ExpectedRestart(); got != time.Minute || w.Record.Run != nil {
		t.Errorf("expected restart %s, run %+v", got, w.Record.Run)
	}
}
