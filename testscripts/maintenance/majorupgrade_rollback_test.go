package maintenance

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/cluster"
	"github.com/ramhq/ram/testscripts/workload"
)

// checkServerVersion checks the major version that nodes run.
func checkServerVersion(t *testing.T, c *cluster.Cluster, want string, nodes ...string) {
	t.Helper()
	for _, node := range nodes {
		if got := c.Query(node, "SHOW server_version_num")[0]; !strings.HasPrefix(got, want) {
			t.Errorf("node %s runs PostgreSQL %s, want %s", node, got, want)
		}
	}
}

// replicaCheck returns the HTTP status of a node's health check for standbys, or zero if the request fails.
func replicaCheck(c *cluster.Cluster, node string) int {
	resp, err := (&http.Client{Timeout: cluster.Timeout}).Get("http://" + c.Addr(node) + "/replica")
	if err != nil {
		return 0
	}
	resp.Body.Close()
	return resp.StatusCode
}

func TestMajorUpgradeCanBeRolledBack(t *testing.T) {
	t.Parallel()
	cluster.NeedPrograms(t, "pgbouncer")
	old, next := cluster.WithPoolers.OnMajor(t, 17), cluster.WithPoolers.OnMajor(t, 18)
	c := cluster.NewHealthy(t, old)
	workload.CreateShop(t, c)
	c.Exec("a", "CREATE TABLE notes AS SELECT 'before' AS note")

	c.Part("a missing installation changes nothing", func(t *testing.T) {
		missing := next
		missing.BinDir = filepath.Join(c.Dir("a"), "nowhere")
		if r := c.TryApply(missing.String()); r.Code == 0 || !strings.Contains(r.String(), "nothing was changed") {
			t.Errorf("the spec was not rejected: %s", r)
		}
		c.CtlFails([]string{"would fail"}, "upgrade", "rehearse", "--to", "18", "--bin-dir", missing.BinDir)
		c.CtlFails([]string{"no major upgrade is in progress"}, "upgrade", "rollback", "--auto-approve")
	})
	c.Part("clients of the poolers wait, and readers continue", func(t *testing.T) {
		writers, readers := startPooledClients(t, c, 1, cluster.ABC...), startReaders(t, c, cluster.ABC...)
		cluster.CheckContains(t, c.Apply(next.String()).String(), "the rehearsal predicts a write pause of",
			"standby c stays on PostgreSQL 17")
		readers.await("no reader stays on the old version",
			map[string][]string{"a": {"a", "b"}, "b": {"a", "b"}, "c": {"a", "b"}})
		writers.close(t, c)
		readers.close(t)
		checkServerVersion(t, c, "18", "a", "b")
		for _, node := range cluster.ABC {
			conn := workload.ConnectPooled(t, c, node)
			if announced := conn.PgConn().ParameterStatus("server_version"); !strings.HasPrefix(announced, "18") {
				t.Errorf("the pooler of node %s announces the version %s", node, announced)
			}
			conn.Close(t.Context())
		}
		checkServerVersion(t, c, "17", "c")
		cluster.CheckContains(t, c.CtlOK("status"), "reduced redundancy: standby c stays on PostgreSQL 17")
		cluster.CheckContains(t, c.CtlOK("operation", "follow"), "the cluster runs PostgreSQL 18")
		c.Until("load balancers send reads to node b, and none to node c", func() bool {
			return replicaCheck(c, "b") == http.StatusOK && replicaCheck(c, "c") == http.StatusServiceUnavailable
		})
	})
	c.Part("the old spec is rejected, because it would discard writes", func(t *testing.T) {
		c.Exec("a", "INSERT INTO notes VALUES ('after')")
		r := c.TryApply(old.String(), "--allow-destroy")
		if r.Code == 0 || !strings.Contains(r.String(), "ramctrl upgrade rollback") {
			t.Errorf("the spec was not rejected: %s", r)
		}
	})
	c.Part("a rollback keeps the upgraded data", func(t *testing.T) {
		c.CtlFails([]string{"--auto-approve"}, "upgrade", "rollback")
		out := c.CtlOK("upgrade", "rollback", "--auto-approve")
		cluster.CheckContains(t, out, "Node c becomes the primary", "DISCARDED")
		c.Await("the spec's version is not applied again", cluster.Blocked("ramctrl upgrade retry"))
		checkServerVersion(t, c, "17", cluster.ABC...)
		if got := c.Query("c", "SELECT note FROM notes"); !slices.Equal(got, []string{"before"}) {
			t.Errorf("the notes are %q, want only the row from before the upgrade", got)
		}
		c.Await("node a lists its upgraded data", func(s status.Status) error {
			for _, kept := range s.Nodes[0].Kept {
				if version, _ := os.ReadFile(filepath.Join(kept.Path, "PG_VERSION")); string(version) == "18\n" {
					return nil
				}
			}
			return os.ErrNotExist
		})
	})
	c.Part("a second attempt is finalized", func(t *testing.T) {
		if _, err := c.ConnectTo("c", "shop").Exec(t.Context(), "TRUNCATE sales"); err != nil { // the rollback undid the last TRUNCATE
			t.Fatal(err)
		}
		writers := startPooledClients(t, c, 1, cluster.ABC...)
		c.CtlOK("upgrade", "retry", "--auto-approve")
		c.CtlOK("upgrade", "finalize", "--auto-approve")
		writers.close(t, c)
		checkServerVersion(t, c, "18", cluster.ABC...)
		c.CheckHealthy()
	})
}
