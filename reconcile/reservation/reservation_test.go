package reservation_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/operation/switchover"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/reservation"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

var noon = time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)

func inputOf(rec *state.Record, obs state.Observed) reservation.Input {
	conditions := health.Of(rec, obs, planner.Diff(rec.Spec, rec, obs), true)
	return reservation.Input{Record: rec, Observed: obs, Conditions: conditions}
}

// codesOf returns the codes of the obstacles, separated by spaces.
func codesOf(in reservation.Input, node string, acceptDowntime bool) string {
	var codes []string
	for _, r := range reservation.Obstacles(in, node, acceptDowntime) {
		codes = append(codes, string(r.Code))
	}
	return strings.Join(codes, " ")
}

func grant(in reservation.Input, node string) state.Command {
	return state.Command{Reserve: reservation.Grant(in, state.Reservation{Node: node, Until: noon})}
}

func changeView(obs state.Observed, node string, change func(*state.NodeView)) {
	view := obs.Nodes[node]
	change(&view)
	obs.Nodes[node] = view
}

func TestAHostCanGoDownOnlyIfCommitsContinue(t *testing.T) {
	for _, rule := range []struct{ spec, seen, node, want, wantWithDowntime string }{
		{"a b c", "", "a", "", ""},
		{"a b c", "", "b", "", ""},
		{"a b c; async", "", "a", "", ""},
		{"a b c", "c stopped", "c", "", ""},
		{"a b c", "c silent", "c", "", ""},
		{"a b c", "c stopped", "b", "node_unhealthy", "node_unhealthy"},
		{"a b c", "c silent", "a", "node_unhealthy", "node_unhealthy"},
		{"a b c; async", "c stopped", "b", "node_unhealthy", "node_unhealthy"},
		{"a b c; on_standby_loss=degrade", "c idle", "b", "node_unhealthy", "node_unhealthy"},
		{"a b c d e", "e silent", "b", "node_unhealthy", "node_unhealthy"},
		{"a b c", "c lags 9s", "b", "replication_lag", ""},
		{"a b c", "c lags 9s", "c", "", ""},
		{"a b w(witness)", "", "w", "", ""},
		{"a b w(witness)", "", "b", "writes_blocked", ""},
		{"a b w(witness)", "", "a", "writes_blocked", ""},
		{"a b w(witness); on_standby_loss=degrade", "", "b", "", ""},
		{"a b w(witness); on_standby_loss=degrade", "w silent", "b", "node_unhealthy", "node_unhealthy"},
		{"a b w(witness,wal)", "", "b", "", ""},
		{"a b c(priority=0)", "", "b", "writes_blocked", ""},
		{"a; async", "", "a", "writes_blocked", ""},
	} {
		w := reconciletest.ConvergedWorld(t, rule.spec)
		in := inputOf(w.Record, reconciletest.Observe(t, w, rule.seen))
		if codesOf(in, rule.node, false) != rule.want || codesOf(in, rule.node, true) != rule.wantWithDowntime {
			t.Errorf("%+v: got %v, and with downtime %v", rule,
				reservation.Obstacles(in, rule.node, false), reservation.Obstacles(in, rule.node, true))
		}
	}
}

func TestAReportFromBeforeTheRequestProvesNothing(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	obs := w.Observed()
	changeView(obs, "c", func(v *state.NodeView) { v.Barrier = state.Epoch{Leadership: "new", Number: 1} })
	if got := codesOf(inputOf(w.Record, obs), "b", false); got != "node_unreachable" {
		t.Errorf("got %q", got)
	}
}

