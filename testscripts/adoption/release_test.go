package adoption

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// withSockets gives each node a separate socket directory outside ramd's state directory, because several servers share
// the machine.
func withSockets(c *cluster.Cluster, s cluster.Spec) cluster.Spec {
	s.Node = map[string]string{}
	for _, name := range s.Nodes {
		s.Node[name] = fmt.Sprintf("    parameters = { unix_socket_directories = %q }\n",
			filepath.Join(c.Dir(name), "outside"))
	}
	return s
}

// checkNothingLeft checks that a released server has no traces of ram.
func checkNothingLeft(t *testing.T, c *cluster.Cluster, names ...string) {
	t.Helper()
	for _, name := range names {
		entries, err := os.ReadDir(c.DataDir(name))
		if err != nil {
			t.Fatal(err)
		}
		for _, entry := range entries {
			if strings.HasPrefix(entry.Name(), "ram") {
				t.Errorf("%s remains in the data directory of node %s", entry.Name(), name)
			}
			if strings.HasSuffix(entry.Name(), ".conf") &&
				strings.Contains(strings.NewReplacer(c.Dir(name), "", "scram_", "").Replace(c.ReadData(name, entry.Name())), "ram_") {
				t.Errorf("%s of node %s still refers to ram:\n%s", entry.Name(), name, c.ReadData(name, entry.Name()))
			}
		}
		left := c.SQLUnmanaged(name, "postgres",
			"SELECT rolname::text FROM pg_roles WHERE rolname LIKE 'ram%' "+
				"UNION ALL SELECT slot_name::text FROM pg_replication_slots WHERE slot_name LIKE 'ram%' "+
				"UNION ALL SELECT name FROM pg_settings WHERE name LIKE 'ram.%' OR setting LIKE '%ramd%' OR setting LIKE '%ram_%ram_%'")
		if len(left) > 0 {
			t.Errorf("%q remain in the server of node %s", left, name)
		}
	}
}

