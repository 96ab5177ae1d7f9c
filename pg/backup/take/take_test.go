package take

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

const testID = "20260102T020000Z-nightly"

// newRepository returns a new repository in a temporary directory.
func newRepository(t testing.TB, compression string, encrypted bool) (*backup.Repository, backup.Config) {
	t.Helper()
	dir, err := os.MkdirTemp("", "ramtakerepository")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	c := backup.Config{URL: "file://" + dir, Compression: compression}
	if encrypted {
		//lint:ignore SA1019 ram's keys are X25519 keys.
		identity, err := age.GenerateX25519Identity()
		if err != nil {
			t.Fatal(err)
		}
		c.KeyFile = filepath.Join(t.TempDir(), "key")
		if err := os.WriteFile(c.KeyFile, []byte(identity.String()+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	repository, err := backup.Open(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { repository.Close() })
	if err := repository.Claim(t.Context(), backup.Owner{ClusterID: "1", SystemID: 1}); err != nil {
		t.Fatal(err)
	}
	return repository, c
}

// options returns the options to back up a server.
func options(t testing.TB, s *server, repository *backup.Repository) Options {
	t.Helper()
	return Options{
		Repository: repository, Connect: connector(s.conninfo("postgres")), User: systemUser(t), Workers: 3,
		ID: testID, Cluster: "orders", Node: "a", By: "test",
		SystemID: s.systemID(t), PackSize: 4 * pg.MB, Logger: zerolog.Nop(),
	}
}

// fill creates the tables that a restore must recover: one larger than a pack, one in a tablespace, an unlogged one,
// and one for load to write to.
func fill(t *testing.T, s *server) {
	t.Helper()
	space := filepath.Join(s.dir, "space")
	mkdir(t, space, 0o700)
	s.sql(
		t, "CREATE TABLE large AS SELECT g, md5(g::text) FROM generate_series(1, 150000) g",
		"CREATE TABLESPACE elsewhere LOCATION '"+space+"'",
		"CREATE TABLE away TABLESPACE elsewhere AS SELECT g, md5(g::text) FROM generate_series(1, 1000) g",
		"CREATE UNLOGGED TABLE unlogged_rows AS SELECT generate_series(1, 1000) g",
		"CREATE TABLE load (n int PRIMARY KEY)",
		"CHECKPOINT",
	)
}

// contents returns a checksum of the tables that do not change.
func contents(t *testing.T, s *server) string {
	t.Helper()
	return s.sql(t, `SELECT (SELECT md5(string_agg(l::text, '' ORDER BY g)) FROM large l) || (SELECT md5(string_agg(a::text, '' ORDER BY g)) FROM away a)`)
}

// load inserts 1, 2, 3, ... in one transaction each, until the test ends. It returns a function
// that returns the largest committed number.
func load(t *testing.T, s *server) func() int64 {
	t.Helper()
	conn := s.connect(t)
	ctx, cancel := context.WithCancel(t.Context())
	var committed atomic.Int64
	done := make(chan struct{})
	go func() {
		defer close(done)
		for n := int64(1); ctx.Err() == nil; n++ {
			if _, err := conn.Exec(context.WithoutCancel(ctx), "INSERT INTO load VALUES ($1)", n); err != nil {
				return
			}
			committed.Store(n)
			time.Sleep(time.Millisecond)
		}
	}()
	t.Cleanup(func() { cancel(); <-done })
	waitFor(t, "some writes", func() bool { return committed.Load() > 100 })
	return committed.Load
}

func TestBackupRestoresToItsEnd(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	primary := startPrimary(t)
	fill(t, primary)
	standby := startStandby(t, primary)
	committed := load(t, primary)
	want := contents(t, primary)

	for _, test := range []struct {
		role        string
		server      *server
		compression string
		encrypted   bool
	}{
		{"primary", primary, "zstd", true},
		{"primary", primary, "lz4", false},
		{"standby", standby, "lz4", true},
		{"standby", standby, "none", false},
	} {
		t.Run(fmt.Sprintf("%s, %s, encrypted %v", test.role, test.compression, test.encrypted), func(t *testing.T) {
			repository, _ := newRepository(t, test.compression, test.encrypted)
			o := options(t, test.server, repository)
			seen := func() int64 {
				var n int64
				if err := test.server.connect(t).QueryRow(t.Context(), "SELECT coalesce(max(n), 0) FROM load").Scan(&n); err != nil {
					t.Fatal(err)
				}
				return n
			}
			before := seen()
			entry, err := Take(t.Context(), o)
			if err != nil {
				t.Fatal(err)
			}
			after := committed() + 1 // one may be committed and not yet counted
			checkEntry(t, test.server, o, entry, test.role, test.compression, test.encrypted)

			restored := restore(t, repository, entry)
			if got := contents(t, restored); got != want {
				t.Error("the tables differ")
			}
			if got := restored.sql(t, "SELECT count(*) FROM unlogged_rows"); got != "0" {
				t.Errorf("an unlogged table was restored with %s rows", got)
			}
			var n, last int64
			if err := restored.connect(t).QueryRow(t.Context(), "SELECT count(*), coalesce(max(n), 0) FROM load").Scan(&n, &last); err != nil {
				t.Fatal(err)
			}
			if n != last || last < before || last > after {
				t.Errorf("restored %d rows of the workload, up to %d; %d were committed before the backup and %d after it", n, last, before, after)
			}
		})
	}
}

func checkEntry(t *testing.T, s *server, o Options, e backup.Entry, role, compression string, encrypted bool) {
	t.Helper()
	list, err := o.Repository.Backups(t.Context())
	if err != nil || len(list) != 1 {
		t.Fatalf("the catalog: %v %v", list, err)
	}
	if diff := cmp.Diff(list[0], e, cmpopts.IgnoreFields(e, "Format")); diff != "" {
		t.Errorf("the returned entry differs from the published one: %s", diff)
	}
	type facts struct {
		ID, Name, Cluster, Node, By, Role, Compression string
		Encrypted                                      bool
		SystemID                                       pg.SystemID
		Timeline                                       pg.Timeline
		SegmentSize                                    int64
		Version, Tablespaces                           int
	}
	got := facts{
		e.ID, e.Name, e.Cluster, e.Node, e.By, e.Role, e.Compression, e.Encrypted, e.SystemID, e.Timeline, e.SegmentSize,
		e.Version, len(e.Tablespaces),
	}
	want := facts{testID, "nightly", "orders", "a", "test", role, compression, encrypted, o.SystemID, 1, 16 << 20, e.Version, 1}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	if !strings.HasPrefix(s.sql(t, "SHOW server_version"), e.ServerVersion) || !strings.HasPrefix(e.ServerVersion, fmt.Sprint(e.Version)) {
		t.Errorf("version %d, %q", e.Version, e.ServerVersion)
	}
	if e.StartLSN == 0 || e.StopLSN <= e.StartLSN || e.Finished.Before(e.Started) {
		t.Errorf("from %s to %s, %s to %s", e.StartLSN, e.StopLSN, e.Started, e.Finished)
	}
	if e.Tablespaces[0].Location != filepath.Join(s.dir, "space") {
		t.Errorf("tablespace %+v", e.Tablespaces[0])
	}
	objects, err := o.Repository.BackupObjects(t.Context(), e)
	var stored int64
	for _, object := range objects {
		if stored += object.Size; object.Plain > int64(o.PackSize) {
			t.Errorf("%s contains %d bytes, more than PackSize", object.Object, object.Plain)
		}
	}
	if err != nil || e.Stored != stored || e.Added != stored || e.PackCount < 5 || e.Method != backup.MethodFull {
		t.Errorf("%d packs with %d bytes, %v: %+v", e.PackCount, stored, err, e)
	}
	if got := s.sql(t, "SELECT count(*) FROM pg_replication_slots"); got != "0" {
		waitFor(t, "the slot to be dropped", func() bool { return s.sql(t, "SELECT count(*) FROM pg_replication_slots") == "0" })
	}
}

func TestMaxRateIsEnforced(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	s := startPrimary(t)
	repository, _ := newRepository(t, "lz4", false)
	o := options(t, s, repository)
	o.MaxRate = 16 * pg.MB
	reports := 0
	var last, total pg.Bytes
	o.Progress = func(d, of pg.Bytes) {
		if d < last || d > of {
			t.Errorf("progress is %s of %s; the previous report was %s", d, of, last)
		}
		reports, last, total = reports+1, d, of
	}
	begun := time.Now()
	entry, err := Take(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	took := time.Since(begun)
	entry.Size -= entry.SegmentSize // the WAL is not limited
	if atLeast := time.Duration(float64(entry.Size) / float64(16*pg.MB) * 0.8 * float64(time.Second)); took < atLeast {
		t.Errorf("%d bytes arrived in %s, faster than allowed", entry.Size, took)
	}
	if atMost := int(took/progressInterval) + 1; reports > atMost {
		t.Errorf("progress was reported %d times in %s", reports, took)
	}
	if reports < 3 || total < pg.Bytes(entry.Size)/4 {
		t.Errorf("progress was reported %d times, last as %s of %s", reports, last, total)
	}
}
