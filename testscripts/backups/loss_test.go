package backups

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// rebuiltFrom returns the spec of a single node that is restored from its own repository. attributes are those of the
// restore block.
func rebuiltFrom(url, attributes string) cluster.Spec {
	return cluster.OneNode.WithBackups(cluster.RepositoryAt(url) + "bootstrap {\nrestore {\nrepository = \"main\"\n" +
		attributes + "\n}\n}\n")
}

// awaitUnhealthy waits until ramctrl health fails with a line that contains all of parts.
func awaitUnhealthy(c *cluster.Cluster, parts ...string) {
	c.Until("the status reports "+strings.Join(parts, ", "), func() bool {
		s, _ := c.Status()
		return cluster.HasLine(strings.Join(s.Problems(), "\n"), parts)
	})
	c.Until("ramctrl health fails with "+strings.Join(parts, ", "), func() bool {
		health := c.Health()
		return health.Code == 1 && cluster.HasLine(health.Stdout+health.Stderr, parts)
	})
}

// removeFromRepository removes the only object that matches a pattern.
func removeFromRepository(t *testing.T, pattern ...string) {
	t.Helper()
	found, err := filepath.Glob(filepath.Join(pattern...))
	if err != nil || len(found) != 1 {
		t.Fatalf("%q matches %q: %v", pattern, found, err)
	}
	if err := os.Remove(found[0]); err != nil {
		t.Fatal(err)
	}
}

// No host of the new cluster has tried to write to the source repository, and no job has listed it.
func TestTheSourceOfARebuildIsNotInitializedWhileItIsUnmounted(t *testing.T) {
	t.Parallel()
	dir, url := cluster.EmptyRepository(t)
	lost := cluster.NewHealthy(t, cluster.OneNode.WithBackups(cluster.RepositoryAt(url)))
	lost.BackUp()
	lost.ArchiveWAL()
	lost.Stop("a")
	_, own := cluster.EmptyRepository(t)
	c := newEmptyCluster(t, cluster.OneNode.WithBackups(cluster.RepositoryAt(own)+
		fmt.Sprintf("repository \"theirs\" {\nurl = %q\n}\nbootstrap {\nrestore {\nrepository = \"theirs\"\n}\n}\n", url)))
	withoutRepository(t, dir, func() {
		c.CtlFails([]string{"is its file system mounted?"}, "backup", "create", "--repository", "theirs")
		if _, err := os.Lstat(dir); err == nil {
			t.Error("the repository was created again")
		}
	})
}

func TestAGapInTheArchiveMustBeAccepted(t *testing.T) {
	t.Parallel()
	dir, url := cluster.EmptyRepository(t)
	c := cluster.NewHealthy(t, cluster.OneNode.WithBackups(cluster.RepositoryAt(url)))
	lost := c.BackUp()
	var segments []string
	for _, name := range []string{"before the gap", "in the gap", "after the gap"} {
		mark(t, c, "a", name)
		segments = append(segments, c.Query("a", "SELECT pg_walfile_name(pg_switch_wal())")[0])
	}
	c.ArchiveWAL()
	gap := segments[1]
	c.CtlOK("pause") // or ram would end the gap with a backup
	c.Exec("a", "CHECKPOINT")
	if err := os.RemoveAll(filepath.Join(c.DataDir("a"), "pg_wal", gap)); err != nil { // or the primary archives it again
		t.Fatal(err)
	}
	removeFromRepository(t, dir, "wal", gap[:8], gap[:16], gap+".*")
	t.Run("a rebuild", func(t *testing.T) {
		rebuilt := cluster.New(t, rebuiltFrom(url, "").String())
		rebuilt.Start("a")
		rebuilt.AwaitFormed()
		if r := rebuilt.TryApply("", "--detach"); r.Code != 0 {
			t.Fatal(r)
		}
		rebuilt.Await("the rebuild is blocked by the gap", func(s status.Status) error {
			if s.Converged {
				t.Fatalf("the cluster was rebuilt with only the marks %q", rebuilt.Query("a", "SELECT name FROM marks"))
			}
			return cluster.Blocked(gap, "accept_gap")(s)
		})
		rebuilt.Apply(rebuiltFrom(url, `accept_gap = "`+gap+`"`).String(), "--detach")
		rebuilt.AwaitConverged()
		rebuilt.CheckValue("SELECT string_agg(name, ', ') FROM marks", "before the gap")
	})
	c.Part("status and health", func(*testing.T) { awaitUnhealthy(c, "could not be rebuilt", gap) })
	c.Part("a restore", func(*testing.T) {
		c.CtlOK("resume")
		awaitBackupCount(c, 2)
		c.CtlFails([]string{"nothing was changed", "--accept-gap " + gap}, "backup", "restore", "--backup", lost,
			"--auto-approve")
		c.Restore("--backup", lost, "--accept-gap", gap)
		c.CheckValue("SELECT string_agg(name, ', ') FROM marks", "before the gap")
		c.Until("the cluster is healthy again", func() bool { return c.Ctl("health").Code == 0 })
	})
	c.Part("the restore is not staged again when its Raft entries are replayed", func(t *testing.T) {
		const staging = "staging a restore"
		before := strings.Count(c.Log("a"), staging)
		c.Kill9("a")
		// A power cut loses this file, which is not flushed.
		if err := os.Remove(filepath.Join(c.StateDir("a"), "raft", "applied")); err != nil {
			t.Fatal(err)
		}
		c.Start("a")
		c.AwaitConverged()
		if again := strings.Count(c.Log("a"), staging) - before; again > 0 {
			t.Errorf("staging began %d more times", again)
		}
	})
	c.Part("a missing pack is reported too", func(t *testing.T) {
		c.CtlOK("pause")
		removeFromRepository(t, dir, backupOf(c, lost).Objects[1].Name)
		c.CtlOK("backup", "keep", lost, "--until", "2999-01-01") // any job causes another check
		awaitUnhealthy(c, "could not be rebuilt", lost, "missing")
	})
}

