package settings

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

func TestWindowsAndDriftPolicy(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	s := cluster.Spec{Nodes: []string{"a", "b"}, Cluster: fmt.Sprintf(`
  maintenance_window "far" {
    schedule = "0 %d * * *"
    duration = "1h"
  }
  drift {
    report = ["postgres.parameters.log_*", "postgres.hba"]
    ignore = ["postgres.parameters.work_mem"]
  }`, (time.Now().UTC().Hour()+12)%24)}
	c := cluster.NewHealthy(t, s)
	const line = "host app app 10.0.0.0/8 scram-sha-256"

	c.Part("a healthy server has been checked", func(t *testing.T) {
		var nodes []struct {
			Name    string
			Healthy bool
			Report  struct{ Diagnostics any }
		}
		if err := c.Get("a", "/nodes", &nodes); err != nil || len(nodes) != len(s.Nodes) {
			t.Fatalf("got %d nodes, %v", len(nodes), err)
		}
		for _, n := range nodes {
			if n.Healthy && n.Report.Diagnostics == nil {
				t.Errorf("node %s is healthy, although its conditions are unknown", n.Name)
			}
		}
	})
	c.Part("a password file that PostgreSQL could not use is repaired", func(t *testing.T) {
		path := filepath.Join(c.StateDir("b"), "run", "password")
		want, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, damage := range []func() error{
			func() error { return os.WriteFile(path, []byte("*:*:*:*:wrong\n"), 0o600) },
			func() error { return os.Chmod(path, 0o644) },
		} {
			if err := damage(); err != nil {
				t.Fatal(err)
			}
			c.Until("the file is repaired", func() bool {
				have, _ := os.ReadFile(path)
				info, err := os.Stat(path)
				return err == nil && info.Mode().Perm() == 0o600 && string(have) == string(want)
			})
		}
	})
	c.Part("drift is reverted, reported or ignored", func(t *testing.T) {
		seq := c.LastEvent()
		for _, set := range []string{"work_mem = '9MB'", "log_min_duration_statement = 5000", "random_page_cost = 2"} {
			c.Exec("a", "ALTER SYSTEM SET "+set)
		}
		c.AwaitEvent(seq, "a", "changed manually", "random_page_cost")
		c.CheckHealthy()
		c.Append("b", "pg_hba.conf", line+"\n")
		c.AwaitEvent(seq, "b", "has drift that is kept", "pg_hba.conf")
		shown("a", "random_page_cost", "4")(t, c)
		r := c.Ctl("drift", "--detailed-exitcode")
		for _, parts := range [][]string{
			{"reverted", "random_page_cost", "2"},
			{"reported", "log_min_duration_statement", "5000"},
			{"reported", "postgres.hba", line},
		} {
			if r.Code != 2 || !cluster.HasLine(r.Stdout, parts) || strings.Contains(r.Stdout, "work_mem") {
				t.Errorf("no line with %q: %s", parts, r)
			}
		}
		patch := c.CtlOK("drift", "--patch", "--since", "0")
		cluster.CheckContains(t, patch, line, "log_min_duration_statement = 5000")
		t.Logf("%s\n%s\n%s", r.Stdout, patch, c.CtlOK("status"))
	})

	c.Part("a reload is immediate, and restarts wait for the window", func(t *testing.T) {
		started := c.StartedAt("a", "b")
		s.Parameters = "max_connections = 120\neffective_cache_size = \"1GB\""
		r := c.Apply(s.String())
		cluster.CheckContains(t, r.Stdout, "waits for maintenance window far", "ramctrl apply --now")
		for _, node := range s.Nodes {
			shown(node, "effective_cache_size", "1GB")(t, c)
			shown(node, "max_connections", "100")(t, c)
		}
		if now := c.StartedAt("a", "b"); !maps.EqualFunc(started, now, time.Time.Equal) {
			t.Errorf("a server was restarted: %v, then %v", started, now)
		}
		c.Until("the waiting cluster is healthy", func() bool { return c.Ctl("health").Code == 0 })
		t.Logf("%s\n%s", r.Stdout, c.CtlOK("status"))
	})

	c.Part("a requested restart does not wait", func(t *testing.T) {
		started := c.StartedAt("b")
		c.CtlOK("restart", "b", "--auto-approve")
		shown("b", "max_connections", "100")(t, c)
		if c.StartedAt("b")["b"].Equal(started["b"]) {
			t.Error("b was not restarted")
		}
	})

	c.Part("--now restarts, and kept drift survives", func(t *testing.T) {
		c.Apply(s.String(), "--now")
		c.CheckHealthy()
		shown("a", "max_connections", "120")(t, c)
		shown("a", "work_mem", "9MB")(t, c)
		shown("a", "log_min_duration_statement", "5s")(t, c)
		cluster.CheckContains(t, c.ReadData("b", "pg_hba.conf"), line)
	})

	c.Part("kept drift that prevents a start is discarded", func(t *testing.T) {
		c.Append("b", "postgresql.conf", "log_timezone = 'Nowhere/Town'\n")
		c.Until("the change is kept", func() bool {
			return cluster.HasLine(c.CtlOK("drift"), []string{"reported", "log_timezone"})
		})
		c.PgCtl("b", "stop", "-W", "-m", "fast") // pg_ctl could miss the end, and wait for the next postmaster
		c.Until("the change is discarded", func() bool {
			return !strings.Contains(c.ReadData("b", "postgresql.conf"), "Nowhere")
		})
		c.CheckHealthy()
	})
}

// shown returns a check that a setting on a node has the given value.
func shown(node, name, want string) func(*testing.T, *cluster.Cluster) {
	return func(t *testing.T, c *cluster.Cluster) {
		t.Helper()
		if got := c.Query(node, "SHOW "+name)[0]; got != want {
			t.Errorf("%s on node %s is %s, want %s", name, node, got, want)
		}
	}
}
