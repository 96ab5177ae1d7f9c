package interfaces

import (
	"cmp"
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// Each part compares ram's output with the actual state of the servers.
func TestOutputMatchesTheServers(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	base := cluster.Spec{Nodes: cluster.ABC}
	c := cluster.NewHealthy(t, base.WithFailover())

	c.Part("a node that waited to join logs that it has joined", func(t *testing.T) {
		for _, node := range cluster.ABC {
			log := c.Log(node)
			if strings.Contains(log, "not a member of the cluster yet") &&
				!strings.Contains(log, "is a member of the cluster now") {
				t.Errorf("node %s never logs that it has joined:\n%s", node, log)
			}
			if strings.Contains(log, "does not confirm the join request") {
				t.Errorf("node %s reports a problem with a correct address:\n%s", node, log)
			}
		}
	})
	c.Part("a release that could not complete is rejected", func(t *testing.T) {
		c.AwaitConverged()
		r := c.Ctl("release", "--auto-approve")
		if r.Code != 1 || !strings.Contains(r.Stdout, "on node a and on node b would need the same Unix socket") {
			t.Fatalf("release: %s", r)
		}
	})
	c.Part("every timestamp format that PostgreSQL prints is parsed", pastedTimes(c))
	c.Part("positions and lag in one status are consistent", func(t *testing.T) {
		c.Exec("a", "CREATE TABLE bulk AS SELECT g, repeat('x', 200) AS t FROM generate_series(1, 200000) g")
		for range 20 {
			checkLag(t, c)
			c.Exec("a", "UPDATE bulk SET g = g + 1 WHERE g % 50 = 0")
		}
	})
	c.Part("a plan shows the true size of a clone", func(t *testing.T) {
		size, err := strconv.ParseInt(c.Query("a", "SELECT sum(pg_database_size(oid))::text FROM pg_database")[0], 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		var planned pg.Bytes
		c.Until("the plan has the size of the databases", func() bool {
			planned = c.Plan(base.With("d").String()).Summary.Bytes
			return planned > pg.Bytes(size)*9/10 && planned < pg.Bytes(size)*11/10
		})
	})
	c.Part("a failed node is not shown as rewound or streaming", func(t *testing.T) {
		seq := c.LastEvent()
		c.KillTree("a")
		c.AwaitEvent(seq, "a", "does not respond")
		for _, e := range c.Since(seq) {
			claims := strings.HasPrefix(e.Message, "done: ") || strings.Contains(e.Message, "rewind") ||
				strings.Contains(e.Message, "connect standby")
			if e.Node == "a" && e.Kind == state.EventStep && claims {
				t.Errorf("while the host of a is down: %s (%s)", e.Message, e.Reason)
			}
		}
		c.Start("a")
		c.AwaitConverged()
		c.AwaitEvent(seq, "a", "done: rewind node a")
	})
	c.Part("an old report does not show that a standby runs", func(t *testing.T) {
		c.KillTree("c")
		c.Await("status reports the loss of c", func(s status.Status) error {
			if s.Converged && s.Nodes[2].LastSeen > 3000 {
				t.Errorf("converged, although c has not reported for %d ms", s.Nodes[2].LastSeen)
			}
			if s.Converged {
				return errors.New("converged")
			}
			return nil
		})
	})
	c.Part("a cluster whose servers are stopped has not converged", func(t *testing.T) {
		c.KillTree("a", "b")
		c.Start(cluster.ABC...)
		c.Await("the cluster converges", func(s status.Status) error {
			stopped := slices.DeleteFunc(slices.Clone(cluster.ABC), func(node string) bool {
				return c.Postmaster(node) != 0
			})
			if s.Converged && len(stopped) > 0 {
				t.Errorf("converged, although PostgreSQL on %s is not running", strings.Join(stopped, ", "))
			}
			return cluster.Converged(s)
		})
	})
}

// checkLag checks that the lag of each standby is the distance between the positions in the status.
func checkLag(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	s := c.Await("every server runs", func(s status.Status) error { // a server that misses a probe has no position
		return cmp.Or(cluster.NodeInState("a", status.NodeRunning)(s), cluster.NodeInState("b", status.NodeRunning)(s),
			cluster.NodeInState("c", status.NodeRunning)(s))
	})
	ends := map[string]pg.LSN{}
	for _, n := range s.Nodes {
		end, err := pg.ParseLSN(n.LSN)
		if err != nil {
			t.Fatal(err)
		}
		ends[n.Name] = end
	}
	for _, n := range s.Nodes {
		if want := ends[n.Name].Behind(ends[s.Primary]); n.LagBytes != int64(want) {
			t.Errorf("node %s is at %s and %s at %s, and its lag is %d", n.Name, n.LSN, s.Primary, ends[s.Primary],
				n.LagBytes)
		}
	}
}

// pastedTimes uses timestamps that PostgreSQL prints for one instant, in all its formats and in several time zones.
func pastedTimes(c *cluster.Cluster) func(t *testing.T) {
	return func(t *testing.T) {
		for _, zone := range []string{"UTC", "Europe/Berlin", "America/New_York", "Asia/Kathmandu", "America/Sao_Paulo"} {
			for _, style := range []string{"ISO", "SQL, MDY", "SQL, DMY", "Postgres, MDY", "Postgres, DMY", "German"} {
				printed := c.Query("a",
					"SELECT set_config('TimeZone', '"+zone+"', false) || set_config('DateStyle', '"+style+"', false) || '|' || "+
						"(to_timestamp(1784729100.123)::text) || '|' || to_char(to_timestamp(1784729100.123), 'YYYY-MM-DD HH24:MI:SS.MS TZ')")
				texts := strings.Split(printed[0], "|")[1:]
				for _, text := range texts {
					at, err := pg.ParseTimestamp(text, nil)
					if err != nil || at.UnixMilli() != 1784729100123 {
						t.Errorf("%s, %s: %q is read as %s, %v", zone, style, text, at, err)
					}
				}
			}
		}
	}
}
