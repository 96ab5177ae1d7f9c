package settings

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

func TestSettings(t *testing.T) {
	t.Parallel()
	base := cluster.Spec{Nodes: cluster.ABC}
	with := base.WithParameters
	c := cluster.NewHealthy(t, base.WithFailover())

	c.Part("a parameter that needs a restart is applied to the standbys before the primary", func(*testing.T) {
		c.ApplyAndCheckRestarts(with(`max_files_per_process = 900`), "b", "c", "a")
		c.CheckShown("max_files_per_process", cluster.Everywhere("900"))
	})
	c.Part("limits that standbys must match are lowered on the primary first", func(*testing.T) {
		c.ApplyAndCheckRestarts(with(`max_connections = 90`), "a", "b", "c")
		c.CheckShown("max_connections", cluster.Everywhere("90"))
	})
	c.Part("a standby keeps its limit until it has replayed the primary's change", func(t *testing.T) {
		checkLowered(t, c, with("max_connections = 85"), "90", "85")
	})
	c.Part("raising one limit and lowering another restarts each standby twice", func(t *testing.T) {
		logs := c.ServerStarts()
		c.Apply(with("max_connections = 115\nmax_worker_processes = 6"))
		c.CheckHealthy()
		c.CheckShown("max_connections", cluster.Everywhere("115"))
		c.CheckShown("max_worker_processes", cluster.Everywhere("6"))
		got := c.ServerStarts()
		for node := range got {
			got[node] -= logs[node]
		}
		if diff := cmp.Diff(map[string]int{"a": 1, "b": 2, "c": 2}, got); diff != "" {
			t.Errorf("starts of servers (-want +got):\n%s", diff)
		}
	})
	c.Part("a removed parameter that needs a restart reverts to the default", func(*testing.T) {
		c.Apply(with(""))
		c.CheckHealthy()
		c.CheckShown("max_connections", cluster.Everywhere("100"))
		c.CheckShown("max_worker_processes", cluster.Everywhere("8"))
	})
	checkPorts(t, c, base)
	c.Part("the server's system user needs no password", func(t *testing.T) {
		for _, node := range cluster.ABC {
			if got := c.Psql(node, "SELECT current_user"); got != "postgres" {
				t.Errorf("node %s: the user is %q", node, got)
			}
		}
	})
	c.Part("no standby ever had lower limits than the primary", func(t *testing.T) {
		for _, node := range cluster.ABC {
			text, err := os.ReadFile(filepath.Join(c.StateDir(node), "postgresql.log"))
			if err != nil {
				t.Fatal(err)
			}
			if strings.Contains(string(text), "insufficient parameter settings") {
				t.Errorf("node %s stopped replaying for insufficient settings:\n%s", node, text)
			}
		}
	})
}

// checkPorts changes PostgreSQL's ports and then restores them.
func checkPorts(t *testing.T, c *cluster.Cluster, base cluster.Spec) {
	t.Helper()
	on := func(ports map[string]int) string {
		s := base
		s.Node = map[string]string{}
		for node, port := range ports {
			s.Node[node] = fmt.Sprintf("ports { postgres = %d }", port)
		}
		return s.String()
	}
	for _, test := range []struct {
		name     string
		ports    map[string]int
		restarts []string
	}{
		{"the port of a standby", map[string]int{"b": 5444}, []string{"b"}},
		{"the port of the primary", map[string]int{"b": 5444, "a": 5445}, []string{"a"}},
	} {
		c.Part(test.name, func(t *testing.T) {
			plan := c.Plan(on(test.ports))
			if diff := cmp.Diff(test.restarts, cluster.PlannedRestarts(plan)); diff != "" {
				t.Errorf("planned restarts (-want +got):\n%s", diff)
			}
			c.Apply(on(test.ports))
			for _, n := range c.AwaitConverged().Nodes {
				want, changed := test.ports[n.Name]
				if !changed {
					want = 5432
				}
				if n.Port != want {
					t.Errorf("node %s: status has port %d, want %d", n.Name, n.Port, want)
				}
				if !changed {
					continue
				}
				var r cluster.Result // psql times out after 3 s, which may be too short on a busy machine
				c.Until("psql reaches node "+n.Name, func() bool {
					r = c.Ctl("psql", "--node", n.Name, "--", "-Atc", "SHOW port")
					return r.Code == 0
				})
				if got := strings.TrimSpace(r.Stdout); got != fmt.Sprint(want) {
					t.Errorf("node %s: the server has port %s, want %d", n.Name, got, want)
				}
			}
		})
	}
	c.Part("ports revert to the default", func(*testing.T) {
		c.Apply(base.String())
		c.CheckHealthy()
	})
}

