package health_test

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestConditionsOfAMove(t *testing.T) {
	type report = state.MoveReport
	at := time.Unix(1, 0)
	toCluster := spec.Origin{ServeFrom: spec.SideCluster}
	differs := state.MoveComparison{At: at, Differences: []string{"table t"}}
	// want is the code of the only condition besides move_in_progress.
	for name, c := range map[string]struct {
		move   state.Move
		report report
		want   state.ConditionCode
	}{
		"healthy":              {state.Move{Comparison: state.MoveComparison{At: at}}, report{Lag: time.Minute, RetainedWAL: 10 * pg.GB}, ""},
		"an error":             {state.Move{}, report{Problem: "timeout"}, "move_failing"},
		"an outdated error":    {state.Move{Serial: 1}, report{Problem: "timeout"}, ""},
		"lag":                  {state.Move{}, report{Lag: 2 * time.Minute}, "move_lags"},
		"retained WAL":         {state.Move{}, report{RetainedWAL: 11 * pg.GB}, "move_retains_wal"},
		"a changed schema":     {state.Move{}, report{SchemaChanges: []string{"table t"}}, "move_schema_changed"},
		"a difference":         {state.Move{Comparison: differs}, report{}, "move_differs"},
		"no comparison":        {state.Move{Comparison: state.MoveComparison{At: at, Problem: "timeout"}}, report{}, "move_differs"},
		"given up":             {state.Move{Stage: state.MoveDetached, Reason: "no slot", Comparison: differs}, report{}, "move_stopped"},
		"no way back wanted":   {state.Move{Stage: state.MoveDetached}, report{}, ""},
		"removed after that":   {state.Move{Stage: state.MoveRemove, Reason: "no slot"}, report{}, ""},
		"a requested cutover":  {state.Move{Origin: toCluster, Requested: spec.SideCluster}, report{}, ""},
		"a failed cutover":     {state.Move{Origin: toCluster}, report{}, "cutover_failed"},
		"a successful cutover": {state.Move{Origin: toCluster, Serving: spec.SideCluster}, report{}, ""},
	} {
		m := c.move
		m.Database = "orders"
		m.Stage = cmp.Or(m.Stage, state.MoveFollow)
		m.Serving = cmp.Or(m.Serving, spec.SideOrigin)
		cluster := spec.NewCluster("demo")
		cluster.Nodes = []spec.Node{spec.NewNode("a", 1)}
		rec := &state.Record{Spec: cluster, Primary: "a", Moves: []state.Move{m}}
		obs := state.Observed{Nodes: map[string]state.NodeView{"a": {Reachable: true, Report: state.Report{Moves: []report{c.report}}}}}

		var got []state.ConditionCode
		for _, found := range health.Of(rec, obs, planner.Plan{}, true) {
			if found.Subject == "orders" {
				got = append(got, found.Code)
			}
		}
		want := []state.ConditionCode{"move_in_progress"}
		if c.want != "" {
			want = slices.Insert(want, 0, c.want)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
}
