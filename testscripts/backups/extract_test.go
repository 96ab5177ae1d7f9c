package backups

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// blockedExtraction starts an extraction that blocks when it creates its target object, because the uncommitted SQL
// statement has taken the same name. release rolls the statement back.
func blockedExtraction(c *cluster.Cluster, statement string, flags ...string) (job state.Job, release func()) {
	primary := c.Primary()
	blocker := c.Session(primary)
	blocker.Query("BEGIN")
	blocker.Query(statement)
	job = c.Extract(append(flags, "--detach")...)
	c.UntilFor("the extraction waits", 5*time.Minute, func() bool {
		return len(c.Query(primary,
			"SELECT query FROM pg_stat_activity WHERE application_name = 'ramd extract' AND wait_event = 'transactionid'")) > 0
	})
	return job, func() { blocker.Query("ROLLBACK"); blocker.Close() }
}

func TestExtraction(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	_, repository := cluster.EmptyRepository(t)
	c := cluster.NewHealthy(t, cluster.ThreeNodes.WithBackups(cluster.RepositoryAt(repository)))
	primary := c.Primary()
	workload.CreateAccounts(c, primary, 10)
	c.Exec(primary, "CREATE DATABASE spare")
	c.BackUp()
	c.Exec(primary, "UPDATE accounts SET balance = 7 WHERE id = 1")

	c.Part("a table is extracted at a time after the last commit, on the primary's host", func(*testing.T) {
		c.Extract("--table", "accounts", "--node", primary, "--to-time",
			c.Query(primary, "SELECT clock_timestamp()::text")[0])
		c.CheckValue("SELECT count(*) || ' ' || sum(balance) FROM accounts_restored", "9000 7")
	})
	c.Part("invalid requests are rejected", func(t *testing.T) {
		command := []string{"backup", "extract", "--auto-approve", "--to-backup-end", "--table"}
		c.CtlFails([]string{"did not exist"}, append(command, "acounts")...)
		c.CtlFails([]string{"raise --disk-limit"}, append(command, "accounts", "--as", "x", "--disk-limit", "1MB")...)
	})
	c.Part("only an admin can download a dump, and only once", func(t *testing.T) { downloadsDump(t, c) })
	c.Part("the job continues after ramd is killed", func(t *testing.T) {
		job, release := blockedExtraction(c, "CREATE SCHEMA back", "--schema", "public", "--as", "back")
		c.Kill9(job.Node)
		release()
		c.Start(job.Node)
		if job := awaitJob(c); job.Outcome != state.OutcomeDone {
			t.Errorf("job %+v", job)
		}
		c.CheckValue("SELECT count(*)::text FROM back.accounts", "9000")
	})
	c.Part("the kill of the child process fails the job, and leaves nothing", func(t *testing.T) {
		c.AwaitConverged()
		job, release := blockedExtraction(c, "CREATE SCHEMA lost", "--schema", "public", "--as", "lost")
		if err := syscall.Kill(c.FindProcess(job.Node, "open-backup").PID, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		release()
		if job := awaitJob(c); job.Outcome != state.OutcomeFailed {
			t.Errorf("job %+v", job)
		}
		c.CheckValue("SELECT count(*)::text FROM pg_namespace WHERE nspname = 'lost'", "0")
		checkNoSiblingDirs(t, c)
	})
	c.Part("a killed and canceled job leaves no files or databases", func(t *testing.T) {
		c.AwaitConverged()
		job, release := blockedExtraction(c, "ALTER DATABASE spare RENAME TO back", "--database", "postgres", "--as",
			"back", "--trust-owners")
		c.Kill9(job.Node)
		release()
		// The node may have been the Raft leader. If the election is slow, the job fails because its node is
		// unreachable.
		c.Until("the job is canceled or has failed", func() bool {
			r := c.Ctl("operation", "cancel", strconv.FormatUint(job.ID, 10), "--auto-approve", "--detach")
			return r.Code == 0 || strings.Contains(r.Stderr, "has already ended") || strings.Contains(r.Stderr, "is stopping")
		})
		c.Start(job.Node)
		if job := awaitJob(c); job.Outcome == state.OutcomeDone {
			t.Errorf("job %+v", job)
		}
		c.Until("the scratch directory and the incomplete database are removed", func() bool {
			return len(c.SiblingDirs(job.Node)) == 0 &&
				len(c.Query(primary, "SELECT datname::text FROM pg_database WHERE datname ~ '^(back|ram_extract)'")) == 0
		})
	})
	c.Part("a whole database is extracted", func(t *testing.T) {
		c.AwaitConverged()
		c.Extract("--database", "postgres", "--trust-owners")
		var rows int
		err := c.ConnectTo(primary, "postgres_restored").QueryRow(t.Context(), "SELECT count(*) FROM accounts").Scan(&rows)
		if rows != 9000 {
			t.Errorf("got %d rows and the error %v, want 9000 rows", rows, err)
		}
		checkNoSiblingDirs(t, c)
	})
}

func downloadsDump(t *testing.T, c *cluster.Cluster) {
	dir := t.TempDir()
	job := c.Extract("--table", "accounts", "--file", filepath.Join(dir, "first"), "--detach")
	id := strconv.FormatUint(job.ID, 10)
	awaitJob(c)
	var created struct{ Token string }
	c.CtlJSON(&created, "token", "create", "night-shift", "--role", "operator")
	r := c.CtlAs(created.Token, "backup", "download", id, filepath.Join(dir, "first"))
	if r.Code == 0 || !strings.Contains(r.Stderr, "admin") {
		t.Errorf("an operator's download: %s", r)
	}
	c.CtlOK("backup", "download", id, filepath.Join(dir, "first"))
	c.CtlFails([]string{"was deleted"}, "backup", "download", id, filepath.Join(dir, "again"))
	c.CtlFails([]string{"already exists"}, "backup", "extract", "--table", "history", "--file", filepath.Join(dir, "first"))
	program, err := cluster.Program("pg_restore")
	if err != nil {
		t.Fatal(err)
	}
	script, err := exec.Command(program, "--file=-", filepath.Join(dir, "first")).Output()
	if err != nil || !strings.Contains(string(script), "\n9000\t0\t") || !strings.Contains(string(script), "accounts_pkey") {
		t.Errorf("the dump lacks the last row or the index: %v", err)
	}
	if files, _ := os.ReadDir(dir); len(files) != 1 {
		t.Errorf("the directory has the files %v, want only the first dump", files)
	}
	if audit := c.CtlOK("audit"); !strings.Contains(audit, "dump") {
		t.Errorf("the audit log lacks the download:\n%s", audit)
	}
	checkNoSiblingDirs(t, c)
}

func TestExtractionWarnsIfItsDataIsNotCurrent(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	_, repository := cluster.EmptyRepository(t)
	withoutArchive := cluster.OneNode
	withoutArchive.Cluster += cluster.RepositoryAt(repository) +
		fmt.Sprintf("backup \"nightly\" {\n  repository = \"main\"\n  schedule = %q\n}\n", cluster.Never)
	c := cluster.NewHealthy(t, withoutArchive)
	c.Exec("a", "CREATE TABLE items AS SELECT 1 n")
	c.BackUp()
	c.Exec("a", "INSERT INTO items VALUES (2)")

	cluster.CheckContains(t, c.Extract("--table", "items").Result.Warning, "later changes may be missing")
	c.CheckValue("SELECT count(*)::text FROM items_restored", "1")
	if warning := c.Extract("--table", "items", "--as", "chosen", "--to-backup-end").Result.Warning; warning != "" {
		t.Errorf("an extraction that has reached its target warns: %s", warning)
	}
}