func TestSynchronousCommit(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	s := cluster.Spec{Nodes: cluster.ABC, Postgres: "hba = [\"host replication all 127.0.0.0/8 scram-sha-256\"]\n"}
	replication := func(attributes string) string {
		s.Cluster = "replication {\n" + attributes + "\n}"
		return s.String()
	}
	c := cluster.NewHealthy(t, s)
	names := func() string { return c.Query("a", "SHOW synchronous_standby_names")[0] }
	checkNames := func(t *testing.T, want string) {
		t.Helper()
		if got := names(); got != want {
			t.Errorf("the primary runs synchronous_standby_names = %q, want %q", got, want)
		}
	}
	// hang begins a commit and returns once it waits for a standby.
	hang := func(t *testing.T, row int) <-chan error {
		t.Helper()
		ended := c.Begin("a", fmt.Sprintf("INSERT INTO ledger VALUES (-%d)", row))
		c.Until("a commit waits for a standby", func() bool {
			return len(c.Query("a", "SELECT query FROM pg_stat_activity WHERE wait_event = 'SyncRep'")) == 1
		})
		return ended
	}
	awaitCommit := func(t *testing.T, ended <-chan error) {
		t.Helper()
		select {
		case err := <-ended:
			if err != nil {
				t.Errorf("the commit that waited: %v", err)
			}
		case <-time.After(cluster.Timeout):
			t.Errorf("the commit still waits\n%s", c.Dump())
		}
	}
	down := func(nodes ...string) {
		c.CtlOK("pause", "--reason", "standbys are stopped by a test")
		for _, node := range nodes {
			c.PgCtl(node, "stop", "-m", "fast")
		}
	}
	up := func() { c.CtlOK("resume") }

	c.Part("commits wait for one of two standbys", func(t *testing.T) {
		checkNames(t, `ANY 1 ("ram_b","ram_c")`)
		down("b")
		c.Write() // c is enough
		c.PgCtl("c", "stop", "-m", "fast")
		ended := hang(t, 1)
		stop := c.ReceiveWAL("a", "b")
		commit := c.Query("a", "SELECT pg_current_wal_flush_lsn()::text")[0]
		c.Until("pg_receivewal has confirmed the commit's WAL", func() bool {
			return len(c.Query("a", "SELECT pid::text FROM pg_stat_replication WHERE application_name = 'b' "+
				"AND flush_lsn >= $1::text::pg_lsn", commit)) == 1
		})
		if len(c.Query("a", "SELECT query FROM pg_stat_activity WHERE wait_event = 'SyncRep'")) == 0 {
			t.Fatalf("a pg_receivewal named b acknowledged a commit instead of node b (%v)", <-ended)
		}
		stop()
		up()
		awaitCommit(t, ended)
		c.Exec("a", "DELETE FROM ledger WHERE row < 0")
		c.CheckHealthy()
	})
	c.Part("commits wait for both standbys", func(t *testing.T) {
		c.ApplyAndCheckRestarts(replication("sync_standbys = 2"))
		checkNames(t, `ANY 2 ("ram_b","ram_c")`)
		down("c")
		ended := hang(t, 2)
		up()
		awaitCommit(t, ended)
		c.Exec("a", "DELETE FROM ledger WHERE row < 0")
		c.CheckHealthy()
	})
	c.Part("commits wait for no standby", func(t *testing.T) {
		c.ApplyAndCheckRestarts(replication(`mode = "async"`))
		checkNames(t, "")
		down("b", "c")
		c.Write()
		up()
		c.CheckHealthy()
		if s := c.AwaitConverged(); s.Nodes[1].Sync != "async" {
			t.Errorf("status has sync %q of a standby in async mode", s.Nodes[1].Sync)
		}
	})
	c.Part("commits wait for one of two standbys again", func(t *testing.T) {
		c.ApplyAndCheckRestarts(replication("sync_standbys = 1"))
		checkNames(t, `ANY 1 ("ram_b","ram_c")`)
		if s := c.AwaitConverged(); s.Nodes[1].Sync != "quorum" {
			t.Errorf("status has sync %q of a standby in quorum mode", s.Nodes[1].Sync)
		}
	})
}

// removeDeclaredSlot adds a slot block to the spec of a cluster whose primary is a, and removes it again.
func removeDeclaredSlot(t *testing.T, c *cluster.Cluster, base cluster.Spec) {
	with := base
	with.Cluster = `slot "barman" {}`
	c.Apply(with.String())
	r := c.TryApply(base.String())
	if r.Code != 1 || !strings.Contains(r.Stdout, "destroys: replication slot barman") ||
		c.ReplicationSlots("a") != "barman" {
		t.Errorf("without --allow-destroy, a has the slots %q after: %s", c.ReplicationSlots("a"), r)
	}
	c.Apply(base.String(), "--allow-destroy")
	c.Until("the slot is dropped", func() bool { return c.ReplicationSlots("a") == "" })
}
