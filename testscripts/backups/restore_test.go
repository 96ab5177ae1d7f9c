package backups

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// history describes the contents of a cluster's repository.
type history struct {
	backup    string // ID
	abandoned string // the ID of a backup on a timeline that a restore abandoned
	// atTarget is the database contents at the time target, and last is the contents at the end of the archive.
	target         string
	atTarget, last map[string]string
}

func TestBackupAndRestore(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	t.Parallel()
	dir, url := cluster.EmptyRepository(t)
	var h history
	for _, part := range []struct {
		name string
		do   func(t *testing.T)
	}{
		{"of a running cluster", func(t *testing.T) { h = backUpAndRestore(t, dir, url) }},
		{"as a new cluster that only reads the repository", func(t *testing.T) { restoreElsewhere(t, dir, url, h) }},
		{"as a new cluster to a time in the future", func(t *testing.T) { restoreToFutureTime(t, url) }},
		{"as a new cluster that continues in the repository", func(t *testing.T) { restoreInPlace(t, dir, url, h) }},
	} {
		if !t.Run(part.name, part.do) {
			return // later parts depend on this one
		}
	}
}

func backUpAndRestore(t *testing.T, dir, url string) (h history) {
	t.Helper()
	c := cluster.NewHealthy(t, cluster.ThreeNodes.WithBackups(cluster.RepositoryAt(url)).WithFailover())
	primary := c.Primary()
	workload.CreateAccounts(c, primary, 4)

	c.Part("a backup is taken from a standby while the primary is written to", func(t *testing.T) {
		w := startWriter(t, c, primary)
		h.backup = c.BackUp()
		if n := w.end(); n == 0 {
			t.Error("nothing was written during the backup")
		}
		list := backups(c)
		if len(list) != 1 || list[0].ID != h.backup || list[0].Role != "standby" || !strings.HasSuffix(h.backup, "-nightly") {
			t.Fatalf("backups: %+v", list)
		}
		s := c.AwaitConverged()
		b := s.Backups
		if b == nil || b.Last == nil || b.Last.ID != h.backup || b.Count != 1 || len(b.Running) > 0 || !b.LastVerified.IsZero() {
			t.Errorf("unexpected status %+v", b)
		}
	})
	c.Part("the backup is verified", func(t *testing.T) {
		c.CtlOK("backup", "verify", h.backup)
		detail := backupOf(c, h.backup)
		if p := detail.Verification; p == nil || !p.OK || p.Pages == 0 || p.LSN < detail.StopLSN {
			t.Errorf("verification %+v of %+v", p, detail)
		}
		if s, _ := c.Status(); s.Backups.LastVerified.IsZero() {
			t.Error("status does not show the verification")
		}
		checkNoSiblingDirs(t, c)
	})
	c.Part("unreachable targets are rejected before anything changes", func(t *testing.T) {
		rejectsUnreachable(t, c, h.backup)
	})
	c.Part("the whole cluster is restored to a time between two transactions", func(t *testing.T) {
		w := startWriter(t, c, primary)
		c.CtlOK("backup", "point", "half-way")
		w.end()
		one := mark(t, c, primary, "one")
		h.atTarget = c.Contents(primary)
		h.target = between(one, mark(t, c, primary, "two"))
		w = startWriter(t, c, primary)
		c.ArchiveWAL()
		w.end()
		h.abandoned = c.BackUp()
		replaced := c.Secrets()
		c.CtlOK("secrets", "rotate", "--auto-approve")
		c.Restore("--to-time", h.target)
		checkContents(t, c, h.atTarget)
		if valid := replaced.Accepted(t, c); len(valid) > 0 {
			t.Errorf("these replaced secrets are valid again after the restore: %q", valid)
		}
		if valid := c.Secrets().Accepted(t, c); len(valid) != 5 {
			t.Errorf("only these current secrets are valid: %q", valid)
		}
		for _, b := range backups(c) {
			if b.OnAbandonedTimeline != (b.ID == h.abandoned) {
				t.Errorf("backup %s has OnAbandonedTimeline = %t", b.ID, b.OnAbandonedTimeline)
			}
		}
		if latest := backupOf(c, "latest").ID; latest != h.backup {
			t.Errorf("the latest backup is %s, want %s", latest, h.backup)
		}
		if s, _ := c.Status(); s.Backups.Last.ID != h.backup {
			t.Errorf("the last backup in the status is %s, want %s", s.Backups.Last.ID, h.backup)
		}
		if kept := c.SiblingDirs(primary); len(kept) != 1 || !strings.HasPrefix(kept[0], ".ram-removed-") {
			t.Errorf("the siblings of the data directory are %q, want the previous directory", kept)
		}
	})
	c.Part("the cluster is restored to a restore point on the new timeline, on another node", func(t *testing.T) {
		primary := c.Primary()
		c.CtlOK("backup", "point", "after-all") // the latest restore point with this name wins
		mark(t, c, primary, "three")
		atPoint := c.Contents(primary)
		cluster.CheckContains(t, c.Ctl("backup", "point", "after-all").String(), "exit code 0", "the name no longer refers to")
		c.Exec(primary, "DELETE FROM marks WHERE name = 'one'")
		c.Exec(primary, "DELETE FROM accounts")
		to := cluster.Except(cluster.ThreeNodes.Nodes, primary)[0]
		before := len(c.KeptData(primary))
		c.Restore("--to-point", "after-all", "--node", to)
		if now := c.Primary(); now != to {
			t.Errorf("the primary is %s, want %s", now, to)
		}
		checkContents(t, c, atPoint)
		if kept := len(c.KeptData(primary)); kept != before+1 {
			t.Errorf("the old primary %s keeps %d data directories, want one more than %d", primary, kept, before)
		}
	})
	c.Part("ramd and PostgreSQL keep working without the files in run/ until they are re-created", func(t *testing.T) {
		primary := c.Primary()
		started := c.StartedAt(cluster.ThreeNodes.Nodes...)
		for _, node := range []string{cluster.Except(cluster.ThreeNodes.Nodes, primary)[0], primary} {
			run := filepath.Join(c.StateDir(node), "run")
			files, err := os.ReadDir(run)
			if err != nil {
				t.Fatal(err)
			}
			for _, file := range files {
				if err := os.RemoveAll(filepath.Join(run, file.Name())); err != nil {
					t.Error(err)
				}
			}
			c.Query(primary, "SELECT pg_terminate_backend(pid)::text FROM pg_stat_replication")
			c.CheckHealthy()
			c.Stop(node)
			c.Start(node)
			c.CheckHealthy()
		}
		c.ArchiveWAL()
		if diff := cmp.Diff(started, c.StartedAt(cluster.ThreeNodes.Nodes...)); diff != "" {
			t.Errorf("servers were restarted (-before +after):\n%s", diff)
		}
	})
	c.Part("a standby continues if the backup for its clone is unusable", func(t *testing.T) {
		node := cluster.Except(cluster.ThreeNodes.Nodes, c.Primary())[0]
		started := c.Query(node, "SELECT pg_postmaster_start_time()::text")[0]
		withoutRepository(t, dir, func() {
			c.CtlFails([]string{"node " + node + " cannot be restored", "is its file system mounted?"}, "reinit", node,
				"--from", "backup", "--auto-approve")
		})
		c.CheckHealthy()
		if now := c.Query(node, "SELECT pg_postmaster_start_time()::text")[0]; now != started {
			t.Errorf("PostgreSQL on %s was stopped for a backup that cannot be used", node)
		}
	})
	c.Part("a standby is re-cloned from the backup and the archive", func(t *testing.T) {
		seq, primary := c.LastEvent(), c.Primary()
		node := cluster.Except(cluster.ThreeNodes.Nodes, primary)[0]
		mark(t, c, primary, "four")
		c.CtlOK("reinit", node, "--from", "backup", "--auto-approve")
		c.CheckHealthy()
		if steps := stepsSince(c, seq); !strings.Contains(steps, "done: rebuild node "+node+" from backup") {
			t.Errorf("steps %s", steps)
		}
		if diff := cmp.Diff(c.Contents(primary), c.Contents(node)); diff != "" {
			t.Errorf("contents (-primary +%s):\n%s", node, diff)
		}
	})
	c.Part("a standby catches up from the archive after the primary has removed its WAL", func(t *testing.T) {
		catchesUpFromArchive(t, c)
	})
	h.last = c.Contents(c.Primary())
	c.ArchiveWAL()
	return h
}

