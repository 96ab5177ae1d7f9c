package settings

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// drift is a manual change to a node, and its expected effects.
type drift struct {
	name string
	do   func(t *testing.T, c *cluster.Cluster)
	// shows lists substrings of the plan line that reports the drift.
	shows []string
	// event lists substrings of the event that reports the correction.
	event []string
	// after checks that the drift was reverted.
	after func(t *testing.T, c *cluster.Cluster)
}

// checkDrift makes the change while the cluster is paused, checks that it is reported but not reverted, and then
// resumes the cluster to revert it.
func checkDrift(t *testing.T, c *cluster.Cluster, d drift) {
	t.Helper()
	seq, serials := c.LastEvent(), fmt.Sprint(c.Serials())
	c.CtlOK("pause", "--reason", d.name)
	d.do(t, c)
	var plan cluster.Result
	c.Until(fmt.Sprintf("the plan shows %q", d.shows), func() bool {
		if p, err := c.CurrentPlan(); err != nil || p.Empty() {
			return false // the API is cheaper to poll than ramctrl
		}
		plan = c.Ctl("plan", "--detailed-exitcode")
		return plan.Code == 2 && cluster.HasLine(plan.Stdout, d.shows)
	})
	if s, ok := c.Status(); !ok || s.Converged || !s.Paused {
		t.Errorf("status while paused: converged %v, paused %v", s.Converged, s.Paused)
	}
	if now := fmt.Sprint(c.Serials()); now != serials {
		t.Errorf("assignments changed while paused: from %s to %s", serials, now)
	}
	c.CtlOK("resume")
	c.AwaitEvent(seq, d.event...)
	c.CheckHealthy()
	if d.after != nil {
		d.after(t, c)
	}
}

// restored returns a check that added text is gone from a file in a data directory.
func restored(node, file, added string) func(*testing.T, *cluster.Cluster) {
	return func(t *testing.T, c *cluster.Cluster) {
		t.Helper()
		if text := c.ReadData(node, file); strings.Contains(text, added) {
			t.Errorf("%s of node %s still has %q:\n%s", file, node, added, text)
		}
	}
}

func TestServerDrift(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.Spec{Nodes: cluster.ABC}.WithFailover())
	var postmaster int // the PID before the drift
	guarded := func(node string) func(*testing.T, *cluster.Cluster) {
		return func(t *testing.T, c *cluster.Cluster) {
			t.Helper()
			server := c.FindProcess(node, "bin/postgres", "-D")
			if server.PID == postmaster {
				t.Errorf("node %s still has the same postmaster", node)
			}
			c.FindProcess(node, "ramd guard")
		}
	}
	stop := func(node string) func(*testing.T, *cluster.Cluster) {
		return func(_ *testing.T, c *cluster.Cluster) {
			postmaster = c.Postmaster(node)
			c.PgCtl(node, "stop", "-m", "fast")
		}
	}
	for _, d := range []drift{
		{
			name:  "a slot is dropped on a standby",
			do:    func(_ *testing.T, c *cluster.Cluster) { c.Exec("b", "SELECT pg_drop_replication_slot('ram_c')::text") },
			shows: []string{"ram_c (slot)", "dropped"},
			event: []string{"b", "changed manually", "ram_c (slot)"},
		},
		{
			name: "a slot is dropped on the primary while its standby is down",
			do: func(_ *testing.T, c *cluster.Cluster) {
				stopStandbyAndDropSlot(c)
			},
			shows: []string{"ram_b (slot)", "dropped"},
			event: []string{"a", "changed manually", "ram_b (slot)"},
		},
		{
			name: "a standby is stopped", do: stop("b"),
			shows: []string{"start", "PostgreSQL on node b"},
			event: []string{"b", "start PostgreSQL", "stopped"},
			after: guarded("b"),
		},
		{
			name: "postgresql.auto.conf has broken syntax and the server was stopped",
			do: func(_ *testing.T, c *cluster.Cluster) {
				c.Append("b", "postgresql.auto.conf", "work_mem = = 'oops\n")
				c.PgCtl("b", "stop", "-m", "fast")
			},
			shows: []string{"start", "b"},
			event: []string{"b", "start PostgreSQL"},
			after: restored("b", "postgresql.auto.conf", "oops"),
		},
		{
			name: "a standby's postmaster is killed",
			do: func(_ *testing.T, c *cluster.Cluster) {
				postmaster = c.Postmaster("c")
				_ = syscall.Kill(postmaster, syscall.SIGKILL)
			},
			shows: []string{"start", "PostgreSQL on node c"},
			event: []string{"c", "start PostgreSQL", "stopped"},
			after: guarded("c"),
		},
		{
			name: "the replication role has another password",
			do: func(_ *testing.T, c *cluster.Cluster) {
				c.Exec("a", "ALTER ROLE ram_replication PASSWORD 'other'")
				c.Exec("a", "SELECT pg_terminate_backend(pid)::text FROM pg_stat_replication")
			},
			shows: []string{"ram_replication (role)", "changed"},
			event: []string{"a", "changed manually", "ram_replication (role)"},
		},
		{
			name: "the replication role is dropped",
			do: func(_ *testing.T, c *cluster.Cluster) {
				c.Exec("a", "DROP ROLE ram_replication")
			},
			shows: []string{"ram_replication (role)", "dropped"},
			event: []string{"a", "changed manually", "ram_replication (role)"},
		},
		{
			name: "WAL that a standby needs is gone",
			do: func(_ *testing.T, c *cluster.Cluster) {
				stopStandbyAndDropSlot(c)
				recycleWAL(c)
			},
			shows: []string{"ram_b (slot)", "dropped"},
			event: []string{"clone node b", "the WAL that it needs was removed"},
			after: func(_ *testing.T, c *cluster.Cluster) {
				c.Until("the old data directory of b is gone", func() bool {
					return len(c.SetAsideDirs("b")) == 0
				})
			},
		},
		{
			name: "a standby has been run as a primary",
			do: func(t *testing.T, c *cluster.Cluster) {
				c.PgCtl("b", "stop", "-m", "fast")
				if err := os.Remove(filepath.Join(c.DataDir("b"), "standby.signal")); err != nil {
					t.Fatal(err)
				}
				startManually(c, "b")
				c.Exec("b", "CREATE TABLE only_here (x int)")
			},
			shows: []string{"compare the WAL of node b", "is cloned if so"},
			event: []string{"clone node b", "a server that ram did not control"},
			after: func(t *testing.T, c *cluster.Cluster) {
				if got := c.Query("b", "SELECT count(*)::text FROM pg_class WHERE relname = 'only_here'")[0]; got != "0" {
					t.Errorf("node b still has the table that was written only to it")
				}
			},
		},
	} {
		c.Part(d.name, func(t *testing.T) { checkDrift(t, c, d) })
	}

	c.Part("a standby without a guard is restarted under one", func(t *testing.T) {
		checkUnguarded(t, c, "b")
	})
	c.Part("a primary without a guard is restarted under one", func(t *testing.T) {
		checkUnguarded(t, c, "a")
	})
}

