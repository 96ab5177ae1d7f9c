package basebackup_test

import (
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/node/basebackup"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/restore"
	"github.com/ramhq/ram/pg/backup/take"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

var settings = []string{"summarize_wal = on", "autovacuum = off", "wal_log_hints = on", "shared_buffers = '16MB'"}

// fixture is a primary with the table t, and an empty repository.
type fixture struct {
	primary    *pgtest.Node
	repository *backup.Repository
}

func newFixture(t *testing.T, major int) *fixture {
	t.Helper()
	return newFixtureWith(t, major, settings...)
}

func newFixtureWith(t *testing.T, major int, settings ...string) *fixture {
	t.Helper()
	f := &fixture{primary: pgtest.StartPrimaryOf(t, major, settings...)}
	f.exec(t, "CREATE TABLE public.t (id int PRIMARY KEY, v text DEFAULT repeat('x', 200))",
		"INSERT INTO public.t SELECT generate_series(1, 20000)", "VACUUM FREEZE public.t")
	var err error
	if f.repository, err = backup.Open(t.Context(), backup.Config{URL: "file://" + t.TempDir()}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.repository.Close() })
	owner := backup.Owner{Cluster: "test", ClusterID: "1", SystemID: pgtest.Inspect(t, f.primary).SystemID}
	if err := f.repository.Claim(t.Context(), owner); err != nil {
		t.Fatal(err)
	}
	return f
}

func (f *fixture) exec(t *testing.T, statements ...string) {
	t.Helper()
	for _, statement := range statements {
		f.primary.SQL(t, statement)
	}
}

func address(n *pgtest.Node) pg.Conninfo {
	return pg.Conninfo{"host": "127.0.0.1", "port": strconv.Itoa(n.Config.Port)}
}

