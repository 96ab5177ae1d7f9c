package faults

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// TestSlowClientsGetTheResultsOfAPlainServer compares the nodes' own addresses with a plain server.
func TestFaultsSlowClientsOfTheEndpoint(t *testing.T) {
	c := formedWithEndpoint(t, withEndpoint(VirtualAddress, ""))
	c.ExecIn(c.Primary(), "postgres", workload.SlowClientSchema("direct", "endpoint")...)
	printed := func(flags ...string) string {
		args := append([]string{"connect", "dsn", "--token-file", c.TokenFile("a"), "--user", "app"}, flags...)
		// All clients log in at once, which can take a busy machine longer than the printed limit.
		return strings.TrimSpace(c.CtlOK(args...)) + "&connect_timeout=0"
	}
	routes := []workload.Route{{Name: "direct", DSN: printed("--nodes")}, {Name: "endpoint", DSN: printed()}}
	cluster.CheckContains(t, routes[1].DSN, VirtualAddress)
	start := func(cmd *exec.Cmd) error { return c.Client.space.do(cmd.Start) }
	workload.CompareSlowClients(t, c.Cluster, start, routes)
}
