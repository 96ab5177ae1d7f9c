package failures

import (
	"net/http"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// rejectedLogins breaks the primary for new sessions only. ramd's open session keeps working.
func rejectedLogins(t *testing.T, c *cluster.Cluster) {
	old, seq := c.Primary(), c.LastEvent()
	if c.Query(old, "SELECT (current_setting('server_version_num')::int < 150000)::text")[0] == "true" {
		t.Skip("a new session needs dynamic shared memory only from PostgreSQL 15 on")
	}
	c.RemoveSharedMemory(old)
	c.Until("/primary fails", func() bool {
		resp, err := http.Get("http://" + c.Addr(old) + "/primary")
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		return resp.StatusCode == http.StatusServiceUnavailable
	})
	c.AwaitEvent(seq, "new clients cannot use PostgreSQL on node "+old)
	c.AwaitNewPrimary(old)
	c.CheckHealthy()
}

// One session fills the lock table, so that the server responds to each login with an error.
func TestFullLockTableIsReportedWithTheErrorOfTheServer(t *testing.T) {
	testenv.Nightly(t) // a link that works is checked only once a minute
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes.WithFailover())
	primary := c.Primary()
	session := c.Connect(primary)
	const fill = "SELECT count(pg_advisory_lock(n)) FROM generate_series(1, 1000000) n"
	if _, err := session.Exec(t.Context(), fill); err == nil || !strings.Contains(err.Error(), "out of shared memory") {
		t.Fatalf("%s: got %v, want the error out of shared memory", fill, err)
	}
	c.AwaitHealthFailure("PostgreSQL port")
	for _, command := range []string{"health", "status"} {
		out := c.Ctl(command).String()
		cluster.CheckContains(t, out, "out of shared memory", "max_locks_per_transaction")
		if strings.Contains(out, "firewall") {
			t.Errorf("ramctrl %s blames a firewall:\n%s", command, out)
		}
	}
	if err := session.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	c.CheckHealthy()
	if got := c.Primary(); got != primary {
		t.Errorf("node %s is the primary, want node %s", got, primary)
	}
}