func checkNoSiblingDirs(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	for _, node := range c.Running() {
		if left := c.SiblingDirs(node); len(left) > 0 {
			t.Errorf("the data directory of node %s has the siblings %q", node, left)
		}
	}
}

func rejectsUnreachable(t *testing.T, c *cluster.Cluster, first string) {
	t.Helper()
	seq, before, started := c.LastEvent(), c.AwaitConverged(), c.StartedAt(cluster.ThreeNodes.Nodes...)
	for _, unreachable := range []struct{ flags, parts []string }{
		{
			[]string{"--to-time", time.Now().Add(time.Hour).UTC().Format(time.RFC3339)},
			[]string{"in the future", "the recovery range is"},
		},
		{
			[]string{"--to-time", "2020-01-01T00:00:00Z"},
			[]string{"no backup leads to 2020-01-01T00:00:00Z", first, "after the recovery target"},
		},
		{[]string{"--to-lsn", "0/28"}, []string{"no backup leads to LSN 0/28", first, "after the recovery target"}},
		{[]string{"--to-lsn", "FF/28"}, []string{"LSN FF/28 cannot be reached", "so far"}},
		{[]string{"--to-point", "nobody-wrote"}, []string{"no restore point", "nobody-wrote"}},
		{[]string{"--backup", "20200101T000000Z-nightly"}, []string{"20200101T000000Z-nightly", "ramctrl backup list"}},
		{[]string{"--node", "z"}, []string{`"z"`}},
	} {
		c.CtlFails(unreachable.parts, append([]string{"backup", "restore", "--auto-approve"}, unreachable.flags...)...)
	}
	after := c.AwaitConverged()
	// On a busy machine, a ramd or a server may respond late, and other tests may fill the disk.
	events := slices.DeleteFunc(c.Since(seq), func(e state.Event) bool {
		return slices.Contains([]state.Topic{"node_unreachable", "node_unhealthy", state.TopicServer, "disk_space"}, e.Topic)
	})
	if after.Term != before.Term || after.Timeline != before.Timeline || len(events) > 0 {
		t.Errorf("the cluster has changed: term %d, timeline %d; events %v", after.Term, after.Timeline, events)
	}
	if diff := cmp.Diff(started, c.StartedAt(cluster.ThreeNodes.Nodes...)); diff != "" {
		t.Errorf("servers were restarted (-before +after):\n%s", diff)
	}
}