func TestStatesThatExcludeAReservation(t *testing.T) {
	restart := func(node string) func(*state.Record) {
		return func(rec *state.Record) {
			rec.Run = &state.Run{Steps: []state.RunStep{{Kind: state.StepRestart, Node: node, State: state.StepPending}}}
		}
	}
	awaitsB := func(rec *state.Record) {
		rec.Sync = state.SyncState{Current: state.SyncSet{K: 1, Members: []string{"c"}}}
		rec.Run = &state.Run{Steps: []state.RunStep{{Kind: state.StepSync, Node: "a", State: state.StepPending}}}
	}
	w := reconciletest.ConvergedWorld(t, "a b c")
	for _, rule := range []struct {
		name, node string
		change     func(*state.Record)
		want       string
	}{
		{"a pause", "b", reconciletest.PauseRecord, "paused"},
		{"a failover", "b", reconciletest.BeginFailover, "failover_in_progress"},
		{"the restart of another node", "b", restart("c"), "run_in_progress"},
		{"the restart of the same node", "b", restart("b"), ""},
		{"the sync set waits for the same node", "b", awaitsB, ""},
		{"the sync set lacks the other standby", "c", awaitsB, "run_in_progress"},
		{"a restart that waits for a window", "b", func(rec *state.Record) {
			restart("c")(rec)
			rec.Run.Window = &state.WindowWait{}
		}, ""},
		{"a switchover", "b", func(rec *state.Record) {
			start := switchover.Start(rec, w.Observed(), state.KindSwitchover, "c", failover.Consent{})
			*rec = *reconciletest.Apply(t, rec, state.Command{Operate: &start})
		}, "operation_in_progress"},
		{"a scheduled switchover", "b", func(rec *state.Record) {
			*rec = *reconciletest.Apply(t, rec, state.Command{Operate: new(switchover.Schedule(rec, "c", noon, "ann"))})
		}, ""},
		{"a primary that would not switch over", "a", func(rec *state.Record) {
			rec.Spec = new(*rec.Spec)
			rec.Spec.Failover.Automatic = false
		}, "switchover_required"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			rec := new(*w.Record)
			rule.change(rec)
			if got := codesOf(inputOf(rec, w.Observed()), rule.node, false); got != rule.want {
				t.Errorf("got %q, want %q", got, rule.want)
			}
		})
	}
}

func TestOnlyOneOfTwoConcurrentDecisionsIsCommitted(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	in := inputOf(w.Record, w.Observed())
	first, second := grant(in, "b"), grant(in, "c")
	rec := reconciletest.Apply(t, w.Record, first)
	reconciletest.WantRejected(t, rec, second, "the host of node b may go down")
	if got := codesOf(inputOf(rec, w.Observed()), "c", true); got != "node_reserved" {
		t.Errorf("another node got %q", got)
	}

	end := state.Command{EndReservation: &state.EndReservation{Reservation: *rec.Reservation}}
	reconciletest.Apply(t, reconciletest.Apply(t, rec, end), second)

	first.Reserve.Reservation.Until = noon.Add(time.Hour)
	renewed := reconciletest.Apply(t, rec, first)
	reconciletest.WantRejected(t, renewed, end, "was renewed")

	first.Reserve.Term--
	if _, err := state.Transition(w.Record, first); !errors.Is(err, state.ErrStale) {
		t.Errorf("a decision of an earlier term returned %v", err)
	}
}

func TestAReservationEndsAfterTheRebootOrWhenItExpires(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	observe := func(seen, bootID string, now time.Time) state.Observed {
		obs := reconciletest.Observe(t, w, seen)
		obs.Now = now
		changeView(obs, "b", func(v *state.NodeView) { v.Report.BootID = bootID })
		return obs
	}
	early := noon.Add(-time.Second)
	for _, rule := range []struct {
		name          string
		before, after state.Observed
		ends          bool
	}{
		{"not rebooted yet", observe("", "1", early), observe("", "1", early), false},
		{"down", observe("", "1", early), observe("b silent", "1", early), false},
		{"rebooted, but not healthy", observe("", "1", early), observe("b stopped", "2", early), false},
		{"rebooted and healthy", observe("", "1", early), observe("", "2", early), true},
		{"the reboot may have preceded it", observe("b silent", "1", early), observe("", "2", early), false},
		{"expired", observe("", "1", early), observe("b silent", "1", noon), true},
	} {
		rec := reconciletest.Apply(t, w.Record, grant(inputOf(w.Record, rule.before), "b"))
		if end := reservation.End(inputOf(rec, rule.after)); (end != nil) != rule.ends {
			t.Errorf("%s: got %+v", rule.name, end)
		}
	}
}

