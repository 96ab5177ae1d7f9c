package backups

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// newKey generates a key with ramctrl and returns its path.
func newKey(t *testing.T, c *cluster.Cluster) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "backup.key")
	c.CtlOK("backup", "keygen", "--out", path)
	return path
}

func TestRepositoryFailures(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	dir, url := cluster.EmptyRepository(t)
	c := cluster.New(t, cluster.OneNode.String())
	key := newKey(t, c)
	c.SetSpec(cluster.OneNode.WithBackups(cluster.EncryptedRepository(url, key)).String())
	c.Start("a")
	c.Apply("")
	c.CheckHealthy()
	workload.CreateAccounts(c, "a", 2)
	c.Until("ramctrl health warns that there is no backup", func() bool {
		health := c.Ctl("health")
		return health.Code == 0 && strings.Contains(health.Stdout+health.Stderr, "no backup yet")
	})
	good := c.BackUp()

	c.Part("during an outage writes continue, status reports it, and the backlog drains", func(t *testing.T) {
		withoutRepository(t, dir, func() {
			for range 5 {
				c.Write()
				c.Query("a", "SELECT pg_switch_wal()::text")
			}
			c.Await("status reports the problem", func(s status.Status) error {
				a := s.Backups.Archive
				if a == nil || a.Backlog < 5 || !strings.Contains(a.Failure, "is its file system mounted?") {
					return fmt.Errorf("archive %+v", a)
				}
				return nil
			})
			text := c.CtlOK("status")
			if !cluster.HasLine(text, []string{"archive", "not archived yet", "is its file system mounted?"}) {
				t.Errorf("ramctrl status:\n%s", text)
			}
			c.CtlFails([]string{"failed on a", dir, "is its file system mounted?", "ramctrl backup create"},
				"backup", "create")
			c.AwaitEvent(0, "failed: back up nightly", "is its file system mounted?")
			var listed struct{ Operations []state.Operation }
			c.CtlJSON(&listed, "operation", "list", "--kind", "backup")
			if job := listed.Operations[len(listed.Operations)-1]; job.Outcome != state.OutcomeFailed {
				t.Errorf("the latest job is %+v", job)
			}
			checkPointWarns(t, c, "not-archived", "WAL archiving fails")
			c.CtlFails([]string{dir, "is its file system mounted?"}, "backup", "list")
			c.CtlFails([]string{dir, "is its file system mounted?"}, "backup", "restore", "--auto-approve")
			if _, err := os.Stat(dir); err == nil {
				t.Errorf("%s was recreated", dir)
			}
		})
		c.Await("the backlog has drained", func(s status.Status) error {
			if a := s.Backups.Archive; a == nil || a.Backlog > 0 || a.Failure != "" {
				return fmt.Errorf("archive %+v", a)
			}
			return nil
		})
		c.ArchiveWAL()
		if detail := backupOf(c, good); detail.Range == nil || detail.Range.Gap != "" || detail.Range.To <= detail.StopLSN {
			t.Errorf("recovery range %+v of %+v", detail.Range, detail)
		}
	})
	c.Part("the repository is unreadable without the key", func(t *testing.T) {
		if err := filepath.WalkDir(dir, func(path string, entry os.DirEntry, err error) error {
			if err != nil || entry.IsDir() || strings.HasSuffix(path, ".json") {
				return err
			}
			text, err := os.ReadFile(path)
			if !bytes.HasPrefix(text, []byte("age-encryption.org/v1")) {
				t.Errorf("%s is not encrypted", path)
			}
			return err
		}); err != nil {
			t.Fatal(err)
		}
	})
	c.Part("a wrong or missing key is reported", func(t *testing.T) {
		original, err := os.ReadFile(key)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(newKey(t, c), key); err != nil {
			t.Fatal(err)
		}
		// The problem is reported although no backup or restore has used the new key.
		const want = "the newest backup in repository main cannot be restored on a"
		c.Until("ramctrl health reports that nothing can be restored", func() bool {
			health := c.Health()
			return health.Code == 1 && cluster.HasLine(health.Stdout+health.Stderr, []string{want, good, "no matching key"})
		})
		if text := c.CtlOK("status"); !cluster.HasLine(text, []string{want}) {
			t.Errorf("ramctrl status:\n%s", text)
		}
		c.CtlFails([]string{"failed on a", "no matching key"}, "backup", "verify", good)
		if err := os.Remove(key); err != nil {
			t.Fatal(err)
		}
		c.CtlFails([]string{key}, "backup", "create")
		c.CtlFails([]string{key}, "backup", "verify", good)
		if err := os.WriteFile(key, original, 0o600); err != nil {
			t.Fatal(err)
		}
		c.CtlOK("backup", "verify", good)
		c.Until("ramctrl health succeeds again", func() bool { return c.Ctl("health").Code == 0 })
	})
	c.Part("a flipped bit is detected, and the backup is marked as invalid", func(t *testing.T) {
		bad := c.BackUp("--name", "flipped")
		detail := backupOf(c, bad)
		if !detail.Encrypted || len(detail.Objects) == 0 {
			t.Fatalf("backup %+v", detail)
		}
		object := detail.Objects[0].Name
		flipBit(t, filepath.Join(dir, object))
		for _, flag := range []string{"--quick", "--quick=false"} {
			c.CtlFails([]string{bad, object, "damaged"}, "backup", "verify", bad, flag)
			if detail = backupOf(c, bad); !strings.Contains(detail.Invalid, object) {
				t.Errorf("after verify %s the backup has Invalid = %q", flag, detail.Invalid)
			}
			if s, _ := c.Status(); s.Backups.Last.ID != good || s.Backups.Count != 2 {
				t.Errorf("after verify %s the status is %+v", flag, s.Backups)
			}
		}
		if text := c.CtlOK("status"); !cluster.HasLine(text, []string{bad, "cannot be restored"}) {
			t.Errorf("ramctrl status does not report the broken backup:\n%s", text)
		}
		c.CtlFails([]string{bad, object}, "backup", "restore", "--backup", bad, "--to-backup-end", "--auto-approve")
		checkNoSiblingDirs(t, c)
	})
	c.Part("the cluster is restored from the intact backup", func(t *testing.T) {
		want := c.Contents("a")
		c.Restore()
		checkContents(t, c, want)
	})
	c.Part("a missing pack breaks the backups that share it, but not the next one", func(t *testing.T) {
		parent, child := c.BackUp("--name", "parent", "--full"), c.BackUp("--name", "child")
		objects := backupOf(c, child).Objects
		i := slices.IndexFunc(objects, func(o storedObject) bool { return strings.HasPrefix(o.Name, "data/"+parent) })
		if i < 0 {
			t.Fatalf("backup %s shares nothing with %s: %v", child, parent, objects)
		}
		c.CtlOK("pause") // or ram might take the next backup itself
		if err := os.Remove(filepath.Join(dir, objects[i].Name)); err != nil {
			t.Fatal(err)
		}
		c.CtlFails([]string{objects[i].Name, "affected backups: " + parent + ", " + child}, "backup", "verify", child,
			"--quick")
		if detail := backupOf(c, parent); !strings.Contains(detail.Invalid, objects[i].Name) {
			t.Errorf("the parent has Invalid = %q", detail.Invalid)
		}
		next := c.BackUp("--name", "next")
		c.CtlOK("resume")
		c.CtlOK("backup", "delete", parent, child, "--auto-approve")
		c.CtlOK("backup", "verify", next, "--quick")
		c.CtlOK("backup", "delete", next, "--auto-approve")
	})
	c.Part("truncated WAL is replaced if possible, and otherwise a restore is rejected in advance", func(t *testing.T) {
		truncatedWAL(t, c, dir)
	})
	c.Part("a forged backup is listed and rejected, and does not hide an authentic one",
		forgedBackupsAreRejected(c, url, key))
	c.Part("the key is changed, and the old one is retired", func(t *testing.T) {
		old, err := os.ReadFile(key)
		if err != nil {
			t.Fatal(err)
		}
		added, err := os.ReadFile(newKey(t, c))
		if err != nil {
			t.Fatal(err)
		}
		// ramd restarts its WAL service when the key file changes, and creates the socket again.
		listening := func() (since time.Time) {
			c.Until("the WAL service listens", func() bool {
				info, err := os.Stat(filepath.Join(c.StateDir("a"), "run", "wal.sock"))
				if err == nil {
					since = info.ModTime()
				}
				return err == nil
			})
			return since
		}
		before := listening()
		if err := os.WriteFile(key, slices.Concat(added, old), 0o600); err != nil {
			t.Fatal(err)
		}
		c.Until("ramd uses the new key", func() bool { return !listening().Equal(before) })
		c.BackUp()
		if err := os.WriteFile(key, added, 0o600); err != nil {
			t.Fatal(err)
		}
		mark(t, c, "a", "with the new key")
		want := c.Contents("a")
		c.Restore()
		checkContents(t, c, want)
	})
}

