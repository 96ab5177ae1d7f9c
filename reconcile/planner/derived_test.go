package planner_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

func TestChangesShowDerivedParameters(t *testing.T) {
	for _, rule := range []struct{ name, before, after, want string }{
		{"nothing", "a b(cpus=2); memory=8GB", "a b(cpus=2); memory=8GB", ""},
		{"more memory", "a b; memory=8GB", "a b; memory=16GB", `
~~ postgres parameters.effective_cache_size: 6GB -> 12GB (derived) # reload
~~ postgres parameters.maintenance_work_mem: 512MB -> 1GB (derived) # reload
~~ postgres parameters.max_wal_size: 2GB -> 4GB (derived) # reload
~~ postgres parameters.shared_buffers: 2GB -> 4GB (derived) # restart
~~ postgres parameters.work_mem: 9MB -> 18MB (derived) # reload
~~ postgres resources.memory: 8GB -> 16GB`},
		{"a parameter replaces a derived value", "a b; memory=8GB", "a b; memory=8GB; work_mem=32MB", `
~~ postgres parameters.work_mem: 9MB -> 32MB # reload`},
		{"an equal derived value replaces a parameter", "a b; memory=8GB; shared_buffers=2GB", "a b; memory=8GB", `
~~ postgres parameters.shared_buffers: 2GB -> 2GB (derived)`},
		{"a node returns to the derived value", "a b(work_mem=1MB); memory=8GB", "a b; memory=8GB", `
~~ node b parameters.work_mem: 1MB -> 9MB (derived) # reload`},
		{"connections change a node whose block does not", "a b(memory=32GB)", "a b(memory=32GB); max_connections=504", `
~+ postgres parameters.max_connections:  -> 504 # restart
~~ node b parameters.work_mem: 37MB -> 8MB (derived) # reload`},
		{"a larger node changes the workers of all", "a b; cpus=8", "a b(cpus=16); cpus=8", `
~~ postgres parameters.max_worker_processes: 16 -> 24 (derived) # restart
~~ node b parameters.max_parallel_workers: 8 -> 16 (derived) # reload
~+ node b resources.cpus:  -> 16`},
		{"the block is removed", "a b w(witness); cpus=2", "a b w(witness)", `
~- postgres parameters.max_parallel_maintenance_workers: 1 ->  (derived) # reload
~- postgres parameters.max_parallel_workers: 2 ->  (derived) # reload
~- postgres parameters.max_parallel_workers_per_gather: 1 ->  (derived) # reload
~- postgres parameters.max_worker_processes: 16 ->  (derived) # restart
~- postgres resources.cpus: 2 ->`},
	} {
		t.Run(rule.name, func(t *testing.T) {
			w := reconciletest.ConvergedWorld(t, rule.before)
			plan := planner.Diff(reconciletest.MustSpec(t, rule.after), w.Record, w.Observed())
			if diff := cmp.Diff(strings.TrimSpace(rule.want), changeLines(plan.Changes)); diff != "" {
				t.Error(diff)
			}
			if forces := strings.Contains(rule.want, "# restart"); forces != (plan.Summary.Restarts > 0) {
				t.Errorf("the plan has %d restarts", plan.Summary.Restarts)
			}
		})
	}
}

func TestNodeDoesNotShowTheSensitiveValueThatItInherited(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b(memory=8GB); work_mem=77MB")
	before := *w.Record.Spec
	before.Sensitive = []string{"postgres.parameters.work_mem"}
	rec := *w.Record
	rec.Spec = &before
	lines := changeLines(planner.Diff(reconciletest.MustSpec(t, "a b(memory=8GB)"), &rec, w.Observed()).Changes)
	if strings.Contains(lines, "77MB") || !strings.Contains(lines, "node b parameters.work_mem") {
		t.Error(lines)
	}
}

