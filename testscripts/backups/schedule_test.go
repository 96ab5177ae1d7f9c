package backups

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// eachMinute is the most frequent schedule.
const eachMinute = "* * * * *"

// scheduled returns a spec with one backup block that contains lines.
func scheduled(url string, lines ...string) string {
	s := cluster.ThreeNodes
	s.Cluster = cluster.RepositoryAt(url) +
		"archive {\n  repository = \"main\"\n}\nbackup \"often\" {\n  repository = \"main\"\n"
	for _, line := range lines {
		s.Cluster += line + "\n"
	}
	s.Cluster += "}\n"
	return s.String()
}

func schedule(line string) string { return fmt.Sprintf("schedule = %q", line) }

func verifySchedule(line string) string { return fmt.Sprintf("verify {\n  schedule = %q\n}", line) }

func keepLast(n int) string { return fmt.Sprintf("keep {\n  last = %d\n}", n) }

// scheduledJobs returns the scheduled jobs of a kind, oldest first.
func scheduledJobs(c *cluster.Cluster, kind state.JobKind) []state.Operation {
	return slices.DeleteFunc(c.Jobs(), func(j state.Operation) bool { return j.Job.Kind != kind || j.By != "schedule" })
}

// awaitScheduledJob waits until the nth scheduled job of a kind is done.
func awaitScheduledJob(c *cluster.Cluster, kind state.JobKind, n int) state.Operation {
	var job state.Operation
	c.UntilFor(fmt.Sprintf("scheduled %s number %d is done", kind, n), cluster.Timeout+time.Minute, func() bool {
		jobs := scheduledJobs(c, kind)
		if len(jobs) >= n {
			job = jobs[n-1]
		}
		return job.Outcome == state.OutcomeDone
	})
	return job
}

// checkOneBackupPerMinute checks that no minute has two backups.
func checkOneBackupPerMinute(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	at := map[time.Time]uint64{}
	for _, job := range scheduledJobs(c, state.JobBackup) {
		moment := job.Started.Truncate(time.Minute)
		if before, twice := at[moment]; twice {
			t.Errorf("jobs %d and %d started in the same minute, %s", before, job.ID, moment)
		}
		at[moment] = job.ID
	}
}

// awaitBackups waits until the repository contains exactly the given backups, and another job can start.
func awaitBackups(c *cluster.Cluster, want ...string) {
	awaitListed(c, want...)
	awaitNoJob(c) // the job that has deleted the backups then deletes their WAL
}

// awaitListed waits until the repository lists exactly the given backups.
func awaitListed(c *cluster.Cluster, want ...string) {
	c.Until("retention has deleted the expired backups", func() bool {
		var ids []string
		for _, b := range backups(c) {
			ids = append(ids, b.ID)
		}
		return slices.Equal(want, ids)
	})
}

func awaitNoJob(c *cluster.Cluster) {
	c.Await("no job is in progress", func(s status.Status) error {
		if len(s.Backups.Running) > 0 {
			return fmt.Errorf("job %+v", s.Backups.Running)
		}
		return nil
	})
}

