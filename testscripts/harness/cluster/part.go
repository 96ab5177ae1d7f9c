package cluster

import "testing"

// T returns the test that the cluster reports failures to: the subtest while a Part runs.
func (c *Cluster) T() testing.TB { return c.t }

// Part runs part as a subtest on the shared cluster. A failure stops the whole test, because later parts depend on a
// healthy cluster.
func (c *Cluster) Part(name string, part func(t *testing.T)) {
	c.t.Helper()
	whole, ok := c.t.(*testing.T)
	if !ok {
		c.t.Fatal("Part cannot be used in a benchmark")
	}
	passed := whole.Run(name, func(t *testing.T) {
		c.t = t
		defer func() { c.t = whole }()
		part(t)
	})
	if !passed {
		c.t.FailNow()
	}
}
