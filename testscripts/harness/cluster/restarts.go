package cluster

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

// PlannedRestarts returns the nodes that a plan restarts, in order.
func PlannedRestarts(p planner.Plan) []string {
	nodes := []string{}
	for _, s := range p.Steps {
		if s.Kind == state.StepRestart {
			nodes = append(nodes, s.Node)
		}
	}
	return nodes
}

// Restarted returns the nodes whose start times differ. The node that was restarted last comes last. The others are
// sorted by name, because their order varies: a standby that has just lost its connection is restarted after the next
// standby.
func Restarted(before, after map[string]time.Time) []string {
	nodes := []string{}
	for node, at := range after {
		if at.After(before[node]) {
			nodes = append(nodes, node)
		}
	}
	slices.SortFunc(nodes, func(a, b string) int { return after[a].Compare(after[b]) })
	slices.Sort(nodes[:max(0, len(nodes)-1)])
	return nodes
}

// ApplyAndCheckRestarts applies a spec to the nodes a, b and c, of which a must be the primary. It checks that exactly
// the planned servers restart, in the planned order, and that the cluster is healthy afterwards.
func (c *Cluster) ApplyAndCheckRestarts(spec string, wantRestarts ...string) {
	c.t.Helper()
	before := c.StartedAt(ABC...)
	plan := c.Plan(spec)
	if diff := cmp.Diff(append([]string{}, wantRestarts...), PlannedRestarts(plan)); diff != "" {
		c.t.Errorf("planned restarts (-want +got):\n%s", diff)
	}
	if want := slices.Contains(wantRestarts, "a"); plan.Summary.WritesInterrupted != want {
		c.t.Errorf("the plan reports that writes are interrupted: %v, want %v", plan.Summary.WritesInterrupted, want)
	}
	c.Apply(spec)
	if diff := cmp.Diff(append([]string{}, wantRestarts...), Restarted(before, c.StartedAt(ABC...))); diff != "" {
		c.t.Errorf("servers that restarted, in order (-want +got):\n%s\n%s", diff, c.Dump())
	}
	c.CheckHealthy()
}

// ServerStarts counts how often the servers of the nodes a, b and c have been started, by node name.
func (c *Cluster) ServerStarts() map[string]int {
	c.t.Helper()
	starts := map[string]int{}
	for _, node := range ABC {
		text, err := os.ReadFile(filepath.Join(c.StateDir(node), "postgresql.log"))
		if err != nil {
			c.t.Fatal(err)
		}
		starts[node] = strings.Count(string(text), "starting PostgreSQL")
	}
	return starts
}