// stepsSince returns the event messages of the steps completed after event seq.
func stepsSince(c *cluster.Cluster, seq uint64) string {
	var steps []string
	for _, e := range c.Since(seq) {
		steps = append(steps, e.Message)
	}
	for _, r := range c.Runs() {
		for _, s := range r.Steps {
			steps = append(steps, s.ID)
		}
	}
	return strings.Join(steps, "\n")
}

func catchesUpFromArchive(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	primary := c.Primary()
	node := cluster.Except(cluster.ThreeNodes.Nodes, primary)[1]
	c.StopPostgres(node)
	needed := c.Query(primary, "SELECT pg_walfile_name(pg_current_wal_lsn())")[0]
	mark(t, c, primary, "five")
	c.Until("the primary has removed "+needed, func() bool {
		mark(t, c, primary, "")
		c.Query(primary, "SELECT pg_switch_wal()::text")
		// ram soon recreates the slot, which retains WAL from then on.
		c.Exec(primary, fmt.Sprintf(`DO $$ BEGIN
			PERFORM pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = '%s';
			EXCEPTION WHEN object_in_use OR undefined_object THEN NULL; END $$`, pg.SlotName(node)))
		c.Exec(primary, "CHECKPOINT")
		return c.Query(primary, "SELECT count(*)::text FROM pg_ls_waldir() WHERE name = $1", needed)[0] == "0"
	})
	logs := c.MarkLogs()
	c.Start(node)
	c.CheckHealthy()
	if log := c.Log(node)[logs[node]:]; strings.Contains(log, `"act":"clone"`) {
		t.Errorf("node %s was cloned:\n%s", node, log)
	}
	if diff := cmp.Diff(c.Contents(primary), c.Contents(node)); diff != "" {
		t.Errorf("contents (-primary +%s):\n%s", node, diff)
	}
}

func ownerOf(t *testing.T, dir string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(dir, "ram.json"))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// newEmptyCluster returns a new cluster to which nothing has been written.
func newEmptyCluster(t *testing.T, s cluster.Spec) *cluster.Cluster {
	t.Helper()
	c := cluster.New(t, s.String())
	c.Start(s.Nodes...)
	c.Apply("")
	return c
}

// restoredFrom returns a single-node spec that bootstraps from another cluster's repository and archives to its own.
func restoredFrom(own, source, targetTime string) cluster.Spec {
	return cluster.OneNode.WithBackups(cluster.RepositoryAt(own) + fmt.Sprintf(`
repository "theirs" {
  url = %q
}
bootstrap {
  restore {
    repository  = "theirs"
    target_time = %q
  }
}
`, source, targetTime))
}

