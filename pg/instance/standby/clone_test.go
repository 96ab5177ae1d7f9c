package standby_test

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/standby"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestCloneStreamsFromItsSource(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a := pgtest.StartPrimary(t)
	a.SQL(t, "CREATE TABLE public.t AS SELECT 42 AS n")
	b := pgtest.New(t, "b").MustClone(t, a)

	cloned := pgtest.Inspect(t, b)
	if cloned.SystemID != pgtest.Inspect(t, a).SystemID || cloned.Generation != 2 || !cloned.Standby {
		t.Errorf("the clone is %+v, want a standby of generation 2 with the source's system identifier", cloned)
	}
	if got, err := b.Data.Conf.Read(); err != nil || got != pgtest.StandbyFiles(a, "ram_b") {
		t.Errorf("configuration: %v: %s", err, cmp.Diff(pgtest.StandbyFiles(a, "ram_b"), got))
	}
	pgtest.NoLeftovers(t, b)
	b.MustStart(t)
	pgtest.WaitFor(t, "streaming", func() bool { return pgtest.Probe(t, b).Receiver.Streaming() })
	if got := b.SQL(t, "SELECT n FROM public.t"); got != "42" {
		t.Errorf("the clone has %s, want 42", got)
	}
	source := pgtest.CloneOptions(t, a)
	for password, want := range map[string]bool{source.Password: true, "another": false} {
		if got, err := standby.AcceptsPassword(t.Context(), source.Source, password); got != want || err != nil {
			t.Errorf("the source accepts password %q: %t, %v", password, got, err)
		}
	}
	a.MustStop(t)
	if _, err := standby.AcceptsPassword(t.Context(), source.Source, source.Password); err == nil {
		t.Error("AcceptsPassword returned no error for a stopped server")
	}
}

// A node with such an extension cannot be rewound, so its clone must succeed. Before version 17, the server takes these
// files for damaged relations.
func TestCloneWithFilesThatAreNoRelations(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a := pgtest.StartPrimary(t)
	name := filepath.Join(filepath.Dir(a.SQL(t, "SELECT pg_relation_filepath('pg_class')")), "pgrn.0000000")
	content := append(make([]byte, 8), bytes.Repeat([]byte{1}, 8184)...)
	if err := a.SystemUser().WriteFile(filepath.Join(a.DataDir(), name), content); err != nil {
		t.Fatal(err)
	}
	b := pgtest.New(t, "b").MustClone(t, a)
	if got, err := os.ReadFile(filepath.Join(b.DataDir(), name)); err != nil || !bytes.Equal(got, content) {
		t.Errorf("the clone has %d bytes in %s, %v; want the source's %d", len(got), name, err, len(content))
	}
}