func TestARebuiltClusterTakesItsOwnFirstBackup(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	_, url := cluster.EmptyRepository(t)
	spec := rebuiltFrom(url, "if_exists = true")
	c := cluster.NewHealthy(t, spec)
	lost := c.BackUp()
	c.StopPostgres("a")
	rebuilt := newEmptyCluster(t, spec)
	rebuilt.CtlOK("backup", "claim", "--auto-approve")
	if first := rebuilt.BackUp(); first == lost {
		t.Errorf("the backup of the lost cluster, %s, was reported as the new one", lost)
	}
}

func TestABackupOfADamagedDatabaseCanBeRestored(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	_, url := cluster.EmptyRepository(t)
	c := cluster.NewHealthy(t, cluster.OneNode.WithBackups(cluster.RepositoryAt(url)))
	mark(t, c, "a", "unrelated")
	c.Exec("a", "CREATE FUNCTION f(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN n; END'")
	c.Exec("a", "CREATE TABLE numbers AS SELECT generate_series(1, 100) AS n")
	c.Exec("a", "CREATE INDEX outdated ON numbers (f(n))")
	c.Exec("a", "CREATE OR REPLACE FUNCTION f(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN -n; END'")
	want, id := c.Contents("a"), c.BackUp()
	c.CtlFails([]string{"public.outdated"}, "backup", "verify")
	r := c.Ctl("backup", "restore", "--auto-approve")
	if r.Code != 0 || !cluster.HasLine(r.Stdout+r.Stderr, []string{"Warning", id, "public.outdated"}) {
		t.Fatalf("the restore should succeed with a warning: %s", r)
	}
	checkContents(t, c, want)
	if text := c.CtlOK("status"); !cluster.HasLine(text, []string{id, "can be restored", "public.outdated", "REINDEX"}) {
		t.Errorf("ramctrl status:\n%s", text)
	}
	c.Extract("--table", "marks", "--to-backup-end")
	c.CheckValue("SELECT name FROM marks_restored", "unrelated")

	c.Part("a backup with an invalid page is broken", func(t *testing.T) {
		c.Exec("a", "CREATE TABLE damaged AS SELECT 'sound' AS page")
		c.Exec("a", "CHECKPOINT")
		path := filepath.Join(c.DataDir("a"), c.Query("a", "SELECT pg_relation_filepath('damaged')")[0])
		page, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		// A backup accepts a wrong checksum only if the page's LSN is within the backup's WAL. The backup's first
		// checkpoint uses the segment after the switch, so that WAL normally begins with the following one.
		const withinNextBackup = "SELECT (pg_current_wal_lsn() + pg_size_bytes(current_setting('wal_segment_size')) + 128)::text"
		c.Until("a backup has accepted the page", func() bool {
			c.Exec("a", "SELECT pg_switch_wal()")
			lsn, err := pg.ParseLSN(c.Query("a", withinNextBackup)[0])
			if err != nil {
				t.Fatal(err)
			}
			binary.NativeEndian.PutUint32(page, uint32(lsn>>32))
			binary.NativeEndian.PutUint32(page[4:], uint32(lsn))
			if err := os.WriteFile(path, page, 0o600); err != nil {
				t.Fatal(err)
			}
			return c.Ctl("backup", "create", "--full").Code == 0
		})
		broken := slices.MaxFunc(backups(c), func(a, b stored) int { return strings.Compare(a.ID, b.ID) }).ID
		c.CtlFails([]string{"invalid checksums"}, "backup", "verify", broken)
		if list := c.CtlOK("backup", "list"); !cluster.HasLine(list, []string{broken, "BROKEN"}) {
			t.Errorf("ramctrl backup list:\n%s", list)
		}
	})

	// The rebuild uses the earlier backup, and the WAL that created the page.
	c.StopPostgres("a")
	rebuilt := newEmptyCluster(t, rebuiltFrom(url, ""))
	rebuilt.CheckValue("SELECT count(*)::text FROM numbers", "100")
	rebuilt.CheckValue("SELECT page FROM damaged", "sound")
}

