package backups

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// jobStartPattern matches the agent's log line for the start of a job, and captures the node.
func jobStartPattern(kind state.JobKind) *regexp.Regexp {
	return regexp.MustCompile(`"node":"(\w+)","component":"agent","job":\d+,"kind":"` + string(kind) + `","what"`)
}

// awaitJob waits for the current job to finish, and returns it. It queries the leader, because a node that has just
// lost its leader may not have received the job.
func awaitJob(c *cluster.Cluster) (job state.Operation) {
	c.Await("the job ends", func(status.Status) error {
		jobs := c.Jobs()
		if job = jobs[len(jobs)-1]; job.InProgress() {
			return fmt.Errorf("job %+v", job)
		}
		return nil
	})
	return job
}

// interruptJob starts a job and injects a fault while its node is running it.
func interruptJob(t *testing.T, c *cluster.Cluster, s cluster.KillFault, kind state.JobKind, command ...string) {
	t.Helper()
	logs, before := c.MarkLogs(), len(backups(c))
	c.CtlOK(append(append([]string{"backup"}, command...), "--detach")...)
	node, _ := c.AwaitLogMatch(logs, jobStartPattern(kind))
	cluster.SleepRandomly(t, time.Second)
	s.Kill(c, node)
	job := awaitJob(c)
	c.CheckHealthy()
	got := len(backups(c)) - before
	switch {
	case job.Outcome == state.OutcomeDone && (kind != state.JobBackup || got == 1):
	case job.Outcome == state.OutcomeFailed && job.Message != "" && got == 0:
	default:
		t.Errorf("after the fault %d more backups are listed, and the job is %+v", got, job)
	}
	for _, name := range c.Running() {
		for _, p := range c.Processes(name) {
			if strings.Contains(p.Command, c.DataDir(name)+".ram-") {
				t.Errorf("a process remains on node %s: %s", name, p)
			}
		}
	}
}

// blockRecovery makes the restore_command of each recovery from a backup wait until its server exits, so that no restore
// can complete. release affects only later calls of restore_command.
func blockRecovery(t *testing.T, c *cluster.Cluster) (release func()) {
	t.Helper()
	const script = `#!/bin/sh
case "$*" in "wal fetch --strict "*) while kill -0 $PPID; do sleep 0.1; done; exit 255; esac
exec '%s' "$@"
`
	nodes := c.Running()
	for _, node := range nodes {
		dir, err := os.MkdirTemp(c.Dir(node), "blocked")
		original, wrapper := filepath.Join(dir, "ramd"), filepath.Join(dir, "wrapper")
		if err := errors.Join(err, os.Chmod(dir, 0o755), os.Link(filepath.Join(c.Dir(node), "ramd"), original),
			testenv.WriteProgram(wrapper, fmt.Appendf(nil, script, original))); err != nil {
			t.Fatal(err)
		}
		c.Install(node, wrapper)
	}
	return func() {
		for _, node := range nodes {
			c.Install(node, "")
		}
	}
}

// checkRepositoryClean checks that a repository contains the listed backups and no remains of others.
func checkRepositoryClean(t *testing.T, c *cluster.Cluster, dir string) {
	t.Helper()
	var listed, inRepository []string
	for _, b := range backups(c) {
		listed = append(listed, b.ID)
		c.CtlOK("backup", "verify", b.ID, "--quick")
	}
	entries, err := os.ReadDir(filepath.Join(dir, "backups"))
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		inRepository = append(inRepository, e.Name())
	}
	slices.Sort(listed)
	if diff := cmp.Diff(listed, inRepository); diff != "" {
		t.Errorf("backups (-listed +stored):\n%s", diff)
	}
}

func TestBackupsSurviveKills(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	dir, url := cluster.EmptyRepository(t)
	spec := cluster.ThreeNodes.WithBackups(cluster.RepositoryAt(url))
	// Make a backup take more than two seconds, so that the fault interrupts it.
	spec.Cluster = strings.Replace(spec.Cluster, "schedule =", "max_rate = \"16MB\"\nschedule =", 1)
	c := cluster.NewHealthy(t, spec.WithFailover())
	workload.CreateAccounts(c, c.Primary(), 6)
	first := c.BackUp("--name", "first")

	for range cluster.Seeds() {
		for _, s := range cluster.KillFaults {
			c.Part("a backup survives the kill of "+s.Name, func(t *testing.T) {
				interruptJob(t, c, s, state.JobBackup, "create")
			})
			c.Part("a verification survives the kill of "+s.Name, func(t *testing.T) {
				interruptJob(t, c, s, state.JobVerify, "verify", first)
			})
		}
	}
	c.Part("a canceled backup is not listed", func(t *testing.T) {
		var before int
		canceled := false
		for n := 0; !canceled; n++ { // if the backup finished too soon, retry with more data
			c.Exec(c.Primary(),
				fmt.Sprintf("CREATE TABLE more_%d AS SELECT a.* FROM accounts AS a, generate_series(1, 3)", n))
			logs := c.MarkLogs()
			before = len(backups(c))
			id := fmt.Sprint(c.RunJob("create", "--detach").ID)
			c.AwaitLogMatch(logs, jobStartPattern(state.JobBackup))
			second := c.Ctl("backup", "create")
			canceled = c.Ctl("operation", "cancel", id, "--auto-approve").Code == 0
			if canceled && (second.Code == 0 || !strings.Contains(second.Stderr, "is in progress") ||
				!strings.Contains(second.Stderr, "ramctrl operation cancel "+id)) {
				t.Errorf("a second backup: %s", second)
			}
		}
		if job := awaitJob(c); job.Outcome != state.OutcomeCanceled || len(backups(c)) != before {
			t.Errorf("job %+v; %d backups, want %d", job, len(backups(c)), before)
		}
	})
	c.Part("the interrupted jobs leave no files", func(t *testing.T) {
		c.CtlOK("backup", "verify", c.BackUp())
		checkRepositoryClean(t, c, dir)
		checkNoSiblingDirs(t, c)
	})
	want, target := betweenMarks(t, c)
	c.Part("a restore of the cluster survives kills", func(t *testing.T) {
		before := c.AwaitConverged()
		logs, release := c.MarkLogs(), sync.OnceFunc(blockRecovery(t, c))
		c.CtlOK("backup", "restore", "--to-time", target, "--auto-approve", "--detach")
		c.CtlFails([]string{"(restore) is in progress", "operation cancel"}, "backup", "restore", "--auto-approve")
		for _, s := range []cluster.KillFault{cluster.KillFaults[0], cluster.KillFaults[2]} {
			node, _ := c.AwaitLogMatch(logs, stagingPattern)
			cluster.SleepRandomly(t, time.Second/2)
			logs = c.MarkLogs()
			release()
			s.Kill(c, node)
		}
		c.CheckRestored(before)
		checkContents(t, c, want)
	})
	c.Part("a canceled restore keeps the present data", func(t *testing.T) {
		want := c.Contents(c.Primary())
		logs, release := c.MarkLogs(), blockRecovery(t, c)
		c.CtlOK("backup", "restore", "--to-backup-end", "--backup", first, "--auto-approve", "--detach")
		node, _ := c.AwaitLogMatch(logs, stagingPattern)
		c.FindProcess(node, "wal fetch --strict")
		c.CtlOK("operation", "cancel", "--auto-approve")
		release()
		awaitDiscarded(c)
		checkContents(t, c, want)
	})
}
