package maintenance

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// withNewestPgBouncer is like cluster.NewHealthy, but the nodes run the newest PgBouncer if that is available. It does not
// change the test's own PATH, because a test that is not parallel delays all parallel ones of its package.
func withNewestPgBouncer(t *testing.T, s cluster.Spec) *cluster.Cluster {
	cluster.NeedPrograms(t, "pgbouncer")
	newest := testenv.Provide(t, "pgbouncer")
	c := cluster.New(t, s.String())
	if newest != "" {
		c.Setenv("PATH", filepath.Dir(newest)+":"+os.Getenv("PATH"))
	}
	c.Start(s.Nodes...)
	c.Apply("")
	c.CheckHealthy()
	return c
}

// The newest PgBouncer keeps the most parameters, and PostgreSQL 18 announces search_path.
func TestPooledClientsHaveTheSettingsWhenApplyIsDone(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	s := cluster.WithPoolers.OnMajor(t, 18)
	c := withNewestPgBouncer(t, s)
	workload.CreateShop(t, c)
	with := func(parameters string) string {
		changed := s
		changed.Cluster += fmt.Sprintf("role \"app\" {\nlogin = true\nparameters = { %s }\n}\n", parameters)
		return changed.String()
	}
	valueAt := func(t *testing.T, node string, port int, name string) (value string) {
		t.Helper()
		conn := workload.ConnectToPort(t, c, node, port)
		defer conn.Close(t.Context())
		if err := conn.QueryRow(t.Context(), "SHOW "+name).Scan(&value); err != nil {
			t.Fatal(err)
		}
		return value
	}
	checkNewClients := func(t *testing.T, name, want string) {
		t.Helper()
		for _, node := range cluster.ABC {
			for _, port := range []int{6432, 6433} {
				if got := valueAt(t, node, port, name); got != want {
					t.Errorf("a new client of %s:%d has %s = %q, want %q", node, port, name, got, want)
				}
			}
		}
	}
	checkNewClients(t, "search_path", `"$user", public`)

	c.Part("a change reaches every pooler, and no client sees an error", func(t *testing.T) {
		writers := startPooledClients(t, c, 2, cluster.ABC...)
		r := c.TryApply(with(`search_path = "next, public"`))
		if r.Code != 0 {
			t.Fatal(r)
		}
		checkNewClients(t, "search_path", "next, public")
		cluster.CheckContains(t, r.String(), "connected clients of the poolers may keep their search_path until they reconnect")
		c.CtlOK("reload")
		writers.close(t, c)
	})
	c.Part("a freeze and its revert take effect, also across a switchover", func(t *testing.T) {
		c.Apply(with(`default_transaction_read_only = "on"`))
		checkNewClients(t, "default_transaction_read_only", "on")
		c.CtlOK("switchover", "--auto-approve")
		c.AwaitConverged()
		checkNewClients(t, "default_transaction_read_only", "on")
		c.Apply(with(""))
		checkNewClients(t, "default_transaction_read_only", "off")
	})
	c.Part("a run is not done while a pooler is not refreshed", func(t *testing.T) {
		supervisor := c.FindProcess("b", "ramd pooler write").PID
		if err := syscall.Kill(supervisor, syscall.SIGSTOP); err != nil {
			t.Fatal(err)
		}
		defer func() { _ = syscall.Kill(supervisor, syscall.SIGCONT) }()
		if r := c.TryApply(with(`work_mem = "7MB"`), "--detach"); r.Code != 0 {
			t.Fatal(r)
		}
		c.Await("the run names the pooler", cluster.Blocked("node b: clients of its pooler may still get earlier settings"))
		if err := syscall.Kill(supervisor, syscall.SIGCONT); err != nil {
			t.Fatal(err)
		}
		c.AwaitConverged()
		checkNewClients(t, "work_mem", "7MB")
		c.CheckHealthy()
	})
}