// stopStandbyAndDropSlot stops standby b and drops its slot on primary a. The slot stays active until the walsender has
// noticed the disconnection.
func stopStandbyAndDropSlot(c *cluster.Cluster) {
	c.PgCtl("b", "stop", "-m", "fast")
	c.Until("the slot of b is inactive", func() bool {
		return len(c.Query("a", "SELECT slot_name::text FROM pg_replication_slots WHERE slot_name = 'ram_b' AND active")) == 0
	})
	c.Exec("a", "SELECT pg_drop_replication_slot('ram_b')::text")
}

// recycleWAL writes WAL on the primary until all existing segments are recycled.
func recycleWAL(c *cluster.Cluster) {
	oldest := func() string {
		return c.Query("a", "SELECT min(name) FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{24}$'")[0]
	}
	last := c.Query("a", "SELECT pg_walfile_name(pg_current_wal_lsn())")[0]
	c.Until("the primary has recycled its old WAL", func() bool {
		c.Write()
		c.Exec("a", "SELECT pg_switch_wal()::text")
		c.Exec("a", "CHECKPOINT")
		return oldest() > last
	})
}

// startManually starts a server without a guard or synchronous standbys.
func startManually(c *cluster.Cluster, node string) {
	c.PgCtl(node, "start", "-w", "-l", filepath.Join(c.DataDir(node), "manual.log"), "-o",
		"-c synchronous_standby_names= -c unix_socket_directories="+filepath.Join(c.StateDir(node), "run"))
}

// checkUnguarded starts a server manually, bypassing ram.
func checkUnguarded(t *testing.T, c *cluster.Cluster, node string) {
	t.Helper()
	c.CtlOK("pause")
	c.PgCtl(node, "stop", "-m", "fast")
	c.Until("the guard has exited", func() bool {
		return !slices.ContainsFunc(c.Processes(node), func(p cluster.Process) bool {
			return strings.Contains(p.Command, "ramd guard")
		})
	})
	startManually(c, node)
	manual := c.Postmaster(node)
	if manual == 0 {
		t.Fatal("the manually started server is not running")
	}
	c.Await("status shows a manually started server", cluster.NodeInState(node, status.NodeRunning))
	c.CtlOK("resume")
	c.Until("the manually started server is replaced", func() bool {
		pid := c.Postmaster(node)
		return pid != 0 && pid != manual
	})
	c.CheckHealthy()
	c.FindProcess(node, "ramd guard")
}
