package backups

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// awaitBackupCount waits until the repository has n backups, and no job runs.
func awaitBackupCount(c *cluster.Cluster, n int) {
	c.Until("ram has taken a backup", func() bool {
		s, _ := c.Status()
		return s.Backups != nil && s.Backups.Count == n && len(s.Backups.Running) == 0
	})
}

func awaitHealth(c *cluster.Cluster) {
	c.Until("ramctrl health succeeds", func() bool { return c.Health().Code == 0 })
}

func TestDamagedWALIsALastingFact(t *testing.T) {
	t.Parallel()
	dir, url := cluster.EmptyRepository(t)
	c := cluster.NewHealthy(t, cluster.OneNode.WithBackups(cluster.RepositoryAt(url)))
	first := c.BackUp()
	want, before := betweenMarks(t, c)
	c.Exec("a", "SELECT pg_logical_emit_message(false, 'spans segments', repeat('x', 34 << 20))")
	c.ArchiveWAL()
	inGap := mark(t, c, "a", "in the gap").Format(time.RFC3339Nano)
	segment := c.Query("a", "SELECT pg_walfile_name(pg_switch_wal())")[0]
	mark(t, c, "a", "after the gap")
	c.ArchiveWAL()
	c.CtlOK("backup", "verify", "--quick", "--all")
	object := filepath.Join(dir, "wal", segment[:8], segment[:16], segment+".zst")
	flipBit(t, object)

	checkReported := func(t *testing.T) {
		if r := c.Health(); r.Code != 1 || !cluster.HasLine(r.Stdout+r.Stderr, []string{"main is damaged", segment}) {
			t.Errorf("ramctrl health: %s", r)
		}
		if text := c.CtlOK("status"); !cluster.HasLine(text, []string{"verified", "DAMAGED"}) {
			t.Errorf("ramctrl status:\n%s", text)
		}
	}
	c.CtlFails([]string{segment, "damaged"}, "backup", "verify")
	c.Part("a failed verification counts", checkReported)
	c.Part("a backup ends the gap, but not the damage", func(t *testing.T) {
		awaitBackupCount(c, 2)
		c.CtlOK("backup", "verify", "--quick")
		checkReported(t)
		list := c.CtlOK("backup", "list")
		t.Log(list)
		cluster.CheckContains(t, list, "then a gap at WAL file "+segment, "to the present")
		if text := c.CtlOK("backup", "show", first); strings.Contains(text, "to the present") {
			t.Errorf("ramctrl backup show:\n%s", text)
		}
		c.CtlFails([]string{"cannot be reached", segment}, "backup", "restore", "--to-time", inGap, "--auto-approve")
	})
	c.Part("nor does a restart during an outage", func(t *testing.T) {
		withoutRepository(t, dir, func() {
			c.Kill9("a")
			c.Start("a")
			c.AwaitConverged()
			checkReported(t)
		})
	})
	c.Part("a repair does", func(t *testing.T) {
		flipBit(t, object)
		c.CtlOK("backup", "verify")
		awaitHealth(c)
	})
	c.Part("older WAL is read on request, and the time before the damage can be restored", func(t *testing.T) {
		flipBit(t, object)
		c.CtlFails([]string{segment, "damaged"}, "backup", "verify", "--quick", "--all")
		checkReported(t)
		c.Restore("--to-time", before)
		checkContents(t, c, want)
	})
}

