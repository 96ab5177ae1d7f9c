package testscripts

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/blocks"
	"github.com/ramhq/ram/pg/backup/ident"
	"github.com/ramhq/ram/testscripts/cluster"
)

// forger publishes backups with valid checksums, as an attacker with write access to the repository could.
type forger struct {
	t    *testing.T
	from *backup.Repository
	to   *backup.Repository // the same repository, without a key
}

func newForger(t *testing.T, url, key string) forger {
	t.Helper()
	open := func(key string) *backup.Repository {
		r, err := backup.Open(t.Context(), backup.Config{URL: url, KeyFile: key})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { r.Close() })
		return r
	}
	return forger{t, open(key), open("")}
}

func (f forger) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f forger) write(name string, text []byte) backup.Stored {
	f.t.Helper()
	w, err := f.to.Create(f.t.Context(), name, backup.CreateOptions{})
	f.must(err)
	defer w.Abort()
	_, err = w.Write(text)
	f.must(err)
	stored, err := w.Commit()
	f.must(err)
	return stored
}

// publish publishes a copy of a backup with the current time. If location is not empty, the copy also has a tablespace
// at that location, which contains file.
func (f forger) publish(original, name, location, file string) (id string) {
	f.t.Helper()
	e, err := f.from.Backup(context.Background(), original)
	f.must(err)
	now := time.Now().Add(time.Second).UTC() // later than the original
	id, err = ident.NewID(now, name)
	f.must(err)
	from, err := blocks.Open(f.t.Context(), f.from, e)
	f.must(err)
	defer from.Close()
	w, err := blocks.Begin(f.t.Context(), f.to, blocks.Options{ID: id})
	f.must(err)
	defer w.Close()
	for original, err := range from.Files(f.t.Context()) {
		f.must(err)
		f.must(f.copy(from, w, original))
	}
	if location != "" {
		const content = "[Service]\nExecStartPre=/tmp/own\n"
		e.Tablespaces = append(e.Tablespaces, backup.Tablespace{OID: 99999, Location: location})
		_, err := w.AddFile("pg_tblspc/99999/"+file, int64(len(content)), strings.NewReader(content))
		f.must(err)
	}
	f.must(w.Finish())
	e.Name, e.Started, e.Finished = name, now, now
	_, err = w.Publish(e)
	f.must(err)
	return id
}

func (f forger) copy(from *blocks.Backup, to *blocks.Writer, file blocks.File) error {
	if file.Dir {
		return to.AddDir(file.Path)
	}
	content := &blocks.Buffer{Data: make([]byte, file.Size)}
	for block := range file.Blocks() {
		content.Blocks = append(content.Blocks, block)
	}
	f.must(from.Read(f.t.Context(), []blocks.Request{{File: file, To: content}}, 1))
	_, err := to.AddFile(file.Path, file.Size, bytes.NewReader(content.Data))
	return err
}

// forgedBackupsAreRejected publishes forged backups in the encrypted repository of a single-node cluster.
func forgedBackupsAreRejected(c *cluster.Cluster, url, key string) func(t *testing.T) {
	return func(t *testing.T) {
		rootOwned := filepath.Join(c.Dir("a"), "system")
		if err := os.Mkdir(rootOwned, 0o755); err != nil {
			t.Fatal(err)
		}
		want := c.Contents("a")
		authentic := backUp(c)
		forged := newForger(t, url, key).publish(authentic, "nightly", filepath.Join(rootOwned, "cron.service.d"),
			"10-own.conf")

		text := c.CtlOK("backup", "list")
		if !lineWith(text, []string{forged, "NOT AUTHENTIC"}) || lineWith(text, []string{authentic, "NOT AUTHENTIC"}) {
			t.Errorf("ramctrl backup list:\n%s", text)
		}
		c.CtlFails([]string{forged, "not authenticated", "allow_unauthenticated"}, "backup", "restore", "--backup",
			forged, "--to-backup-end", "--auto-approve")
		c.CtlFails([]string{forged, "not authenticated"}, "backup", "verify", forged)
		// A forged next WAL segment stops neither archiving nor recovery.
		f := newForger(t, url, key)
		c.Exec("a", "SELECT pg_create_restore_point('forged')::text") // ensures that a new segment has begun
		next, err := pg.ParseWALFile(c.Query("a", "SELECT pg_walfile_name(pg_current_wal_insert_lsn())")[0])
		f.must(err)
		segmentSize, err := strconv.ParseInt(c.Query("a",
			"SELECT setting FROM pg_settings WHERE name = 'wal_segment_size'")[0], 10, 64)
		f.must(err)
		for n := range uint64(6) {
			name, err := backup.WALName(pg.SegmentName(next.Timeline, next.Number(segmentSize)+n, segmentSize))
			f.must(err)
			f.write(name, []byte("forged"))
		}
		restore(t, c)
		checkContents(t, c, want)
		if replaced, err := f.to.List(t.Context(), "refused/wal/"); err != nil || len(replaced) == 0 {
			t.Errorf("the archiver did not replace a forged segment: %v, %v", replaced, err)
		}
		if !strings.Contains(c.Log("a"), authentic) {
			t.Errorf("%s was not restored", authentic)
		}
		if created, err := os.ReadDir(rootOwned); err != nil || len(created) > 0 {
			t.Errorf("restoring the forged backup created %v, %v", created, err)
		}
		other := backUp(c, "--name", "other")
		if text := c.CtlOK("status"); !lineWith(text, []string{"not authentic", "ramctrl backup list"}) {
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
		forged := newForger(t, url, "").publish(backUp(c), "nightly", filepath.Join(rootOwned, "cron.service.d"),
			"PG_15_202209061/10-own.conf")
		c.CtlOK("reinit", "b", "--from", "backup", "--auto-approve", "--detach")
		c.AwaitLog("b", "'"+filepath.Join(rootOwned, "cron.service.d")+"'")
		if created, err := os.ReadDir(rootOwned); err != nil || len(created) > 0 {
			t.Errorf("restoring the forged backup created %v, %v", created, err)
		}
		c.CtlOK("backup", "delete", forged, "--auto-approve")
		c.CheckHealthy()
	}
}

// unauthenticatedBackups checks how an encrypted repository treats a backup without an authentication code. It replaces
// the backup whose ID is original with an unauthenticated copy. The repository must have no other backup. spec is the
// current spec.
func unauthenticatedBackups(c *cluster.Cluster, url, key, original, spec string) func(t *testing.T) {
	return func(t *testing.T) {
		old := newForger(t, url, key).publish(original, "old", "", "")
		c.CtlFails([]string{old, "not authenticated", "allow_unauthenticated"}, "backup", "verify", old)
		current := backUp(c)
		c.CtlOK("backup", "verify", current)
		c.CtlOK("backup", "delete", original, "--auto-approve")
		c.Apply(strings.Replace(spec, "    key_file", "    allow_unauthenticated = true\n    key_file", 1))
		c.CtlOK("backup", "verify", old)
		c.CtlFails([]string{"no backup would be left"}, "backup", "delete", current, "--auto-approve")
		c.Apply(spec)
		if text := c.CtlOK("backup", "list"); !lineWith(text, []string{old, "NOT AUTHENTIC"}) {
			t.Errorf("ramctrl backup list:\n%s", text)
		}
	}
}
