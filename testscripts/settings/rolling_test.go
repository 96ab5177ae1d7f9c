package settings

import (
	"slices"
	"testing"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// Each of these settings lets a server start and stream, and makes it reject new connections.
func TestARolloutStopsAtTheFirstServerThatItBreaks(t *testing.T) {
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes)
	primary := c.Primary()
	standbys := cluster.Except(cluster.ABC, primary)

	rejectsClients := cluster.ThreeNodes
	rejectsClients.Parameters = "max_connections = 120\nsuperuser_reserved_connections = 119\n"
	// No client offers this curve. The primary keeps its own, so that the standbys can connect to it.
	rejectsPeers := cluster.ThreeNodes
	rejectsPeers.Parameters = "max_connections = 130\n"
	const curve = "    parameters = { ssl_ecdh_curve = \"secp256k1\" }\n"
	rejectsPeers.Node = map[string]string{standbys[0]: curve, standbys[1]: curve}

	for _, broken := range []struct {
		name   string
		spec   cluster.Spec
		reason string
	}{
		{"clients", rejectsClients, "no connection is left for applications"},
		{"peers", rejectsPeers, "cannot connect to it"},
	} {
		c.Part("the restarted server rejects its "+broken.name, func(t *testing.T) {
			before := c.ServerStarts()
			c.Apply(broken.spec.String(), "--detach")
			restarted := func() []string {
				now := c.ServerStarts()
				return slices.DeleteFunc(slices.Clone(cluster.ABC), func(node string) bool { return now[node] == before[node] })
			}
			c.Until("the rollout is blocked, or has continued", func() bool {
				s, _ := c.Status()
				return cluster.Blocked("node "+standbys[0], broken.reason)(s) == nil || len(restarted()) > 1
			})
			if got := restarted(); !slices.Equal(got, standbys[:1]) {
				t.Fatalf("the nodes %q were restarted, want only %s", got, standbys[0])
			}
			c.Write()
		})
	}
	c.Part("a correction is rolled out", func(*testing.T) {
		c.Apply(cluster.ThreeNodes.WithParameters("max_connections = 130"))
		c.CheckHealthy()
	})
}