func TestAdoptedServerIsReleased(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	one := cluster.Spec{Nodes: []string{"a"}}
	c := cluster.New(t, one.WithDefaults().String())
	c.InitUnmanaged("a")
	spec := existing(c, withSockets(c, one), "a")
	c.SetSpec(spec)
	c.Start("a")
	c.AwaitFormed()
	c.Apply(spec)
	c.CheckHealthy()

	writer := workload.StartWriter(t, c, "a")
	asHelper := func(sql string) error {
		conn, err := pgx.Connect(t.Context(), fmt.Sprintf("host=%s port=5432 user=helper dbname=postgres", c.Host("a")))
		if err == nil {
			_, err = conn.Exec(t.Context(), sql)
			err = errors.Join(err, conn.Close(t.Context()))
		}
		return err
	}
	c.Exec("a", "CREATE ROLE helper SUPERUSER LOGIN")
	if err := asHelper("ALTER ROLE postgres NOLOGIN"); err != nil {
		t.Fatal(err)
	}
	if out := c.CtlOK("release", "--auto-approve", "--detach"); !strings.Contains(out, "disable --now ramd@") {
		t.Errorf("release --detach does not show the remaining steps:\n%s", out)
	}
	c.Until("ramctrl status shows why the server is not released yet", func() bool {
		return strings.Contains(c.Ctl("status").Stdout, "PostgreSQL was not stopped")
	})
	before := c.Postmaster("a")
	if err := syscall.Kill(before, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	c.Until("a server that exits before its release is restarted", func() bool {
		now := c.Postmaster("a")
		return now != 0 && now != before
	})
	c.Until("the server accepts clients", func() bool {
		return asHelper("ALTER ROLE postgres LOGIN") == nil
	})
	for pause := range 8 { // the release completes although ramd is killed repeatedly
		time.Sleep(time.Duration(pause) * 40 * time.Millisecond)
		c.Kill9("a")
		c.Start("a")
		c.AwaitToken("a")
	}
	c.AwaitConverged()
	writer.End()
	writer.CheckReleasedLedger(t, c, "a")
	checkNothingLeft(t, c, "a")
	if got := c.SQLUnmanaged("a", "postgres", "SHOW work_mem"); !slices.Equal(got, []string{"4MB"}) {
		t.Errorf("work_mem is %s, want the spec's 4MB", got)
	}
	if saved := c.ReadData("a", "pg_hba.conf.before-ram"); !strings.Contains(saved, "# PostgreSQL Client Authentication") {
		t.Errorf("the original pg_hba.conf, whose rules differ from the spec's, was not saved: %q", saved)
	}
	c.Part("ramd no longer manages the server", func(t *testing.T) {
		c.PgCtl("a", "stop", "-m", "fast")
		c.Stop("a")
		c.Start("a")
		c.AwaitFormed() // ramd stop cannot find a ramd that is still starting
		c.StartUnmanaged("a")
		before := c.Postmaster("a")
		if r := c.StopPostgres("a"); r.Code != 0 || c.Postmaster("a") != before {
			t.Errorf("ramd stopped a server that it does not manage: %s", r.Stderr)
		}
		c.PgCtl("a", "stop", "-m", "fast")
	})
}

func TestClusterIsReleasedUnderLoad(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.ThreeNodes.WithDefaults().String())
	s := withSockets(c, cluster.ThreeNodes)
	s.Postgres = "    hba = [\"host all all 127.0.0.0/8 trust\"]\n"
	c.SetSpec(s.String())
	for _, name := range s.Nodes {
		if err := os.MkdirAll(filepath.Join(c.Dir(name), "outside"), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.Chmod(filepath.Join(c.Dir(name), "outside"), 0o777); err != nil {
			t.Fatal(err)
		}
	}
	c.Start("a", "b", "c")
	c.Apply(s.String())
	c.CheckHealthy()
	c.Exec("a", "CREATE ROLE app LOGIN")
	c.Exec("a", "GRANT ALL ON SCHEMA public TO app")

	c.Part("a standby that cannot start without ram continues, and no slot retains WAL for it needlessly",
		func(t *testing.T) {
			chmod := func(mode os.FileMode) {
				if err := os.Chmod(filepath.Join(c.Dir("b"), "outside"), mode); err != nil {
					t.Fatal(err)
				}
			}
			chmod(0o555)
			defer chmod(0o777)
			c.CtlOK("release", "--auto-approve", "--detach")
			c.Until("ramctrl status shows PostgreSQL's error", func() bool {
				status := c.Ctl("status").Stdout
				return strings.Contains(status, "failed to start on its own") && strings.Contains(status, "Permission denied")
			})
			c.Until("each slot that keeps WAL is in use", func() bool {
				return len(c.Query("a",
					"SELECT slot_name::text FROM pg_replication_slots WHERE restart_lsn IS NOT NULL AND NOT active")) == 0
			})
		})
	writer := workload.StartWriter(t, c, "a", "b", "c")
	t.Log(c.CtlOK("release", "--auto-approve"))
	writer.End()
	writer.CheckPause(t)
	for _, name := range []string{"b", "c"} { // with the default, commits would wait for 5 s after the restart of the primary
		got := c.SQLUnmanaged(name, "postgres", "SHOW wal_retrieve_retry_interval")
		if !slices.Equal(got, []string{"100ms"}) {
			t.Errorf("node %s has wal_retrieve_retry_interval = %s, want 100ms", name, got)
		}
	}
	writer.CheckReleasedLedger(t, c, "a", "b", "c")
	checkNothingLeft(t, c, "a", "b", "c")
	const states = "SELECT application_name || '-' || state || '-' || sync_state FROM pg_stat_replication ORDER BY 1"
	standbys := c.SQLUnmanaged("a", "postgres", states)
	if !slices.Equal(standbys, []string{"standby_b-streaming-quorum", "standby_c-streaming-quorum"}) {
		t.Errorf("the standbys are %q", standbys)
	}
	const withTLS = "SELECT count(*) FROM pg_stat_replication JOIN pg_stat_ssl USING (pid) WHERE ssl"
	if got := c.SQLUnmanaged("a", "postgres", withTLS); !slices.Equal(got, []string{"2"}) {
		t.Errorf("%s standbys of 2 replicate with TLS", got)
	}
	c.Stop("a", "b", "c")
	for _, name := range s.Nodes {
		if c.Postmaster(name) == 0 {
			t.Errorf("PostgreSQL of node %s stopped together with ramd", name)
			continue
		}
		defer c.PgCtl(name, "stop", "-m", "fast")
	}
}
