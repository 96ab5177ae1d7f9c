package migration_test

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/feature/migration"
	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestConditionsOfAMigration(t *testing.T) {
	type report = state.MigrationReport
	at := time.Unix(1, 0)
	toCluster := spec.Origin{ServeFrom: spec.SideCluster}
	copying := state.Migration{Stage: state.MigrationCopy}
	differs := state.MigrationComparison{At: at, Differences: []string{"table t"}}
	// want is the code of the only condition besides migration_in_progress.
	for name, c := range map[string]struct {
		migration state.Migration
		report    report
		want      state.ConditionCode
	}{
		"healthy":              {state.Migration{Comparison: state.MigrationComparison{At: at}}, report{Lag: time.Minute, RetainedWAL: 10 * pg.GB}, ""},
		"an error":             {state.Migration{}, report{Problem: "timeout"}, "migration_failing"},
		"an outdated error":    {state.Migration{Serial: 1}, report{Problem: "timeout"}, ""},
		"lag":                  {state.Migration{}, report{Lag: 2 * time.Minute}, "migration_lags"},
		"a copy that hangs":    {copying, report{SinceProgress: time.Hour}, "migration_stalls"},
		"a copy in the queue":  {copying, report{SinceProgress: time.Hour, Activity: migration.AwaitsOtherCopy}, ""},
		"a slow copy":          {copying, report{SinceProgress: time.Minute}, ""},
		"retained WAL":         {state.Migration{}, report{RetainedWAL: 11 * pg.GB}, "migration_retains_wal"},
		"a changed schema":     {state.Migration{}, report{SchemaChanges: []string{"table t"}}, "migration_schema_changed"},
		"a difference":         {state.Migration{Comparison: differs}, report{}, "migration_differs"},
		"no comparison":        {state.Migration{Comparison: state.MigrationComparison{At: at, Problem: "timeout"}}, report{}, "migration_differs"},
		"given up":             {state.Migration{Stage: state.MigrationDetached, Reason: "no slot", Comparison: differs}, report{}, "migration_stopped"},
		"no way back wanted":   {state.Migration{Stage: state.MigrationDetached}, report{}, ""},
		"removed after that":   {state.Migration{Stage: state.MigrationRemove, Reason: "no slot"}, report{}, ""},
		"a requested cutover":  {state.Migration{Origin: toCluster, Requested: spec.SideCluster}, report{}, ""},
		"a failed cutover":     {state.Migration{Origin: toCluster}, report{}, "cutover_failed"},
		"a successful cutover": {state.Migration{Origin: toCluster, Serving: spec.SideCluster}, report{}, ""},
	} {
		m := c.migration
		m.Database = "orders"
		m.Stage = cmp.Or(m.Stage, state.MigrationFollow)
		m.Serving = cmp.Or(m.Serving, spec.SideOrigin)
		cluster := spec.NewCluster("demo")
		cluster.Nodes = []spec.Node{spec.NewNode("a", 1)}
		rec := &state.Record{Spec: cluster, Primary: "a", Migrations: []state.Migration{m}}
		obs := state.Observed{Nodes: map[string]state.NodeView{"a": {Reachable: true, Report: state.Report{Migrations: []report{c.report}}}}}

		var got []state.ConditionCode
		for _, found := range health.Of(rec, obs, planner.Plan{}, true) {
			if found.Subject == "orders" {
				got = append(got, found.Code)
			}
		}
		want := []state.ConditionCode{"migration_in_progress"}
		if c.want != "" {
			want = slices.Insert(want, 0, c.want)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
}