// checkPointWarns creates a restore point, which must succeed with a warning.
func checkPointWarns(t *testing.T, c *cluster.Cluster, name, warning string) {
	t.Helper()
	if r := c.Ctl("backup", "point", name); r.Code != 0 ||
		!cluster.HasLine(r.Stderr, []string{"cannot be restored", warning}) {
		t.Errorf("ramctrl backup point should warn of %q: %s", warning, r)
	}
}

// truncatedWAL truncates a segment in the encrypted repository of a cluster with the single node a.
func truncatedWAL(t *testing.T, c *cluster.Cluster, dir string) {
	t.Helper()
	c.BackUp()
	want, target := betweenMarks(t, c)
	c.Query("a", "SELECT pg_switch_wal()::text")
	mark(t, c, "a", "in the truncated segment")
	segment := c.Query("a", "SELECT pg_walfile_name(pg_switch_wal())")[0]
	statusFile := filepath.Join(c.DataDir("a"), "pg_wal", "archive_status", segment)
	truncate := func() {
		c.Until(segment+" is archived", func() bool {
			_, err := os.Stat(statusFile + ".done")
			// While the segment has a marker in wal-ahead, archive_command succeeds without calling ramd.
			_, markerErr := os.Stat(filepath.Join(c.StateDir("a"), "run", "wal-ahead", segment))
			return err == nil && markerErr != nil
		})
		object := filepath.Join(dir, "wal", segment[:8], segment[:16], segment+".zst.age")
		info, err := os.Stat(object)
		if err == nil {
			err = os.Truncate(object, info.Size()-10)
		}
		if err != nil {
			t.Fatal(err)
		}
	}

	// PostgreSQL requests the segment again, as after an upload that was interrupted.
	truncate()
	if err := os.Rename(statusFile+".done", statusFile+".ready"); err != nil {
		t.Fatal(err)
	}
	if r := c.Ctl("backup", "point", "repaired"); r.Code != 0 || strings.Contains(r.Stderr, "Warning") {
		t.Errorf("ramctrl backup point after the segment was archived again: %s", r)
	}

	truncate()
	checkPointWarns(t, c, "unreachable", segment)
	started := c.StartedAt("a")
	c.CtlOK("pause") // or ram would end the gap with a backup, once a restore has found it
	for _, flags := range [][]string{
		nil,
		{"--to-point", "repaired"},
		{"--to-time", time.Now().UTC().Format(time.RFC3339Nano)},
	} {
		c.CtlFails([]string{"cannot be reached", segment, "damaged"},
			append([]string{"backup", "restore", "--auto-approve"}, flags...)...)
	}
	if diff := cmp.Diff(started, c.StartedAt("a")); diff != "" {
		t.Errorf("PostgreSQL was restarted (-before +after):\n%s", diff)
	}
	c.CtlOK("resume")
	// A target before the truncated segment can be reached, although PostgreSQL reads ahead.
	c.Restore("--to-time", target)
	checkContents(t, c, want)
}

// flipBit flips one bit in the middle of a file.
func flipBit(t *testing.T, path string) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	text[len(text)/2] ^= 1
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
}