// The simulated standbys stop replaying if their max_worker_processes is lower than the primary's.
func TestNodesOfDifferentSizesHaveTheSameWorkerProcesses(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	for _, stage := range []struct{ spec, want string }{
		{"a(cpus=16) b c; cpus=2", "24"},
		{"a(cpus=16) b c d(cpus=64); cpus=2", "72"},
		{"a b c; cpus=2", "16"},
		{"a b c", "8"},
	} {
		if err := w.Accept(reconciletest.MustSpec(t, stage.spec)); err != nil {
			t.Fatal(err)
		}
		if err := w.Converge(400); err != nil {
			t.Fatalf("%s: %v", stage.spec, err)
		}
		for _, n := range w.Record.Spec.Nodes {
			if got := w.Observed().Nodes[n.Name].Report.Server.Settings["max_worker_processes"]; got != stage.want {
				t.Errorf("%s: node %s runs with %s, want %s", stage.spec, n.Name, got, stage.want)
			}
		}
	}
}

func TestPlanWarnsOfSettingsThatDoNotSuitTheHost(t *testing.T) {
	const memory = 15*pg.GB + 600*pg.MB // as the kernel of a host with 16 GB reports it
	for name, tt := range map[string]struct {
		before, after string // before is empty for the first spec
		loopback      bool
		walDisk       pg.Bytes
		want          string // part of the only warning
	}{
		"the nominal size":         {before: "a", after: "a; memory=16GB; cpus=4"},
		"deliberately little":      {before: "a", after: "a; memory=512MB; cpus=1"},
		"defaults in a first spec": {after: "a", want: "node a: PostgreSQL's defaults, such as shared_buffers = 128MB"},
		"defaults on a new node":   {before: "a", after: "a b", want: "node b: PostgreSQL's defaults"},
		"unchanged defaults":       {before: "a", after: "a; work_mem=8MB"},
		"a developer's machine":    {after: "a; shared_buffers=16MB", loopback: true},
		"a number without a unit": {
			before: "a b", after: "a b; shared_buffers=16", want: "nodes a, b: shared_buffers = 128kB is far too small",
		},
		"too many buffers": {before: "a", after: "a; shared_buffers=12GB", want: "12GB is more than half of the 16 GB"},
		"too much work_mem": {
			before: "a", after: "a; work_mem=64MB; max_connections=500", want: "64MB for each of 500 connections",
		},
		"a host that has shrunk": {
			before: "a; memory=32GB", after: "a; memory=32GB", want: "memory = 32GB, but the host provides 16 GB",
		},
		"too many processors": {before: "a", after: "a; cpus=16", want: "cpus = 16, but the host has 4"},
		"a small disk": {
			before: "a", after: "a; memory=16GB", walDisk: 6 * pg.GB, want: "max_wal_size = 4GB is more than half of the 6.0 GB",
		},
		"a small disk and a lower value": {before: "a", after: "a; memory=16GB; max_wal_size=1GB", walDisk: 6 * pg.GB},
	} {
		t.Run(name, func(t *testing.T) {
			rec := &state.Record{}
			obs := state.Observed{Nodes: map[string]state.NodeView{}}
			if tt.before != "" {
				w := reconciletest.ConvergedWorld(t, tt.before)
				rec = w.Record
				obs = w.Observed()
			}
			desired := reconciletest.MustSpec(t, tt.after)
			if tt.loopback {
				desired.Nodes[0].Host = "127.0.0.11"
			}
			if tt.walDisk > 0 {
				view := obs.Nodes["a"]
				view.Report.FileSystems = []state.FileSystem{
					{Contents: []state.DiskUse{state.UseData}, Size: pg.TB, Free: pg.TB},
					{Contents: []state.DiskUse{state.UseWAL}, Size: tt.walDisk, Free: tt.walDisk},
				}
				obs.Nodes["a"] = view
			}
			unchecked := planner.Diff(desired, rec, obs).Warnings
			host := state.HostCheck{Memory: memory, CPUs: 4}
			obs.HostChecks = map[string]state.HostCheck{"a": host, "b": host}
			warnings := planner.Diff(desired, rec, obs).Warnings

			wantCount := len(unchecked)
			if tt.want != "" {
				wantCount++
			}
			if len(warnings) != wantCount || !strings.Contains(strings.Join(warnings, "\n"), tt.want) {
				t.Errorf("got %q, want %q in addition to %q", warnings, tt.want, unchecked)
			}
		})
	}
}
