package settings

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// Each part changes a setting so that PostgreSQL does not start with it.
func TestSettingsThatPreventStartup(t *testing.T) {
	t.Parallel()
	base := cluster.Spec{Nodes: cluster.ABC, Parameters: `wal_level = "logical"`}
	with := base.WithParameters
	c := cluster.NewHealthy(t, base.WithFailover())
	term := c.AwaitConverged().Term
	started := c.StartedAt(cluster.ABC...)
	// checkOnlyRestarted checks that every server is still running, that only the given nodes were restarted, and that
	// there was no failover.
	checkOnlyRestarted := func(t *testing.T, nodes ...string) {
		t.Helper()
		now := c.StartedAt(cluster.ABC...)
		if diff := cmp.Diff(append([]string{}, nodes...), cluster.Restarted(started, now)); diff != "" {
			t.Errorf("servers that were started (-want +got):\n%s\n%s", diff, c.Dump())
		}
		started = now
		if s, _ := c.Status(); s.Term != term || s.Primary != "a" {
			t.Errorf("a failover happened: term %d, primary %s", s.Term, s.Primary)
		}
		c.Write()
	}
	rejected := func(t *testing.T, spec string, parts ...string) {
		t.Helper()
		plan := c.Plan(spec)
		reported := slices.ContainsFunc(plan.Blocked, func(b planner.Blocker) bool {
			return strings.Contains(b.Reason, parts[0])
		})
		if !plan.Rejected() || !reported {
			t.Errorf("the plan does not report the problem: %+v", plan.Blocked)
		}
		r := c.TryApply(spec)
		for _, part := range parts {
			if r.Code == 0 || !strings.Contains(r.Stdout+r.Stderr, part) {
				t.Errorf("the output of apply lacks %q: %s", part, r)
			}
		}
		checkOnlyRestarted(t)
	}

	c.Part("a plan that lowers wal_level names the logical slots", func(t *testing.T) {
		c.Exec("a", "SELECT slot_name::text FROM pg_create_logical_replication_slot('warehouse', 'pgoutput')")
		c.AwaitSlotCopies(2, "warehouse")
		started = c.StartedAt(cluster.ABC...) // the standbys have loaded their copies
		rejected(t, with(""), "wal_level = replica", "pg_drop_replication_slot('warehouse')")
		c.Exec("a", "SELECT pg_drop_replication_slot('warehouse')::text")
		for _, node := range cluster.ABC {
			c.Until("node "+node+" has dropped the slot", func() bool { return c.ReplicationSlots(node) == "" })
		}
		c.AwaitConverged()
	})

	c.Part("a plan reports a library that is not installed", func(t *testing.T) {
		rejected(t, with("wal_level = \"logical\"\nshared_preload_libraries = \"no_such\""),
			"node b: PostgreSQL would not start", `could not access file "no_such"`)
	})

	c.Part("a library that is lost later prevents the restart", func(t *testing.T) {
		content, err := os.ReadFile(filepath.Join(c.Query("a",
			"SELECT setting FROM pg_config WHERE name = 'PKGLIBDIR'")[0], "auto_explain.so"))
		if err != nil {
			t.Fatal(err)
		}
		library := filepath.Join(c.Dir("b"), "some_library.so")
		if err := testenv.WriteProgram(library, content); err != nil {
			t.Fatal(err)
		}
		s := base
		s.Node = map[string]string{"b": fmt.Sprintf("parameters = { shared_preload_libraries = %q }", library)}
		c.Apply(s.String())
		checkOnlyRestarted(t, "b")
		if err := os.Rename(library, library+".away"); err != nil {
			t.Fatal(err)
		}
		c.CtlOK("restart", "b", "--auto-approve", "--detach")
		c.Await("status shows the next action", cluster.Blocked("node b", library, "ramctrl nodes restart b"))
		checkOnlyRestarted(t)
		if err := os.Rename(library+".away", library); err != nil {
			t.Fatal(err)
		}
		c.CtlOK("restart", "b", "--auto-approve")
		c.CheckHealthy()
		checkOnlyRestarted(t, "b")
	})

	c.Part("the rolling restart stops at a standby that does not start, and its settings are rolled back",
		func(t *testing.T) {
			seq := c.LastEvent()
			s := base
			s.Parameters += "\nwork_mem = \"9MB\"" // the primary applies this immediately, before waiting for the others
			s.Node = map[string]string{}
			for _, node := range cluster.ABC {
				s.Node[node] = cluster.TooMuchMemory
			}
			r := c.TryApply(s.String())
			if r.Code == 0 || !strings.Contains(r.Stdout+r.Stderr, "could not map anonymous shared memory") {
				t.Errorf("apply does not show PostgreSQL's error: %s", r)
			}
			c.Await("status shows the next action", cluster.Blocked("node b", "shared_buffers", "ramctrl nodes restart b"))
			c.AwaitEvent(seq, "node b keeps the settings that last worked")
			checkOnlyRestarted(t, "b")
		})
	c.Part("a server that crashes afterwards starts with its old settings", func(t *testing.T) {
		seq := c.LastEvent()
		if err := syscall.Kill(c.Postmaster("c"), syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		c.AwaitEvent(seq, "node c keeps the settings that last worked")
		c.Await("c streams again", func(s status.Status) error {
			if c := s.Nodes[2]; !c.Healthy {
				return fmt.Errorf("%+v", c)
			}
			return nil
		})
		checkOnlyRestarted(t, "c")
	})
	c.Part("removing the setting restarts only b, to unload its library", func(t *testing.T) {
		c.Apply(base.String())
		c.CheckHealthy()
		checkOnlyRestarted(t, "b")
	})

	c.Part("a primary that does not start is rolled back without a failover", func(t *testing.T) {
		s := base
		s.Node = map[string]string{"a": cluster.TooMuchMemory}
		c.Apply(s.String(), "--detach")
		c.Await("status shows the next action", cluster.Blocked("node a", "shared_buffers", "ramctrl nodes restart a"))
		checkOnlyRestarted(t, "a")
		c.CheckShown("shared_buffers", cluster.Everywhere("16MB"))
	})
	c.Part("correcting the value does not restart the primary", func(t *testing.T) {
		c.Apply(base.String())
		c.CheckHealthy()
		checkOnlyRestarted(t)
	})
}
