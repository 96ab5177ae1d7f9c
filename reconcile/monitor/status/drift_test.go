package status_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestDriftIsRevertedReportedOrIgnored(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b; work_mem=8MB; report=postgres.parameters.work_mem; ignore=postgres.parameters.log_*")
	for _, line := range []string{"work_mem = '9MB'", "log_statement = 'all'", "jit = 'off'"} {
		w.AlterSystem("b", line)
	}
	if err := w.Converge(200); err != nil {
		t.Fatal(err)
	}
	rec, obs := w.Record, w.Observed()
	var got []string
	for _, d := range status.DriftOf(rec, obs) {
		got = append(got, fmt.Sprintf("%s %s %s %q -> %q", d.Node, d.State, d.Change.Path, d.Change.Want, d.Change.Have))
	}
	want := []string{`b reverted postgres.parameters.jit "" -> "off"`, `b reported postgres.parameters.work_mem "8MB" -> "9MB"`}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	s := status.Of(rec, obs, planner.Diff(rec.Spec, rec, obs), status.RaftStatus{HasQuorum: true})
	if len(s.ReportedDrift) != 1 || !s.Converged || len(s.Problems()) > 0 {
		t.Errorf("reported %+v, converged %v, problems %q", s.ReportedDrift, s.Converged, s.Problems())
	}
	rec = new(*rec)
	rec.Alerts = nil // the simulated leader has already opened the alert
	var tracker health.Tracker
	alerts := tracker.Update(rec, obs, s.Conditions, obs.Now)
	if text := fmt.Sprint(alerts); !strings.Contains(text, "manual changes that are kept: work_mem (ALTER SYSTEM)") || strings.Contains(text, "log_statement") {
		t.Errorf("events: %s", text)
	}
	rec = reconciletest.Apply(t, rec, state.Command{Progress: &state.Progress{Alerts: alerts}})
	if again := tracker.Update(rec, obs, s.Conditions, obs.Now); len(again) > 0 {
		t.Errorf("reported twice: %+v", again)
	}

	marked := reconciletest.MustSpec(t, "a b; jit=on")
	marked.Sensitive = []string{"postgres.parameters.jit"}
	rec = reconciletest.Apply(t, rec, state.Command{AcceptSpec: &state.AcceptSpec{Spec: marked, Base: rec.Revision}})
	if shown, saved := status.DriftOf(rec, obs)[0].Change.Have, rec.Redacted().Reverted[0].Drift.Have; shown != spec.Mask || saved != spec.Mask {
		t.Errorf("a parameter that was marked as sensitive later is shown as %q and saved as %q", shown, saved)
	}
}

func TestAcceptDrift(t *testing.T) {
	set := func(node, name, value string) status.NodeDrift {
		return status.NodeDrift{Node: node, Change: state.Drift{Path: spec.ParametersPath + name, Name: name, Have: value}}
	}
	line := func(have, want string) status.NodeDrift {
		return status.NodeDrift{Node: "a", Change: state.Drift{Path: spec.HBAPath, Have: have, Want: want}}
	}
	const before = "a b w(witness); TimeZone=UTC; hba local all all peer"
	c := reconciletest.MustSpec(t, before)
	got, notes := status.AcceptDrift(c, []status.NodeDrift{
		set("a", "timezone", "GMT"), set("a", "timezone", "CET"), set("b", "timezone", "CET"),
		set("b", "work_mem", "9MB"), set("a", "max_connections", "150"),
		line("local all all reject", ""), line("", "local all all peer"),
		set("a", "my.key", spec.Mask), set("a", "port", "1"), line("", "local all all scram-sha-256"),
	})
	want := reconciletest.MustSpec(t, "a b(work_mem=9MB) w(witness); TimeZone=CET; max_connections=150; hba local all all reject")
	if diff := cmp.Diff(want, got); diff != "" || len(notes) != 4 {
		t.Fatalf("notes %q; (-want +got):\n%s", notes, diff)
	}
	if !strings.HasPrefix(notes[3], "work_mem is set only for node b") {
		t.Errorf("the placement of work_mem is not explained: %q", notes)
	}
	if diff := cmp.Diff(reconciletest.MustSpec(t, before), c); diff != "" {
		t.Errorf("the argument was modified:\n%s", diff)
	}
}

func TestDriftOfASQLObjectIsReportedLikeThatOfAParameter(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	obs := w.Observed()
	rec := reconciletest.Apply(t, w.Record, state.Command{Progress: &state.Progress{Events: status.EventsOf(w.Record, obs)}})
	change := state.Drift{Path: "role.app", Where: state.InSQL, Name: "role.app", Have: "changed", Want: `ALTER ROLE "app" NOCREATEDB`}
	change.Found = `{"name":"app","createdb":true}`
	paused, primary := w.Observed(), obs.Nodes["a"]
	primary.Report.Objects = &state.ObjectReport{Revision: rec.Revision, Drift: []state.Drift{change}}
	paused.Nodes = map[string]state.NodeView{"a": primary}
	if drift := status.DriftOf(rec, paused); len(drift) != 1 || drift[0].State != status.DriftPending {
		t.Errorf("before it is reverted: %+v", drift)
	}
	progress := &state.ObjectProgress{Revision: rec.Revision, Reverted: []state.RevertedDrift{{Node: "a", Drift: change}}}
	rec = reconciletest.Apply(t, rec, state.Command{Progress: &state.Progress{Objects: progress}})
	if e := rec.Events[len(rec.Events)-1]; e.Kind != state.EventDrift || !strings.Contains(e.Reason, change.Want) {
		t.Errorf("event: %+v", e)
	}
	if len(rec.Alerts) > 0 {
		t.Errorf("a reverted change remains an alert: %+v", rec.Alerts)
	}
	declared := *rec.Spec
	declared.Roles = []spec.Role{{Name: "app", PasswordFile: "/etc/ram/app.password"}}
	accepted, notes := status.AcceptDrift(&declared, status.DriftOf(rec, obs))
	if r := accepted.Roles[0]; len(notes) > 0 || !r.CreateDB || r.PasswordFile == "" || declared.Roles[0].CreateDB {
		t.Errorf("accepted %+v of %+v, notes %q", r, declared.Roles[0], notes)
	}
}
