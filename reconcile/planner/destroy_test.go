package planner_test

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestIrreversibleChangesNeedApprovalOrWarn(t *testing.T) {
	backup := func(repository string, keep int) []spec.Backup {
		return []spec.Backup{{Name: "nightly", Repository: repository, Timezone: "UTC", Keep: spec.Keep{Last: keep}}}
	}
	for name, c := range map[string]struct {
		edit            func(next *spec.Cluster)
		destroys, warns string
	}{
		"a physical slot is removed": {edit: func(c *spec.Cluster) { c.Slots = c.Slots[1:] }, destroys: "slot barman"},
		"a logical slot is removed":  {edit: func(c *spec.Cluster) { c.Slots = c.Slots[:1] }, destroys: "slot changes"},
		"a slot is added":            {edit: func(c *spec.Cluster) { c.Slots = append(c.Slots, spec.Slot{Name: "x"}) }},
		"a slot and its protection are removed together": {
			edit: func(c *spec.Cluster) { c.Slots, c.Protect = nil, []string{} }, destroys: "slot barman",
		},
		"undeclared slots are dropped": {
			edit: func(c *spec.Cluster) { c.Replication.DropUndeclaredSlots = true }, destroys: "no slot block declares",
		},
		"a node is removed":      {edit: func(c *spec.Cluster) { c.Nodes = c.Nodes[:3] }, destroys: "the data on node d"},
		"fewer backups are kept": {edit: func(c *spec.Cluster) { c.Backups = backup("main", 1) }, destroys: "keep: two"},
		"retention applies to another repository": {
			edit: func(c *spec.Cluster) { c.Backups = backup("other", 2) }, destroys: "keep: one",
		},
		"a repository gets another URL": {
			edit: func(c *spec.Cluster) { c.Repositories[0].URL = "file:///old" }, destroys: "the new location",
		},
		"a repository without retention gets another URL": {edit: func(c *spec.Cluster) { c.Repositories[1].URL = "file:///old" }},
		"retention applies to a new repository": {
			edit: func(c *spec.Cluster) {
				c.Repositories, c.Backups = append(c.Repositories, spec.Repository{Name: "new", URL: "file:///new"}), backup("new", 2)
			},
			destroys: "the new location",
		},
		"archiving ends": {edit: func(c *spec.Cluster) { c.Archive = nil }, warns: "gets no more WAL"},
	} {
		t.Run(name, func(t *testing.T) {
			newSpec := func() *spec.Cluster {
				c := reconciletest.MustSpec(t, "a b c d")
				c.Slots, c.Backups, c.Archive = []spec.Slot{barman, changes}, backup("main", 2), &spec.Archive{Repository: "main"}
				c.Repositories = []spec.Repository{{Name: "main", URL: "file:///main"}, {Name: "other", URL: "file:///other"}}
				return c
			}
			w := reconciletest.ConvergedWorld(t, "a b c d")
			rec, obs, next := *w.Record, w.Observed(), newSpec()
			obs.Now = reconciletest.ParseTime(t, "2026-11-22 12:00:00")
			var catalog state.Catalog
			for i, id := range []string{"one", "two", "three"} {
				catalog.Backups = append(catalog.Backups, state.CatalogBackup{ID: id, Name: "nightly", Started: obs.Now.AddDate(0, 0, i-3)})
			}
			rec.Spec, rec.Catalogs = newSpec(), map[string]state.Catalog{"main": catalog, "other": catalog}
			c.edit(next)
			for _, failover := range []*state.Failover{nil, {Kind: state.KindFailover, OldPrimary: "a"}} {
				rec.Failover = failover
				plan := planner.Diff(next, &rec, obs)
				destroyed, warnings := strings.Join(plan.Destroyed(), "\n"), strings.Join(plan.Warnings, "\n")
				if plan.Summary.Destructive != (c.destroys != "") || !strings.Contains(destroyed, c.destroys) ||
					!strings.Contains(warnings, c.warns) || len(plan.Changes) == 0 {
					t.Errorf("during a failover: %t; destroys %q; %+v", failover != nil, destroyed, plan)
				}
			}
		})
	}
}
