package interfaces

import (
	"testing"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

func TestTheGraphsOfThePageSurviveAChangeOfTheLeader(t *testing.T) {
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes)
	await := func(count int) (first status.Sample) {
		c.Until("the leader has samples", func() bool {
			var overview struct{ Samples []status.Sample }
			if err := c.Get(c.Leader(), "/overview", &overview); err != nil || len(overview.Samples) < count {
				return false
			}
			first = overview.Samples[0]
			return true
		})
		return first
	}
	before := await(4) // the other nodes have had three occasions to copy the first
	c.ReplaceLeader(c.Leader())
	// A node that led while the cluster formed has earlier samples of its own.
	if after := await(1); after.At.After(before.At) {
		t.Errorf("the graphs began at %s, and now begin at %s", before.At, after.At)
	}
	c.AwaitConverged()
}
