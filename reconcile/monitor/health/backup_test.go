package health_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/operation/restore"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestStatusReportsAnUnusableBackup(t *testing.T) {
	const advice = ": if the key was changed, add the old key after the new one in the key file, or take a new backup with ramctrl backup create"
	for _, rule := range []struct {
		name  string
		nodes map[string]string // the problem that each node reports
		want  []string
	}{
		{"all nodes can restore it", nil, nil},
		{"nodes with the same reason are grouped", map[string]string{"b": "no key decrypts it", "a": "no key decrypts it"}, []string{"the newest backup in repository main cannot be restored on a, b: no key decrypts it" + advice}},
		{"nodes with different reasons are listed separately", map[string]string{"a": "no key decrypts it", "b": "key file /k: missing"}, []string{
			"the newest backup in repository main cannot be restored on a: no key decrypts it" + advice,
			"the newest backup in repository main cannot be restored on b: key file /k: missing" + advice,
		}},
		{"an unauthenticated backup is only a warning", map[string]string{"a": "not authenticated"}, nil},
		{"a lost node's report is ignored", map[string]string{"c": "no key decrypts it"}, nil},
	} {
		t.Run(rule.name, func(t *testing.T) {
			w := reconciletest.ConvergedWorld(t, "a b c")
			rec, obs := *w.Record, reconciletest.Observe(t, w, "c silent 1m")
			next := *rec.Spec
			next.Repositories = []spec.Repository{spec.NewRepository("main")}
			rec.Spec = &next
			for name, problem := range rule.nodes {
				v := obs.Nodes[name]
				v.Report.UnusableBackups = map[string]state.UnusableBackup{"main": {Reason: problem, Unauthenticated: problem == "not authenticated"}}
				obs.Nodes[name] = v
			}
			got := status.Of(&rec, obs, planner.Plan{}, status.RaftStatus{HasQuorum: true})
			if diff := cmp.Diff(rule.want, got.Conditions.Select(health.BackupUnusable).Errors().Texts()); diff != "" {
				t.Error(diff)
			}
			for _, problem := range rule.nodes {
				if reported := strings.Contains(strings.Join(got.Conditions.Texts(), "\n"), problem); reported != (rule.name != "a lost node's report is ignored") {
					t.Errorf("%q is reported: %t", problem, reported)
				}
			}
		})
	}
}

func TestStatusWarnsWhileARestorePostponesRetention(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	rec, next, obs := *w.Record, *w.Record.Spec, w.Observed()
	rec.Spec, rec.Catalogs = &next, map[string]state.Catalog{"main": {Backups: []state.CatalogBackup{
		{ID: "old", Name: "nightly", Started: obs.Now.AddDate(0, 0, -2)},
		{ID: "new", Name: "nightly", Started: obs.Now.AddDate(0, 0, -1)},
	}}}
	start, err := restore.Start(&rec, obs, restore.Request{})
	if err != nil {
		t.Fatal(err)
	}
	backUp := state.BeginJob{Job: state.Job{Kind: state.JobBackup, Repository: "main", Node: "a"}}
	for _, rule := range []struct {
		name   string
		holder state.Command
		keep   int
		warns  bool
	}{
		{"a restore", state.Command{Operate: &start}, 1, true},
		{"nothing has expired", state.Command{Operate: &start}, 2, false},
		{"a job", state.Command{BeginJob: &backUp}, 1, false},
	} {
		next.Backups = []spec.Backup{{Name: "nightly", Repository: "main", Timezone: "UTC", Keep: spec.Keep{Last: rule.keep}}}
		got := status.Of(reconciletest.Apply(t, &rec, rule.holder), obs, planner.Plan{}, status.RaftStatus{HasQuorum: true})
		if strings.Contains(strings.Join(got.Warnings, "\n"), "retention of backup nightly is postponed") != rule.warns {
			t.Errorf("%s: %q", rule.name, got.Warnings)
		}
	}
}
