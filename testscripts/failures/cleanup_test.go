package failures

import (
	"testing"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// The cleanup of the cluster fails the test if it cannot stop the second ramd.
func TestARamdThatHasJustStartedIsKilledOrStopped(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.ThreeNodes.String()) // the node only waits for the others
	c.Start("a")
	c.KillTree("a")
	c.Start("a")
}