func TestARestoreCanBeReversed(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	dir, url := cluster.EmptyRepository(t)
	spec := cluster.OneNode.WithBackups(cluster.RepositoryAt(url))
	spec.Cluster = strings.Replace(spec.Cluster, "  schedule =", keepLast(1)+"\n  schedule =", 1)
	c := cluster.NewHealthy(t, spec)
	periodStart := c.BackUp() // otherwise the next one would keep its WAL
	mark(t, c, "a", "first")
	first := c.BackUp()
	c.CtlOK("backup", "keep", first, "--until", "2999-01-01")
	mark(t, c, "a", "second")
	verified := c.BackUp()
	c.Until("the WAL after the first backup has expired", func() bool { return backupOf(c, first).Standalone })
	c.AwaitConverged()
	c.CtlOK("backup", "delete", periodStart, "--auto-approve")
	c.CtlOK("backup", "verify", verified)
	last := c.BackUp()
	mark(t, c, "a", "third")
	before := c.Contents("a")
	c.CtlOK("backup", "point", "before-the-restore")
	c.Restore("--backup", first, "--to-backup-end")
	mark(t, c, "a", "after the restore")

	checkKept := func(t *testing.T) {
		c.AwaitConverged()
		list := backups(c)
		for _, id := range []string{first, verified, last} {
			if !slices.ContainsFunc(list, func(b stored) bool { return b.ID == id }) {
				t.Errorf("backup %s was deleted", id)
			}
		}
	}
	c.Part("no backup is deleted", checkKept)
	var next string
	c.Part("a backup follows", func(*testing.T) {
		c.Until("a new backup is done", func() bool {
			s, _ := c.Status()
			if b := s.Backups; b != nil && len(b.Running) == 0 && b.Last != nil && b.Last.Timeline > 1 {
				next = b.Last.ID
			}
			return next != ""
		})
	})
	c.Part("that backup displaces none", checkKept)
	c.Part("the backup that reverses the restore cannot be deleted", func(*testing.T) {
		c.CtlFails([]string{"needed to reverse a restore"}, "backup", "delete", "--auto-approve", last)
	})
	t.Run("a rebuild does not depend on that backup", func(t *testing.T) {
		c.ArchiveWAL()
		if next != "" {
			removeFromRepository(t, dir, "*", next, "backup.json")
		}
		rebuilt := newEmptyCluster(t, rebuiltFrom(url, ""))
		rebuilt.CheckValue("SELECT string_agg(name, ', ') FROM marks", "first, after the restore")
	})
	c.Part("a later restore point is restored", func(t *testing.T) {
		c.Restore("--to-point", "before-the-restore")
		checkContents(t, c, before)
		if s, _ := c.Status(); s.Backups.Last == nil || s.Backups.Last.ID != last {
			t.Errorf("the last backup in the status is %+v, want %s", s.Backups.Last, last)
		}
	})
}