// restoreElsewhere creates a cluster with its own archive from another cluster's repository.
func restoreElsewhere(t *testing.T, dir, url string, h history) {
	t.Helper()
	owner := ownerOf(t, dir)
	_, own := cluster.EmptyRepository(t)
	spec := restoredFrom(own, url, h.target)
	c := newEmptyCluster(t, spec)
	checkContents(t, c, h.atTarget)
	c.Part("the new cluster archives and backs up to its own repository", func(t *testing.T) {
		c.ArchiveWAL()
		id := c.BackUp("--repository", "main")
		c.CtlOK("backup", "verify", id, "--repository", "main")
	})
	c.Part("the new cluster may not write to the original repository", func(t *testing.T) {
		c.CtlFails([]string{"belongs to another cluster", "separate repository URL"}, "backup", "create",
			"--repository", "theirs")
		c.AwaitEvent(0, "failed: back up", "belongs to another cluster")
		c.Apply(strings.Replace(spec.String(), "archive {\n  repository = \"main\"", "archive {\n  repository = \"theirs\"", 1))
		c.Await("status names the owner of the repository", func(s status.Status) error {
			a := s.Backups.Archive
			if a == nil || a.Backlog == 0 || !strings.Contains(a.Failure, "belongs to another cluster") {
				if a != nil && a.Backlog == 0 { // all WAL so far went to the old repository
					c.Exec("a", "SELECT pg_create_restore_point('more')::text")
					c.Exec("a", "SELECT pg_switch_wal()::text")
				}
				return fmt.Errorf("archive %+v", a)
			}
			return nil
		})
		c.Write() // writes still succeed
	})
	if now := ownerOf(t, dir); now != owner {
		t.Errorf("the owner of the source repository has changed:\n%s", now)
	}
}

// restoreToFutureTime bootstraps a cluster with a recovery target that cannot be reached. It checks that the backup is
// fetched once, not on every retry.
func restoreToFutureTime(t *testing.T, url string) {
	t.Helper()
	_, own := cluster.EmptyRepository(t)
	spec := restoredFrom(own, url, "2099-01-01T00:00:00Z")
	c := cluster.New(t, spec.String())
	c.Start(spec.Nodes...)
	c.AwaitFormed()
	if r := c.TryApply(spec.String(), "--detach"); r.Code != 0 {
		t.Fatal(r)
	}
	c.AwaitEvent(0, "is stuck", "target was not reached")
	c.Until("the restore is retried", func() bool {
		return strings.Contains(c.Log("a"), "no more WAL than at the last attempt")
	})
	if n := strings.Count(c.Log("a"), "fetched a backup"); n != 1 {
		t.Errorf("the backup was fetched %d times, want once", n)
	}
}

// restoreInPlace creates a cluster from the end of a lost cluster's archive, and continues in the same repository.
func restoreInPlace(t *testing.T, dir, url string, h history) {
	t.Helper()
	owner := ownerOf(t, dir)
	c := newEmptyCluster(t,
		cluster.OneNode.WithBackups(cluster.RepositoryAt(url)+
			"bootstrap {\n  restore {\n    repository = \"main\"\n  }\n}\n"))
	checkContents(t, c, h.last)
	c.CtlFails([]string{"belongs to another cluster", "ramctrl backup claim"}, "backup", "create")
	c.Part("the claim is rejected if the owner has a later timeline", func(t *testing.T) {
		later := filepath.Join(dir, "wal", "000000FF", "000000FF00000000", "000000FF0000000000000020.zst")
		if err := errors.Join(os.MkdirAll(filepath.Dir(later), 0o755), os.WriteFile(later, nil, 0o644)); err != nil {
			t.Fatal(err)
		}
		defer os.RemoveAll(filepath.Join(dir, "wal", "000000FF"))
		c.CtlFails([]string{"cannot be claimed", "000000FF0000000000000020", "change url in the repository block"},
			"backup", "claim", "--auto-approve")
	})
	c.CtlOK("backup", "claim", "--auto-approve")
	c.ArchiveWAL()
	second := c.BackUp()
	var ids []string
	for _, b := range backups(c) {
		ids = append(ids, b.ID)
	}
	if diff := cmp.Diff([]string{h.backup, h.abandoned, second}, ids); diff != "" {
		t.Errorf("backups (-want +got):\n%s", diff)
	}
	if now := ownerOf(t, dir); now == owner {
		t.Error("the owner of the repository has not changed")
	}
	c.Part("to a time before the cluster was created", func(t *testing.T) {
		c.Restore("--to-time", h.target)
		checkContents(t, c, h.atTarget)
	})
}