func TestCloneKeepsOldDirectoryUntilRemoved(t *testing.T) {
	a := pgtest.StartPrimary(t)
	b := pgtest.New(t, "b").MustClone(t, a)
	options := pgtest.CloneOptions(t, a)
	options.Generation = 3
	if err := b.Clone(t.Context(), options); err != nil {
		t.Fatal(err)
	}
	if got := pgtest.Inspect(t, b).Generation; got != 3 {
		t.Errorf("generation %d is in place, want 3", got)
	}
	old, marked, err := datadir.ReadMarker(sysuser.User{}, b.DataDir()+".ram-aside-1")
	if err != nil || !marked || old.Generation != 2 {
		t.Errorf("the replaced directory has marker %+v, %v; want generation 2", old, err)
	}
	t.Run("a clone of the same generation does nothing", func(t *testing.T) {
		options.Source = pg.Conninfo{"host": "127.0.0.1", "port": "1"}
		if err := b.Clone(t.Context(), options); err != nil {
			t.Error(err)
		}
	})
	retired := b.DataDir() + ".ram-removed-20260101T000000Z"
	if err := os.Mkdir(retired, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := b.Data.RemoveReplaced(t.Context(), datadir.KeepWAL{}); err != nil {
		t.Fatal(err)
	}
	beside, _ := filepath.Glob(b.DataDir() + ".*")
	if diff := cmp.Diff([]string{retired}, beside); diff != "" {
		t.Error(diff)
	}
}

func TestCloneErrors(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a := pgtest.StartPrimary(t)
	untouched := func(t *testing.T, n *pgtest.Node, want uint64) {
		t.Helper()
		if got := pgtest.Inspect(t, n); got.Generation != want {
			t.Errorf("generation %d is in place, want %d", got.Generation, want)
		}
		beside, _ := filepath.Glob(n.DataDir() + ".*")
		if len(beside) != 0 {
			t.Errorf("leftover files: %v", beside)
		}
	}
	t.Run("source of another cluster", func(t *testing.T) {
		b := pgtest.New(t, "b")
		o := pgtest.CloneOptions(t, a)
		o.SystemID++
		pgtest.WantError(t, b.Clone(t.Context(), o), datadir.ErrWrongSystem, "the server at 127.0.0.1", o.SystemID.String())
		untouched(t, b, 0)
	})
	t.Run("data directory of another cluster", func(t *testing.T) {
		b := pgtest.New(t, "b")
		if err := b.Init(t.Context(), datadir.InitOptions{Generation: 5, Files: pgtest.Files()}); err != nil {
			t.Fatal(err)
		}
		pgtest.WantError(t, b.Clone(t.Context(), pgtest.CloneOptions(t, a)), datadir.ErrWrongSystem, "move "+b.DataDir()+" away")
		untouched(t, b, 5)
	})
	t.Run("running server", func(t *testing.T) {
		pgtest.WantError(t, a.Clone(t.Context(), pgtest.CloneOptions(t, a)), datadir.ErrRunning, "stop it first")
		untouched(t, a, 1)
	})
	t.Run("wrong password", func(t *testing.T) {
		b := pgtest.New(t, "b")
		o := pgtest.CloneOptions(t, a)
		o.Password = "wrong"
		pgtest.WantError(t, b.Clone(t.Context(), o), nil, "password authentication failed")
		untouched(t, b, 0)
	})
	t.Run("unreachable source", func(t *testing.T) {
		b := pgtest.New(t, "b")
		o := pgtest.CloneOptions(t, a)
		o.Source["port"] = strconv.Itoa(pgtest.FreePort(t))
		pgtest.WantError(t, b.Clone(t.Context(), o), nil, "connect to the source of the clone", "refused")
		untouched(t, b, 0)
	})
	for name, create := range map[string]func(string) error{
		"postgresql.conf.bak": func(path string) error { return os.WriteFile(path, nil, 0) },
		"dumps":               func(path string) error { return os.Mkdir(path, 0) },
	} {
		t.Run("unreadable "+name, func(t *testing.T) {
			path := filepath.Join(a.DataDir(), name)
			if err := create(path); err != nil {
				t.Fatal(err)
			}
			defer os.Remove(path)
			pgtest.WantError(t, a.Data.CheckReadable(t.Context()), nil, "cannot read "+path)
			o := pgtest.CloneOptions(t, a)
			o.SourceNode = "a"
			pgtest.WantError(t, pgtest.New(t, "b").Clone(t.Context(), o), nil, "on node a cannot read "+name)
		})
	}
	// The last clone below shows that these do no harm.
	t.Run("unreadable files that a clone omits", func(t *testing.T) {
		err := errors.Join(
			os.WriteFile(filepath.Join(a.DataDir(), "pg_wal/notes"), nil, 0),
			os.WriteFile(filepath.Join(a.DataDir(), "pgsql_tmp1"), nil, 0),
			os.Symlink("pg_wal/notes", filepath.Join(a.DataDir(), "notes")),
			a.Data.CheckReadable(t.Context()),
		)
		if err != nil {
			t.Fatal(err)
		}
	})
	t.Run("no such slot", func(t *testing.T) {
		b := pgtest.New(t, "b")
		o := pgtest.CloneOptions(t, a)
		o.Slot, o.SourceNode = "missing", "a"
		pgtest.WantError(t, b.Clone(t.Context(), o), nil, "pg_basebackup", `replication slot "missing" does not exist`,
			"ramctrl logs --node a --source postgres")
		if got := pgtest.Inspect(t, b).State; got != pg.DirAbsent {
			t.Errorf("after the failure the directory is %s, want absent", got)
		}
		b.MustClone(t, a) // the leftovers do not block a retry
	})
}

// slowly limits the transfer rate, so that the clone takes some time.
func slowly(o standby.CloneOptions) standby.CloneOptions {
	o.MaxRate = pg.MB
	return o
}

func TestCanceledCloneReleasesItsSource(t *testing.T) {
	a := pgtest.StartPrimary(t)
	b := pgtest.New(t, "b")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	o := slowly(pgtest.CloneOptions(t, a))
	o.Progress = func(done, total pg.Bytes) {
		if total < 10*pg.MB || done > total {
			t.Errorf("progress is %s of %s, want part of at least 10MB", done, total)
		}
		cancel()
	}
	pgtest.WantError(t, b.Clone(ctx, o), context.Canceled)
	pgtest.WaitFor(t, "the WAL senders to exit", func() bool {
		return a.SQL(t, "SELECT count(*)::text FROM pg_stat_replication") == "0"
	})
	if left, _ := filepath.Glob(b.DataDir() + "*"); len(left) != 0 {
		t.Errorf("leftover files: %q", left)
	}
	t.Run("the files of a killed clone are removed if they are not needed", func(t *testing.T) {
		pgtest.DieAt(t, pgtest.RamdTask{Config: b.Plain(), Clone: &o, DieAt: "building"})
		if !b.Data.HasReplaced() {
			t.Error("there is nothing to remove")
		}
		if err := b.Data.RemoveReplaced(t.Context(), datadir.KeepWAL{}); err != nil {
			t.Fatal(err)
		}
		if left, _ := filepath.Glob(b.DataDir() + "*"); len(left) != 0 {
			t.Errorf("leftover files: %q", left)
		}
	})
}

// PostgreSQL counts any client that receives WAL and reports a flush position as a synchronous standby, provided that
// its name matches.
func TestCloneAcknowledgesNoCommit(t *testing.T) {
	a := pgtest.StartPrimary(t, "synchronous_standby_names = 'ANY 1 (b)'")
	b := pgtest.New(t, "b")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	o := slowly(pgtest.CloneOptions(t, a))
	o.Source["application_name"] = "b"
	var states string
	o.Progress = func(pg.Bytes, pg.Bytes) {
		const streaming = "SELECT coalesce(string_agg(sync_state, ','), '') FROM pg_stat_replication WHERE state = 'streaming'"
		if states = a.SQL(t, streaming); states != "" {
			cancel()
		}
	}
	if err := b.Clone(ctx, o); !errors.Is(err, context.Canceled) {
		t.Fatalf("the clone ended before it was inspected: %v", err)
	}
	if states != "async" {
		t.Errorf("the clone in progress has sync_state %q", states)
	}
}

// awaitFiles waits until a clone has begun to write the files of databases.
func awaitFiles(t *testing.T, n *pgtest.Node) {
	t.Helper()
	pgtest.WaitFor(t, "the clone to begin", func() bool {
		_, err := os.Stat(filepath.Join(n.BuildData(), "base"))
		return err == nil
	})
}

func TestCloneAfterInterruptedCleanup(t *testing.T) {
	a := pgtest.StartPrimary(t)
	b := pgtest.New(t, "b")
	o := pgtest.CloneOptions(t, a)
	pgtest.DieAt(t, pgtest.RamdTask{Config: b.Plain(), Clone: &o, DieAt: "building"})
	// A removal may have been killed when only the marker was left.
	if err := os.RemoveAll(b.BuildData()); err != nil {
		t.Fatal(err)
	}
	b.MustClone(t, a)
}

func TestBuildOfAnotherProcessIsNotRemoved(t *testing.T) {
	a := pgtest.StartPrimary(t)
	b := pgtest.New(t, "b")
	o := slowly(pgtest.CloneOptions(t, a))
	cmd := pgtest.StartRamd(t, pgtest.RamdTask{Config: b.Plain(), Clone: &o})
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		_, _ = b.Data.Inspect(context.Background()) // kills the WAL receiver of pg_basebackup
	})
	awaitFiles(t, b)
	pgtest.Kill(t, cmd.Process.Pid, syscall.SIGSTOP)
	if got := pgtest.Inspect(t, b).State; got != pg.DirAbsent {
		t.Errorf("a partial clone is reported as %s", got)
	}
	pgtest.WantError(t, b.Clone(t.Context(), pgtest.CloneOptions(t, a)), datadir.ErrBuilding)
	if _, err := os.Stat(filepath.Join(b.BuildData(), "base")); err != nil {
		t.Error("the files of the other process were removed:", err)
	}
}