func TestAReservationKeepsTheBootIDOfANodeWhoseReportIsLate(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	late := w.Observed()
	changeView(late, "b", func(v *state.NodeView) {
		v.Report.BootID = "1"
		v.Barrier = state.Epoch{Leadership: "new", Number: 1}
	})
	rec := reconciletest.Apply(t, w.Record, grant(inputOf(w.Record, late), "b"))
	renewed := reconciletest.Apply(t, rec, grant(inputOf(rec, reconciletest.Observe(t, w, "b silent")), "b"))
	if rec.Reservation.BootID != "1" || renewed.Reservation.BootID != "1" {
		t.Errorf("got %q, and after the renewal %q", rec.Reservation.BootID, renewed.Reservation.BootID)
	}
}

func TestANodeIsNotBackUntilItsPoolersWork(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	works, fails := &state.PoolerReport{}, &state.PoolerReport{Problem: "its port is in use"}
	for _, rule := range []struct {
		name          string
		pooler        spec.Pooler
		writes, reads *state.PoolerReport
		isBack        bool
	}{
		{"it works", spec.Pooler{}, works, nil, true},
		{"it has not started", spec.Pooler{}, nil, nil, false},
		{"it fails", spec.Pooler{}, fails, nil, false},
		{"its read port fails", spec.Pooler{ReadPort: 6433}, works, fails, false},
		{"the operator runs it", spec.Pooler{Hook: &spec.PoolerHook{}}, nil, nil, true},
	} {
		t.Run(rule.name, func(t *testing.T) {
			in := inputOf(new(*w.Record), w.Observed())
			in.Record.Spec = new(*w.Record.Spec)
			in.Record.Spec.Pooler = &rule.pooler
			for _, node := range []string{"a", "c"} {
				changeView(in.Observed, node, func(v *state.NodeView) { v.Report.Pooler, v.Report.ReadPooler = works, works })
			}
			changeView(in.Observed, "b", func(v *state.NodeView) {
				v.Report.Pooler, v.Report.ReadPooler, v.Report.BootID = rule.writes, rule.reads, "2"
			})
			if got := codesOf(in, "c", false); (got == "") != rule.isBack {
				t.Errorf("another node got %q", got)
			}
			if got := codesOf(in, "b", false) + codesOf(in, "c", true); got != "" {
				t.Errorf("the node itself, or another with downtime, got %q", got)
			}
			in.Record.Reservation = &state.Reservation{Node: "b", BootID: "1", Until: in.Observed.Now.Add(time.Hour)}
			if end := reservation.End(in); (end != nil) != rule.isBack {
				t.Errorf("End() = %+v", end)
			}
		})
	}
}

func TestOtherHealthyServersAreNotStoppedDuringAReservation(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	reserved := reconciletest.Apply(t, w.Record, grant(inputOf(w.Record, w.Observed()), "b"))
	for _, c := range []struct {
		trigger state.Trigger
		node    string
		want    int
	}{
		{state.TriggerRestart, "a", 0},
		{state.TriggerRestart, "b", 1},
		{state.TriggerRestart, "c", 0},
		{state.TriggerReinit, "b", 1},
		{state.TriggerReinit, "c", 0},
	} {
		request := &state.RequestAction{Trigger: c.trigger, Nodes: []string{c.node}}
		rec := reconciletest.Apply(t, reserved, state.Command{RequestAction: request})
		if ready := planner.ReadySteps(planner.Diff(rec.Spec, rec, w.Observed())); len(ready) != c.want {
			t.Errorf("%s of node %s: %d steps are ready, want %d", c.trigger, c.node, len(ready), c.want)
		}
	}
}

func TestTheRemovalOfAnotherNodeWarnsOfAReservation(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	reserved := reconciletest.Apply(t, w.Record, grant(inputOf(w.Record, w.Observed()), "b"))
	for remaining, want := range map[string]bool{"a b": true, "a c": false} {
		warnings := planner.Diff(reconciletest.MustSpec(t, remaining), reserved, w.Observed()).Warnings
		if got := strings.Contains(strings.Join(warnings, "\n"), "node b may go down"); got != want {
			t.Errorf("nodes %s: got %q", remaining, warnings)
		}
	}
}
