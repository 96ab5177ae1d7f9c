package faults

import (
	"errors"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
)

// TestFaultsFailoverWhileANewNodeClones kills the primary while a new node is cloning from it. After the
// failover, the node is cloned from the new primary.
func TestFaultsFailoverWhileANewNodeClones(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	withNewNode := threeNodes.With("d")
	for _, f := range []struct {
		rule   string
		inject func(c *Cluster, primary string)
	}{
		{"everything on its host killed", (*Cluster).KillHost},
		{"its host cut off", func(c *Cluster, primary string) { c.Net.Cut(primary) }},
	} {
		t.Run(f.rule, func(t *testing.T) {
			c := parallel(t, withNewNode, Relaxed)
			c.removed = []string{"d"}
			c.UseSpec(threeNodes)
			c.Start(threeNodes.Nodes...)
			c.Apply("")
			primary := c.awaitStablePrimary()
			c.execOn(primary, "CREATE TABLE noise AS SELECT (SELECT string_agg(sha512((i || '-' || j)::bytea), '') "+
				"FROM generate_series(1, 16) AS j) FROM generate_series(1, 50000) AS i")
			watch := c.Watch(Pace{})
			c.AwaitAcknowledged(watch.Writer, 20)
			c.Net.Latency("d", 50*time.Millisecond) // slows down the clone
			c.UseSpec(withNewNode)
			c.Start("d")
			c.applyDetached(withNewNode)
			c.Await("node d is being cloned", func(s status.Status) error {
				for _, n := range s.Nodes {
					if n.Name == "d" && n.State == status.NodeCloning && n.Activity != nil && n.Activity.Done > 0 {
						return nil
					}
				}
				return errors.New("the clone has made no progress")
			})
			f.inject(c, primary)
			c.AwaitNewPrimary(primary)
			c.AwaitAcknowledged(watch.Writer, 20)
			c.removed = nil
			c.Net.Repair("d")
			c.AwaitCloned("d")
			c.Repair()
			watch.Check()
		})
	}
}

// AwaitCloned waits until a node streams, even if other nodes are down.
func (c *Cluster) AwaitCloned(node string) {
	c.T().Helper()
	c.Await("node "+node+" has been cloned, and streams", func(s status.Status) error {
		for _, n := range s.Nodes {
			if n.Name == node && n.Role == state.RoleStandby && n.Healthy {
				return nil
			}
		}
		return errors.New("the node is not a healthy standby")
	})
}