func TestScheduledBackups(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	dir, url := cluster.EmptyRepository(t)
	c := cluster.NewIdle(t, scheduled(url, schedule(cluster.Never)))
	c.Start(cluster.ThreeNodes.Nodes...)
	c.Apply("")
	c.CheckHealthy()

	c.Part("a backup is taken once and verified although the Raft leader is killed", func(t *testing.T) {
		logs := c.MarkLogs()
		c.Apply(scheduled(url, schedule(eachMinute), verifySchedule(eachMinute), `from = "primary"`))
		c.UntilFor("the schedule starts a job", cluster.Timeout+time.Minute, func() bool { return len(c.Jobs()) > 0 })
		s := c.AwaitLeaderOffPrimary()
		leader := s.Raft.Leader
		if node, _ := c.AwaitLogMatch(logs, jobStartPattern(state.JobBackup)); node != s.Primary {
			t.Errorf("the backup is taken from node %s, want the primary, %s", node, s.Primary)
		}
		c.Kill9(leader)
		c.Start(leader)
		backup, verification := awaitScheduledJob(c, state.JobBackup, 1), awaitScheduledJob(c, state.JobVerify, 1)
		if verification.Job.Backup != backup.Job.Result.Backup || backupOf(c, verification.Job.Backup).Verification == nil {
			t.Errorf("backup %+v, verification %+v", backup, verification)
		}
		checkOneBackupPerMinute(t, c)
	})

	rare := scheduled(url, schedule(cluster.Never), keepLast(2))
	c.Part("the plan shows a changed schedule", func(t *testing.T) {
		c.WriteSpec("a", rare)
		text := c.CtlOK("plan", c.SpecFile("a"))
		if !cluster.HasLine(text, []string{"schedule", eachMinute, "->", cluster.Never}) ||
			!cluster.HasLine(text, []string{"keep", "2"}) {
			t.Errorf("the plan does not show the change:\n%s", text)
		}
		c.Apply(rare)
		awaitNoJob(c)
	})
	var first string // it begins the period of the schedule
	var newest []string
	c.Part("expired backups are deleted, but never the newest verified one", func(t *testing.T) {
		var verified string
		for _, b := range backups(c) {
			if !b.VerifiedAt.IsZero() {
				verified = b.ID
			}
		}
		first = backups(c)[0].ID
		newest = []string{c.BackUp()}
		c.AwaitConverged() // if the schedule has fired twice, retention already deletes a backup
		newest = append(newest, c.BackUp())
		awaitBackups(c, slices.Compact([]string{first, verified, newest[0], newest[1]})...)
		c.CtlOK("backup", "verify", newest[1])
		awaitBackups(c, first, newest[0], newest[1])
	})
	c.Part("a backup that is kept until a date outlasts its archived WAL, and passes verification", func(t *testing.T) {
		c.CtlOK("backup", "keep", newest[0], "--until", "2999-01-01")
		r := c.Ctl("backup", "delete", newest[0], "--auto-approve")
		if r.Code == 0 || !strings.Contains(r.String(), "--clear") {
			t.Errorf("deleting a kept backup should fail and mention --clear: %s", r)
		}
		preview := c.CtlOK("backup", "retention", "--last", "1", "--yearly", "1")
		if !cluster.HasLine(preview, []string{newest[0], "its end", "until 2999-01-0"}) ||
			!cluster.HasLine(preview, []string{newest[1], "a point in time", "last 1, newest verified, yearly"}) {
			t.Errorf("the preview:\n%s", preview)
		}
		fewer := scheduled(url, schedule(cluster.Never), keepLast(1))
		if r := c.TryApply(fewer); r.Code == 0 || !strings.Contains(r.String(), "point-in-time recovery from "+newest[0]) {
			t.Errorf("an apply that deletes WAL: %s", r)
		}
		c.Apply(fewer, "--allow-destroy")
		c.Until("it no longer keeps WAL", func() bool {
			jobs := c.Jobs()
			last := jobs[len(jobs)-1]
			return last.Outcome == state.OutcomeDone && slices.Equal(last.Job.Standalone, newest[:1])
		})
		c.CtlOK("backup", "delete", first, "--auto-approve") // and with it that WAL
		c.CtlFails([]string{"--to-backup-end"}, "backup", "restore", "--backup", newest[0], "--auto-approve")
		c.CtlOK("backup", "verify", newest[0])
		c.Apply(rare)
		c.CtlOK("backup", "keep", newest[0], "--clear")
		awaitBackups(c, newest...)
	})
	c.Part("a backup that the current spec retains is deleted only on request", func(t *testing.T) {
		fewer := scheduled(url, schedule(cluster.Never), keepLast(1))
		r := c.TryApply(fewer)
		if r.Code == 0 || !strings.Contains(r.String(), newest[0]) || !strings.Contains(r.String(), "--allow-destroy") {
			t.Errorf("an apply that deletes a backup: %s", r)
		}
		awaitBackups(c, newest...)
		c.Apply(fewer, "--allow-destroy")
		awaitBackups(c, newest[1])
	})
	// The tests of reconcile/backups cover a schedule that is missed several times.
	c.Part("a backup that is missed while the cluster is down is taken once afterwards", func(t *testing.T) {
		// The schedule fires once a day, so a later backup can only be the missed one.
		var at time.Time
		var before int
		for lead := 10 * time.Second; !time.Now().Before(at); lead *= 2 {
			at = time.Now().UTC().Add(lead).Truncate(time.Minute).Add(time.Minute)
			c.Apply(scheduled(url, schedule(fmt.Sprintf("%d %d * * *", at.Minute(), at.Hour()))))
			before = len(scheduledJobs(c, state.JobBackup))
		}
		c.KillTree(cluster.ThreeNodes.Nodes...)
		time.Sleep(time.Until(at.Add(time.Second)))
		c.Start(cluster.ThreeNodes.Nodes...)
		c.AwaitConverged()
		c.UntilFor("the missed backup is done", cluster.Timeout+time.Minute, func() bool {
			jobs := scheduledJobs(c, state.JobBackup)
			return len(jobs) > before && jobs[len(jobs)-1].Outcome == state.OutcomeDone
		})
		c.Apply(scheduled(url, schedule(cluster.Never)))
		isRetry := func(j state.Operation) bool { return j.Job.Attempt > 1 }
		if jobs := slices.DeleteFunc(scheduledJobs(c, state.JobBackup)[before:], isRetry); len(jobs) != 1 {
			t.Errorf("jobs for the missed backup: %+v, want one", jobs)
		}
		checkOneBackupPerMinute(t, c)
		c.CheckHealthy()
	})
	checkRepositoryClean(t, c, dir)
}