func TestADamagedHistoryIsStoredAgainAndUnreadWALIsReported(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	dir, url := cluster.EmptyRepository(t)
	c := cluster.NewHealthy(t, cluster.OneNode.WithBackups(cluster.RepositoryAt(url)))
	first := c.BackUp()
	c.Restore()
	mark(t, c, "a", "on the second timeline")
	c.ArchiveWAL()
	histories, _ := filepath.Glob(filepath.Join(dir, "wal/history/*.history.zst"))
	flipBit(t, histories[0])

	c.Kill9("a")
	if err := os.WriteFile(filepath.Join(c.StateDir("a"), "wal-unread"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	c.Start("a")
	awaitBackupCount(c, 2)
	awaitHealth(c)
	cluster.CheckContains(t, c.CtlOK("status"), "wal_unread")
	c.CtlOK("backup", "verify", first, "--all")
	c.Until("the WAL counts as read", func() bool { return !strings.Contains(c.CtlOK("status"), "wal_unread") })
}

// packOf returns the path of a pack that a backup has added to the repository in dir.
func packOf(t *testing.T, dir, id string) string {
	t.Helper()
	packs, _ := filepath.Glob(filepath.Join(dir, "data", id, "*.pack*"))
	if len(packs) == 0 {
		t.Fatalf("backup %s has no pack", id)
	}
	return packs[0]
}

func TestAVerifiedBackupThatLosesAFileIsBroken(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	dir, url := cluster.EmptyRepository(t)
	c := cluster.NewHealthy(t, cluster.OneNode.WithBackups(cluster.RepositoryAt(url)))
	broken := c.BackUp()
	c.CtlOK("backup", "verify")
	intact := c.BackUp("--full", "--name", "intact")
	removeFromRepository(t, packOf(t, dir, broken))

	list := c.CtlOK("backup", "list")
	if !cluster.HasLine(list, []string{broken, " incomplete ", "BROKEN"}) || cluster.HasLine(list, []string{intact, "BROKEN"}) {
		t.Errorf("ramctrl backup list:\n%s", list)
	}
	if detail := backupOf(c, broken); detail.Invalid == "" || !detail.VerifiedAt.IsZero() {
		t.Errorf("ramctrl backup show: %+v", detail)
	}
	c.CtlFails([]string{"no backup would be left"}, "backup", "delete", intact, "--auto-approve")
	c.CtlOK("backup", "delete", broken, "--auto-approve")
	awaitHealth(c)
}

func TestARestoreRecordsTheDamageThatItFinds(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	checkRecordsDamage(t, "backup", "restore", "--full")
}

func TestAnExtractionRecordsTheDamageThatItFinds(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	checkRecordsDamage(t, "backup", "extract", "--table", "items")
}

// checkRecordsDamage runs a command of ramctrl on a backup, once for each kind of damaged object.
func checkRecordsDamage(t *testing.T, command ...string) {
	dir, url := cluster.EmptyRepository(t)
	c := cluster.NewHealthy(t, cluster.OneNode.WithBackups(cluster.RepositoryAt(url)))
	// The table fills most of the pack, and so contains its damage.
	c.Exec("a", "CREATE TABLE items AS SELECT sha512(int4send(n)) FROM generate_series(1, 150000) n")
	first := c.BackUp()
	c.ArchiveWAL()
	mark(t, c, "a", "in the damaged segment")
	segment := c.Query("a", "SELECT pg_walfile_name(pg_switch_wal())")[0]
	c.BackUp("--full", "--name", "second") // so that ram takes none
	c.ArchiveWAL()
	maps, _ := filepath.Glob(filepath.Join(dir, "backups", first, "map.*"))

	for _, object := range []struct{ kind, path, reported string }{
		{"a pack", packOf(t, dir, first), first},
		{"the map", maps[0], first},
		{"a segment", filepath.Join(dir, "wal", segment[:8], segment[:16], segment+".zst"), segment},
	} {
		c.Part(object.kind, func(t *testing.T) {
			flipBit(t, object.path)
			c.CtlFails([]string{"damaged"}, append(command, "--backup", first, "--auto-approve")...)
			if list := c.CtlOK("backup", "list"); !cluster.HasLine(list, []string{object.reported, "damaged"}) {
				t.Errorf("ramctrl backup list:\n%s", list)
			}
			awaitUnhealthy(c, "main is damaged", object.reported)
			flipBit(t, object.path)
			c.CtlOK("backup", "verify", "--quick", "--all")
			awaitHealth(c)
		})
	}
}

func TestABackupFromBeforeTheArchiveIsNoDamage(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	_, url := cluster.EmptyRepository(t)
	withoutArchive := cluster.OneNode
	withoutArchive.Cluster += cluster.RepositoryAt(url) +
		fmt.Sprintf("backup \"nightly\" {\n  repository = \"main\"\n  schedule = %q\n}\n", cluster.Never)
	c := cluster.NewHealthy(t, withoutArchive)
	first := c.BackUp()
	// The server would archive the segments that it still has.
	c.Until("the WAL of the backup is removed", func() bool {
		c.Exec("a", "SELECT pg_logical_emit_message(false, '', 'x')")
		c.Exec("a", "SELECT pg_switch_wal()")
		c.Exec("a", "CHECKPOINT")
		const query = "SELECT (min(name) = pg_walfile_name(pg_current_wal_lsn()))::text FROM pg_ls_waldir() WHERE length(name) = 24"
		return c.Query("a", query)[0] == "true"
	})
	c.Apply(cluster.OneNode.WithBackups(cluster.RepositoryAt(url)).String())
	c.ArchiveWAL()
	awaitBackupCount(c, 2)
	awaitHealth(c)
	c.CtlOK("backup", "verify", first, "--all")
	cluster.CheckContains(t, c.CtlOK("backup", "list"), "only the end of backup "+first)
}
