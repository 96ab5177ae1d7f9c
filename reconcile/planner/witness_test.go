package planner_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/planner/preview"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/spec"
)

func TestWALWitnessRejections(t *testing.T) {
	newSpec := func() *spec.Cluster {
		c, err := sim.ParseSpec("a b w(wal)")
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	m, err := preview.NewModel(newSpec())
	if err == nil {
		err = m.Converge(newSpec())
	}
	if err != nil {
		t.Fatal(err)
	}
	for want, change := range map[string]func(*spec.Cluster){
		"cannot be released":            func(c *spec.Cluster) { c.ReleaseTo = spec.ReleaseToService },
		"cannot become a data node":     func(c *spec.Cluster) { c.Nodes[2].Witness, c.Nodes[2].WAL = false, false },
		"a data node always stores WAL": func(c *spec.Cluster) { c.Nodes[1].WAL = true },
		"no commit waits for it":        func(c *spec.Cluster) { c.Replication.Mode = spec.ModeAsync },
		"no standby could use its WAL":  func(c *spec.Cluster) { c.Nodes[1].Priority = 0 },
		"with several sites":            func(c *spec.Cluster) { c.Nodes[0].Site, c.Nodes[1].Site = "x", "y" },
		"there is 1 standby":            func(c *spec.Cluster) { c.Replication.SyncStandbys = 2 },
		"is too small":                  func(c *spec.Cluster) { c.Nodes[2].WALLimit = 1 },
		"commits with remote_apply": func(c *spec.Cluster) {
			c.Postgres.Parameters = map[string]string{"synchronous_commit": "remote_apply"}
		},
	} {
		c := newSpec()
		change(c)
		if got := fmt.Sprint(c.Validate(), planner.Rejections(m.Record, c)); !strings.Contains(got, want) {
			t.Errorf("no rejection contains %q: %s", want, got)
		}
	}
}
