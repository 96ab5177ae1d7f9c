package interfaces

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// checkErrorMessages makes impossible requests to a healthy cluster, and leaves it healthy.
func checkErrorMessages(t *testing.T, c *cluster.Cluster, base cluster.Spec) {
	t.Helper()
	with := base.WithParameters
	c.Part("a spec of another cluster", func(t *testing.T) {
		other := strings.Replace(base.String(), `cluster "`+cluster.Name+`"`, `cluster "other"`, 1)
		r := c.TryApply(other)
		if r.Code != 1 || !strings.Contains(r.Stdout+r.Stderr, `is for cluster "other", but this cluster is "test"`) {
			t.Errorf("%s", r)
		}
		c.SetSpec(base.String())
	})
	c.Part("changes during a pause", func(t *testing.T) {
		c.CtlOK("pause", "--reason", "moving the rack")
		for _, args := range [][]string{{"apply", "--auto-approve"}, {"restart", "b", "--auto-approve"}} {
			if args[0] == "apply" {
				args = append(args, writeTempSpec(t, c, with(`work_mem = "9MB"`)))
			}
			r := c.Ctl(args...)
			if r.Code != 1 || !strings.Contains(r.Stderr, "paused") || !strings.Contains(r.Stderr, "ramctrl resume") {
				t.Errorf("%q: %s", args, r)
			}
		}
		c.CtlOK("resume")
		c.CheckHealthy()
	})
	c.Part("no majority", func(t *testing.T) {
		postmaster := c.Postmaster("a")
		c.Kill9("b", "c")
		c.Await("the remaining node detects the loss", func(s status.Status) error {
			if s.Raft.HasQuorum || s.Converged {
				return fmt.Errorf("quorum %v, converged %v", s.Raft.HasQuorum, s.Converged)
			}
			return nil
		})
		if r := c.Ctl("status"); !strings.Contains(r.Stdout, "no contact with a majority") {
			t.Errorf("status: %s", r)
		}
		r := c.Ctl("apply", writeTempSpec(t, c, with(`work_mem = "9MB"`)), "--auto-approve")
		if r.Code != 1 || !strings.Contains(r.Stderr, "leader") {
			t.Errorf("apply: %s", r)
		}
		c.CtlOK("history")
		c.Start("b", "c")
		c.CheckHealthy()
		if c.Primary() != "a" || c.Postmaster("a") != postmaster {
			t.Error("the primary was restarted or replaced, although its standbys were streaming")
		}
	})
	c.Part("a data directory of another PostgreSQL cluster", func(t *testing.T) {
		c.CtlOK("pause")
		c.PgCtl("b", "stop", "-m", "fast")
		kept := c.DataDir("b") + "-kept"
		if err := os.Rename(c.DataDir("b"), kept); err != nil {
			t.Fatal(err)
		}
		c.InitForeign("b")
		c.CtlOK("resume")
		c.Await("status reports the problem",
			cluster.Blocked("b", "another PostgreSQL cluster", "system identifier", "move that data away"))
		if c.Postmaster("b") != 0 {
			t.Error("a server was started on the directory")
		}
		if err := os.Rename(c.DataDir("b"), kept+"-foreign"); err != nil {
			t.Fatal(err)
		}
		c.CheckHealthy()
	})
}

func writeTempSpec(t *testing.T, c *cluster.Cluster, spec string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "cluster.hcl")
	cluster.WriteFile(t, path, c.Text(spec))
	return path
}
