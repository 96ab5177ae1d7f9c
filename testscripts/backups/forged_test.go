package backups

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// forgedBackupsAreRejected publishes forged backups in the encrypted repository of a single-node cluster.
func forgedBackupsAreRejected(c *cluster.Cluster, url, key string) func(t *testing.T) {
	return func(t *testing.T) {
		rootOwned := filepath.Join(c.Dir("a"), "system")
		if err := os.Mkdir(rootOwned, 0o755); err != nil {
			t.Fatal(err)
		}
		want := c.Contents("a")
		authentic := c.BackUp()
		forged := cluster.NewForger(t, url, key).Publish(authentic, "nightly", filepath.Join(rootOwned, "cron.service.d"),
			"10-own.conf")

		text := c.CtlOK("backup", "list")
		if !cluster.HasLine(text, []string{forged, "NOT AUTHENTIC"}) ||
			cluster.HasLine(text, []string{authentic, "NOT AUTHENTIC"}) {
			t.Errorf("ramctrl backup list:\n%s", text)
		}
		c.CtlFails([]string{forged, "not authenticated", "allow_unauthenticated"}, "backup", "restore", "--backup",
			forged, "--to-backup-end", "--auto-approve")
		c.CtlFails([]string{forged, "not authenticated"}, "backup", "verify", forged)
		// A forged next WAL segment stops neither archiving nor recovery.
		f := cluster.NewForger(t, url, key)
		c.Exec("a", "SELECT pg_create_restore_point('forged')::text") // ensures that a new segment has begun
		next, err := pg.ParseWALFile(c.Query("a", "SELECT pg_walfile_name(pg_current_wal_insert_lsn())")[0])
		f.Must(err)
		segmentSize, err := strconv.ParseInt(c.Query("a",
			"SELECT setting FROM pg_settings WHERE name = 'wal_segment_size'")[0], 10, 64)
		f.Must(err)
		for n := range uint64(6) {
			name, err := backup.WALName(pg.SegmentName(next.Timeline, next.Number(segmentSize)+n, segmentSize))
			f.Must(err)
			f.Write(name, []byte("forged"))
		}
		c.Restore()
		checkContents(t, c, want)
		if replaced, err := f.Keyless.List(t.Context(), "refused/wal/"); err != nil || len(replaced) == 0 {
			t.Errorf("the archiver did not replace a forged segment: %v, %v", replaced, err)
		}
		if !strings.Contains(c.Log("a"), authentic) {
			t.Errorf("%s was not restored", authentic)
		}
		if created, err := os.ReadDir(rootOwned); err != nil || len(created) > 0 {
			t.Errorf("restoring the forged backup created %v, %v", created, err)
		}
		other := c.BackUp("--name", "other")
		if text := c.CtlOK("status"); !cluster.HasLine(text, []string{"not authentic", "ramctrl backup list"}) {
			t.Errorf("ramctrl status:\n%s", text)
		}
		c.CtlOK("backup", "delete", forged, other, "--auto-approve")
	}
}

// forgedBackupIsNotRoot restores standby b from a forged backup in an unencrypted repository, where ram cannot detect
// the forgery.
func forgedBackupIsNotRoot(c *cluster.Cluster, url string) func(t *testing.T) {
	return func(t *testing.T) {
		if os.Geteuid() != 0 {
			t.Skip("needs root")
		}
		rootOwned := filepath.Join(c.Dir("a"), "services")
		if err := os.Mkdir(rootOwned, 0o755); err != nil {
			t.Fatal(err)
		}
		forged := cluster.NewForger(t, url, "").Publish(c.BackUp(), "nightly", filepath.Join(rootOwned, "cron.service.d"),
			"PG_15_202209061/10-own.conf")
		c.CtlOK("reinit", "b", "--from", "backup", "--auto-approve", "--detach")
		c.AwaitLog("b", "'"+filepath.Join(rootOwned, "cron.service.d")+"'")
		if created, err := os.ReadDir(rootOwned); err != nil || len(created) > 0 {
			t.Errorf("restoring the forged backup created %v, %v", created, err)
		}
		c.CtlFails([]string{"node b may need the repository", "ramctrl nodes reinit b"}, "backup", "delete", forged, "--auto-approve")
		c.CtlOK("reinit", "b", "--auto-approve", "--detach")
		c.CheckHealthy()
		c.CtlOK("backup", "delete", forged, "--auto-approve")
		c.CheckHealthy()
	}
}

// An encrypted repository may have backups from before it had a key.
func TestUnauthenticatedBackupsNeedPermission(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	_, url := cluster.EmptyRepository(t)
	key := filepath.Join(t.TempDir(), "backup.key")
	spec := cluster.Spec{Nodes: []string{"a"}}.WithBackups(cluster.EncryptedRepository(url, key)).String()
	c := cluster.New(t, spec)
	c.CtlOK("backup", "keygen", "--out", key)
	c.Start("a")
	c.Apply("")
	c.CheckHealthy()
	original := c.BackUp()
	old := cluster.NewForger(t, url, key).Publish(original, "old", "", "")
	c.CtlFails([]string{old, "not authenticated", "allow_unauthenticated"}, "backup", "verify", old)
	current := c.BackUp()
	c.CtlOK("backup", "verify", current)
	c.CtlOK("backup", "delete", original, "--auto-approve")
	c.Apply(strings.Replace(spec, "    key_file", "    allow_unauthenticated = true\n    key_file", 1))
	c.CtlOK("backup", "verify", old)
	c.CtlFails([]string{"no backup would be left"}, "backup", "delete", current, "--auto-approve")
	c.Apply(spec)
	if text := c.CtlOK("backup", "list"); !cluster.HasLine(text, []string{old, "NOT AUTHENTIC"}) {
		t.Errorf("ramctrl backup list:\n%s", text)
	}
}