func (f *fixture) request(t *testing.T, n *pgtest.Node) basebackup.Request {
	t.Helper()
	existing, err := f.repository.Backups(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	r := basebackup.Request{Server: n.Instance, Name: "test", Existing: existing, SummariesRequested: true, Options: take.Options{
		Repository: f.repository, SystemID: pgtest.Inspect(t, n).SystemID, Workers: 2,
	}}
	if n != f.primary {
		r.Primary = address(f.primary)
	}
	return r
}

// backUp takes a backup, and checks its method and that the reason for a fallback contains the given text.
func backUp(t *testing.T, r basebackup.Request, method backup.Method, fallback string) backup.Entry {
	t.Helper()
	got, err := r.Take(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if got.Method != method || !strings.Contains(got.Fallback, fallback) || (fallback == "") != (got.Fallback == "") {
		t.Errorf("the method is %s with the fallback %q, want %s with %q", got.Method, got.Fallback, method, fallback)
	}
	return got.Entry
}

// contents returns a digest of the table from a sequential scan, and its number of rows from an index-only scan.
func contents(t *testing.T, n *pgtest.Node) string {
	t.Helper()
	n.SQL(t, `CREATE OR REPLACE FUNCTION public.indexed() RETURNS bigint LANGUAGE sql
		SET enable_seqscan = off SET enable_bitmapscan = off AS 'SELECT count(id) FROM public.t WHERE id > 0'`)
	return n.SQL(t, "SELECT concat_ws(' ', public.indexed(), count(*), sum(hashtext(t::text))) FROM public.t")
}

// checkBackup is like backUp, and then restores the backup and compares it with the primary.
func (f *fixture) checkBackup(t *testing.T, n *pgtest.Node, method backup.Method, fallback string) backup.Entry {
	t.Helper()
	e := backUp(t, f.request(t, n), method, fallback)
	if got, want := contents(t, f.restore(t, e)), contents(t, f.primary); got != want {
		t.Errorf("the restored table is %q, want %q", got, want)
	}
	return e
}

// restore starts a primary on the files of a backup without tablespaces.
func (f *fixture) restore(t *testing.T, e backup.Entry) *pgtest.Node {
	t.Helper()
	restored := pgtest.New(t, "restored", pgtest.WithVersion(t, f.primary.Config.Major))
	if err := restored.Programs.User.MakeDir(restored.DataDir()); err != nil {
		t.Fatal(err)
	}
	o := restore.Options{Repository: f.repository, Entry: e, Dir: restored.DataDir(), User: restored.SystemUser()}
	if err := restore.Fetch(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	restored.Write(t, pgtest.Files("autovacuum = off", "wal_log_hints = on", "shared_buffers = '16MB'"))
	pgtest.Promote(t, restored.MustStart(t)) // a standby's backup starts as a standby
	return restored
}

const update = "UPDATE public.t SET v = repeat(chr(97 + (random() * 25)::int), 200) || id WHERE id % 1000 = 7"

func TestWALSummaries(t *testing.T) {
	f := newFixture(t, 18)
	a := f.primary
	full := backUp(t, f.request(t, a), backup.MethodFull, "")
	t.Run("a table that was truncated and extended with empty pages", func(t *testing.T) {
		f.exec(t, "DELETE FROM public.t WHERE id > 10000", "VACUUM public.t",
			"COPY public.t (id) FROM PROGRAM 'seq 30001 33000'")
		f.checkBackup(t, a, backup.MethodSummaries, "")
	})
	t.Run("only changed blocks are stored", func(t *testing.T) {
		f.exec(t, update)
		e := f.checkBackup(t, a, backup.MethodSummaries, "")
		if e.Added > full.Added/5 {
			t.Errorf("it added %d bytes, and a full backup %d", e.Added, full.Added)
		}
		if pages, err := basebackup.Compare(t.Context(), a.Instance, f.repository, e); err != nil || pages < 1000 {
			t.Errorf("the comparison read %d pages: %v", pages, err)
		}
	})
	t.Run("a new clone has no summaries, and then needs a checkpoint of the primary", func(t *testing.T) {
		f.exec(t, update, "SELECT pg_switch_wal()::text")
		b := a.StartStandby(t, "b", settings...)
		f.checkBackup(t, b, backup.MethodPages, "has no WAL summary")
		f.exec(t, update)
		f.checkBackup(t, b, backup.MethodSummaries, "")
		for range 2 { // the second time, the primary has written no WAL since the parent
			var log strings.Builder
			r := f.request(t, b)
			r.Options.Logger = zerolog.New(zerolog.SyncWriter(&log))
			if backUp(t, r, backup.MethodSummaries, ""); strings.Contains(log.String(), "without a checkpoint") {
				t.Errorf("the backup timed out waiting for a checkpoint:\n%s", &log)
			}
		}
	})
	t.Run("a summary that omits changes", func(t *testing.T) { detectsWrongSummary(t, f) })
	t.Run("a full backup on request", func(t *testing.T) {
		r := f.request(t, a)
		r.Full = true
		if e := backUp(t, r, backup.MethodFull, ""); e.Added != e.Stored {
			t.Errorf("it added %d of its %d bytes", e.Added, e.Stored)
		}
	})
	t.Run("a verification has failed for an unknown reason", func(t *testing.T) {
		if err := f.repository.SaveVerification(t.Context(), full.ID, backup.Verification{Error: "stale"}); err != nil {
			t.Fatal(err)
		}
		r := f.request(t, a)
		r.Existing = r.Existing[:len(r.Existing)-1] // exclude the later full backup
		backUp(t, r, backup.MethodFull, "")
	})
	t.Run("another cluster has claimed the repository", func(t *testing.T) {
		r := f.request(t, a)
		r.Options.ClusterID = "2"
		e := backUp(t, r, backup.MethodPages, "taken by another cluster")
		if e.ClusterID != "2" || e.ParentStartLSN != 0 {
			t.Errorf("the entry is %+v", e)
		}
		if err := f.repository.DeleteBackup(t.Context(), e.ID); err != nil {
			t.Fatal(err)
		}
	})
	t.Run("a damaged summary", func(t *testing.T) {
		replaceSummaries(t, f, []byte("damaged"))
		backUp(t, f.request(t, a), backup.MethodPages, "summary")
	})
	t.Run("checksums were enabled", func(t *testing.T) {
		for _, change := range []string{"--disable", "--enable"} {
			a.MustStop(t)
			args := []string{change, "--no-sync", "-D", a.DataDir()}
			if err := a.Programs.Run(t.Context(), program.Command{Program: "pg_checksums", Args: args}); err != nil {
				t.Fatal(err)
			}
			a.MustStart(t)
			f.exec(t, update)
			f.checkBackup(t, a, backup.MethodPages, "data_checksums has changed")
		}
	})
	t.Run("the release has a defect", func(t *testing.T) {
		r := f.request(t, a)
		r.SummariesRequested = false
		if release := pg.Release(pgtest.Probe(t, a).Version); !pg.DefectWALSummaries.Affects(release) {
			t.Skipf("optional: PostgreSQL %s does not have the defect", release)
		}
		backUp(t, r, backup.MethodPages, "can contain outdated pages")
	})
	t.Run("summaries are off", func(t *testing.T) {
		a.MustStop(t)
		a.Write(t, pgtest.Files())
		backUp(t, f.request(t, a.MustStart(t)), backup.MethodPages, "summarize_wal is off")
	})
}

// replaceSummaries changes the table, and then overwrites all of the primary's summaries.
func replaceSummaries(t *testing.T, f *fixture, content []byte) {
	t.Helper()
	f.exec(t, "UPDATE public.t SET v = v WHERE id % 10 = 3", "CHECKPOINT") // changes enough pages that every sample includes one
	server := f.primary.Replication
	source, err := server.BackupSource(t.Context())
	if err = errors.Join(err, server.AwaitSummaries(t.Context(), source.Redo)); err != nil {
		t.Fatal(err)
	}
	paths, _ := filepath.Glob(filepath.Join(f.primary.DataDir(), "pg_wal/summaries/*.summary"))
	for _, path := range paths {
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// detectsWrongSummary simulates a defect in PostgreSQL that no other check detects.
func detectsWrongSummary(t *testing.T, f *fixture) {
	empty := append(binary.NativeEndian.AppendUint32(nil, 0x652b137b), make([]byte, 24)...) // magic number, end mark
	empty = binary.NativeEndian.AppendUint32(empty, crc32.Checksum(empty, crc32.MakeTable(crc32.Castagnoli)))
	replaceSummaries(t, f, empty)

	r := f.request(t, f.primary)
	o := r.Options
	o.ID, o.Parent, o.Descendant = "20200101T000000Z-unchecked", &r.Existing[len(r.Existing)-1], 1
	o.Connect = f.primary.Sessions.Connect
	o.Summaries = &take.Summaries{
		Covering: func(context.Context, pg.Timeline, pg.LSN) ([]pg.WALSummary, error) { return nil, nil },
		Open:     func(string) (*os.File, error) { return nil, fs.ErrNotExist },
	}
	wrong, err := take.Take(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := basebackup.Compare(t.Context(), r.Server, f.repository, wrong); !errors.Is(err, take.ErrStale) {
		t.Errorf("the comparison of a wrong backup returned %v", err)
	}
	if err := f.repository.DeleteBackup(t.Context(), wrong.ID); err != nil {
		t.Fatal(err)
	}
	f.checkBackup(t, f.primary, backup.MethodPages, take.ErrStale.Error())
}

// The summaries of PostgreSQL 17.10 omit the visibility map's changes, so an index-only scan would return deleted rows.
func TestVisibilityMapIsCopiedWhole(t *testing.T) {
	f := newFixture(t, 17)
	backUp(t, f.request(t, f.primary), backup.MethodFull, "")
	f.exec(t, "DELETE FROM public.t WHERE id % 1000 = 7")
	f.checkBackup(t, f.primary, backup.MethodSummaries, "")
}

func TestParentEndedOnLosingSideOfFailover(t *testing.T) {
	f := newFixture(t, 18)
	b := f.primary.StartStandby(t, "b", settings...)
	r := f.request(t, f.primary)
	r.Options.Progress = onProgress(sync.OnceFunc(func() {
		b.AwaitReplay(t, f.primary)
		b.Write(t, pgtest.DetachedFiles(settings...))
		pgtest.Promote(t, b)
		f.exec(t, update, "CHECKPOINT")
	}))
	backUp(t, r, backup.MethodFull, "")
	f.primary = b
	f.exec(t, "SELECT pg_switch_wal()::text", "CHECKPOINT", "SELECT pg_switch_wal()::text") // past the parent's end
	f.checkBackup(t, b, backup.MethodPages, "abandoned")
	f.exec(t, update)
	backUp(t, f.request(t, b), backup.MethodSummaries, "")
}

func TestPromotionAtRecoveryTarget(t *testing.T) {
	f := newFixture(t, 18)
	b := f.primary.StartStandby(t, "b", settings...)
	backUp(t, f.request(t, f.primary), backup.MethodFull, "")
	f.exec(t, update)
	b.AwaitReplay(t, f.primary)
	b.SQL(t, "SELECT pg_wal_replay_pause()::text")
	pgtest.WaitFor(t, "the pause", func() bool { return b.SQL(t, "SELECT pg_get_wal_replay_pause_state()") == "paused" })
	f.exec(t, "SELECT pg_create_restore_point('target')::text", "DELETE FROM public.t WHERE id > 5000 OR id % 1000 = 7",
		"VACUUM public.t", "CHECKPOINT")
	source, err := f.primary.Replication.BackupSource(t.Context())
	if err = errors.Join(err, b.Replication.AwaitSummaries(t.Context(), source.Redo)); err != nil {
		t.Fatal(err)
	}
	b.MustStop(t)
	target := []string{"recovery_target_name = 'target'", "recovery_target_action = promote"}
	b.Write(t, pgtest.DetachedFiles(append(target, settings...)...))
	f.primary = b.MustStart(t)
	pgtest.WaitFor(t, "the promotion", func() bool { return b.SQL(t, "SELECT pg_is_in_recovery()::text") == "false" })
	f.checkBackup(t, b, backup.MethodPages, "beyond the end of the timeline")
	f.exec(t, update)
	backUp(t, f.request(t, b), backup.MethodSummaries, "")
}

func TestAnInPlaceTablespaceIsRestoredAndVerified(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	for _, major := range []int{15, 18} {
		t.Run(strconv.Itoa(major), func(t *testing.T) {
			f := newFixtureWith(t, major, "allow_in_place_tablespaces = on")
			f.exec(t, "CREATE TABLESPACE inside LOCATION ''",
				"CREATE TABLE public.placed TABLESPACE inside AS SELECT generate_series(1, 100)")
			entry := backUp(t, f.request(t, f.primary), backup.MethodFull, "")
			n := pgtest.New(t, "restored", pgtest.WithVersion(t, major))
			fetch := func(ctx context.Context, dir string) error {
				return restore.Fetch(ctx, restore.Options{Repository: f.repository, Entry: entry, Dir: dir, User: n.SystemUser()})
			}
			if _, err := n.Recovery.Restore(t.Context(), recovery.RestoreOptions{Generation: 1, Fetch: fetch, Files: pgtest.Files()}); err != nil {
				t.Fatal(err)
			}
			n.MustStart(t)
			if rows := n.SQL(t, "SELECT count(*)::text FROM public.placed"); rows != "100" {
				t.Errorf("the restored table has %s rows, want 100", rows)
			}

			file := f.primary.SQL(t, "SELECT pg_relation_filepath('public.placed')")
			_, err := n.Recovery.Verify(t.Context(), recovery.VerifyOptions{Fetch: func(ctx context.Context, dir string) error {
				return errors.Join(fetch(ctx, dir), os.Remove(filepath.Join(dir, file)))
			}})
			pgtest.WantError(t, err, recovery.ErrMissingFiles, "placed ("+file+");")
		})
	}
}
