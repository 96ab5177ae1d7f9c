package interfaces

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// A virtual address needs network namespaces; see TestFaultsSlowClientsOfTheEndpoint.
func TestSlowClientsGetTheResultsOfAPlainServer(t *testing.T) {
	cluster.NeedPrograms(t, "pgbouncer")
	t.Parallel()
	s := cluster.WithPoolers
	s.Nodes = []string{"a", "b"}
	s.Parameters = "max_standby_streaming_delay = -1" // any standby cancels long readers after a vacuum
	c := cluster.NewHealthy(t, s)
	c.InitForeign("plain")
	c.Append("plain", "pg_hba.conf", "host all all 127.0.0.0/8 trust\n")
	c.StartUnmanaged("plain")
	defer c.PgCtl("plain", "stop", "-w", "-m", "immediate")
	c.SQLUnmanaged("plain", "postgres", strings.Join(workload.SlowClientSchema("plain"), ";"))
	c.ExecIn(c.Primary(), "postgres", workload.SlowClientSchema("direct", "pooler")...)

	printed := func(flags ...string) string {
		args := append([]string{"connect", "dsn", "--token-file", c.TokenFile("a"), "--user", "app"}, flags...)
		// All clients log in at once, which can take a busy machine longer than the printed limit.
		return strings.TrimSpace(c.CtlOK(args...)) + "&connect_timeout=0"
	}
	routes := []workload.Route{
		{Name: "plain", DSN: "postgresql://app@" + c.Host("plain") + ":5432/postgres"},
		{Name: "direct", DSN: printed()},
		{Name: "standby", DSN: printed("--read-only"), ReadOnly: true},
		{Name: "pooler", DSN: printed("--pooled"), Pooled: true},
		{Name: "read_port", DSN: printed("--pooled", "--read-only"), Pooled: true, ReadOnly: true},
	}
	workload.CompareSlowClients(t, c, (*exec.Cmd).Start, routes)
}
