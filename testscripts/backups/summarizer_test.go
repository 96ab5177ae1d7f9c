package backups

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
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
	s := cluster.ThreeNodes.OnMajor(t, 17).WithBackups(cluster.RepositoryAt(url))
	s.Parameters += "summarize_wal = \"true\"\n"
	c := cluster.NewHealthy(t, s)
	c.BackUp()
	releaseWAL := func() {
		c.Write()
		c.ArchiveWAL()
		for _, node := range cluster.ABC {
			awaitMetric(c, node, "ramd_archive_backlog_files", "0")
		}
	}
	awaitSummaries := func() {
		for _, node := range cluster.ABC {
			written := c.Query(c.Primary(), "SELECT pg_current_wal_lsn()::text")[0]
			c.Until("node "+node+" summarizes new WAL", func() bool {
				releaseWAL()
				c.Exec(c.Primary(), "CHECKPOINT")
				c.Exec(node, "CHECKPOINT")
				const query = "SELECT tli::text FROM pg_available_wal_summaries() WHERE end_lsn > $1::text::pg_lsn"
				return len(c.Query(node, query, written)) > 0
			})
		}
	}
	setSummariesMode := func(t *testing.T, node string, mode os.FileMode) {
		if err := os.Chmod(filepath.Join(c.DataDir(node), "pg_wal", "summaries"), mode); err != nil {
			t.Fatal(err)
		}
	}
	c.Part("every node releases and summarizes its WAL after switchovers", func(t *testing.T) {
		for range 2 {
			c.CheckHealthy()
			c.Barrier() // with a report from before releaseWAL, a standby would appear to lag by whole segments
			c.CtlOK("switchover", "--auto-approve")
			c.CheckHealthy()
			releaseWAL()
		}
		c.CtlOK("backup", "verify", c.BackUp("--from", c.Primary()))
		awaitSummaries()
	})
	// PostgreSQL would wait for the summarizer for a minute, and then terminate.
	c.Part("a standby that cannot write summaries is promoted, and turns its summarizer off", func(t *testing.T) {
		standby := cluster.Except(cluster.ABC, c.Primary())[0]
		postmaster := c.Postmaster(standby)
		setSummariesMode(t, standby, 0o500)
		defer setSummariesMode(t, standby, 0o700)
		c.CtlOK("switchover", "--to", standby, "--auto-approve")
		if c.Postmaster(standby) != postmaster {
			t.Error("the promotion has restarted the server")
		}
		c.Until("the earlier timeline is gone", func() bool {
			releaseWAL()
			c.Exec(standby, "CHECKPOINT")
			return len(c.Query(standby, "SELECT DISTINCT left(name, 8) FROM pg_ls_waldir() WHERE name !~ 'history|backup'")) == 1
		})
		c.Exec(standby, "CHECKPOINT") // ends a summary
		awaitMetric(c, standby, "ramd_wal_summarizer_failing", "1")
		c.Until("summarize_wal is off", func() bool { return c.Query(standby, "SHOW summarize_wal")[0] == "off" })
		c.CheckHealthy()
	})
	c.Part("the summarizer resumes after the repair", func(*testing.T) {
		c.Until("summarize_wal is on", func() bool { return c.Query(c.Primary(), "SHOW summarize_wal")[0] == "on" })
		awaitSummaries()
	})
}
