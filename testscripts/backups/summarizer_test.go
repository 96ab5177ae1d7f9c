package backups

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/cluster"
)

// awaitMetric waits until a node exports a metric with the given value.
func awaitMetric(c *cluster.Cluster, node, name, value string) {
	sample := regexp.MustCompile(`(?m)^` + name + `\{.*\} ` + value + `$`)
	awaitMetrics(c, node, name+" "+value, sample.Match)
}

// awaitMetrics waits until a node's metrics satisfy matches.
func awaitMetrics(c *cluster.Cluster, node, description string, matches func(text []byte) bool) {
	c.Until("node "+node+" exports "+description, func() bool {
		response, err := http.Get("http://" + c.Addr(node) + "/metrics")
		if err != nil {
			return false
		}
		defer response.Body.Close()
		text, _ := io.ReadAll(response.Body)
		return matches(text)
	})
}

func TestEveryNodeArchivesAndSummarizes(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	_, url := cluster.EmptyRepository(t)
	c := cluster.NewHealthy(t, cluster.ThreeNodes.OnMajor(t, 17).WithBackups(cluster.RepositoryAt(url)))
	c.BackUp()
	releaseWAL := func() {
		c.Write()
		c.ArchiveWAL()
		for _, node := range cluster.ABC {
			awaitMetric(c, node, "ramd_archive_backlog_files", "0")
		}
	}
	c.Part("every node releases its WAL after switchovers", func(*testing.T) {
		for range 2 {
			c.CtlOK("switchover", "--auto-approve")
			c.CheckHealthy()
			releaseWAL()
		}
	})
	c.Part("a standby whose summarizer fails is unhealthy, and can still be promoted", func(t *testing.T) {
		before := c.AwaitConverged()
		standby := cluster.Except(cluster.ABC, before.Primary)[0]
		summaries := filepath.Join(c.DataDir(standby), "pg_wal", "summaries")
		if err := os.Chmod(summaries, 0o500); err != nil {
			t.Fatal(err)
		}
		c.Write()
		c.Exec(before.Primary, "CHECKPOINT")
		awaitMetric(c, standby, "ramd_wal_summarizer_failing", "1")
		c.Until("health names the summarizer", func() bool {
			health := c.Health()
			return health.Code == 1 && cluster.HasLine(health.Stdout+health.Stderr, []string{"node " + standby, "summarizer"})
		})
		if r := c.Ctl("switchover", "--to", standby, "--auto-approve"); r.Code != 1 || !strings.Contains(r.Stdout, "summarizer") {
			t.Fatalf("the switchover was not rejected because of the summarizer: %v", r)
		}
		c.CtlOK("switchover", "--to", standby, "--force", "--auto-approve", "--detach")
		c.Await("node "+standby+" is promoted", func(s status.Status) error {
			if n := cluster.NodeStatus(s, standby); s.Primary != standby || n.Timeline <= before.Timeline {
				return fmt.Errorf("node %s is a %s on timeline %d", standby, n.Role, n.Timeline)
			}
			return nil
		})
		if err := os.Chmod(summaries, 0o700); err != nil {
			t.Fatal(err)
		}
		c.CheckHealthy()
		releaseWAL()
	})
}
