package standby_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/standby"
	"github.com/ramhq/ram/pg/pgtest"
)

// reclone clones a node as its next generation.
func reclone(t *testing.T, n, from *pgtest.Node, change ...func(*standby.CloneOptions)) {
	t.Helper()
	o := recloneOptions(t, n, from)
	for _, f := range change {
		f(&o)
	}
	if err := errors.Join(n.Clone(t.Context(), o), n.Data.RemoveReplaced(t.Context(), datadir.KeepWAL{})); err != nil {
		t.Fatal(err)
	}
}

func recloneOptions(t *testing.T, n, from *pgtest.Node) standby.CloneOptions {
	o := pgtest.CloneOptions(t, from)
	o.Generation = pgtest.Inspect(t, n).Generation + 1
	return o
}

// runBlock runs PL/pgSQL statements in one transaction.
func runBlock(t *testing.T, n *pgtest.Node, statements string) {
	t.Helper()
	n.SQL(t, "DO $do$ BEGIN "+statements+"; END $do$")
}

// randomSize is the size of the random data in each of the tables of loadRandom.
const randomSize = 2 * pg.MB

// loadRandom creates tables of incompressible data.
func loadRandom(t *testing.T, n *pgtest.Node) {
	t.Helper()
	const rows = randomSize / 256
	runBlock(t, n, fmt.Sprintf(`CREATE TABLE public.plain (id int PRIMARY KEY, v bytea);
		CREATE TABLE public.spaced (id int PRIMARY KEY, v bytea) TABLESPACE first;
		CREATE UNLOGGED TABLE public.unlogged AS SELECT 1 AS id;
		CREATE FUNCTION public.noise(s text) RETURNS bytea LANGUAGE sql AS
			$$ SELECT sha512(('a' || s)::bytea) || sha512(('b' || s)::bytea) || sha512(('c' || s)::bytea) ||
				sha512(('d' || s)::bytea) $$;
		FOR i IN 1..%d LOOP
			INSERT INTO public.plain VALUES (i, public.noise('p' || i));
			INSERT INTO public.spaced VALUES (i, public.noise('s' || i));
		END LOOP`, rows))
	n.SQL(t, "VACUUM public.plain, public.spaced")
}

// follow starts a standby, and waits until it has replayed all WAL of its primary.
func follow(t *testing.T, n, primary *pgtest.Node) {
	t.Helper()
	n.MustStart(t)
	pgtest.WaitFor(t, "streaming", func() bool { return pgtest.Probe(t, n).Receiver.Streaming() })
	catchUp(t, n, primary)
}

func catchUp(t *testing.T, n, primary *pgtest.Node) {
	t.Helper()
	primary.SQL(t, "INSERT INTO public.t VALUES (0)") // its commit flushes the earlier WAL
	end := primary.SQL(t, "SELECT pg_current_wal_flush_lsn()::text")
	pgtest.WaitFor(t, "replay", func() bool { return n.SQL(t, "SELECT (pg_last_wal_replay_lsn() >= '"+end+"')::text") == "true" })
}

// wantEqual starts a new clone, compares it with its primary, checks its indexes and checksums, and stops it.
func wantEqual(t *testing.T, n, primary *pgtest.Node) {
	t.Helper()
	follow(t, n, primary)
	for _, table := range []string{"public.plain", "public.spaced"} {
		for _, query := range []string{
			"SELECT count(*) || ' ' || sum(hashtext(r::text)) FROM " + table + " r",
			"SELECT sum(id)::text FROM (SELECT id FROM " + table + " ORDER BY id) AS index_only",
		} {
			if got, want := n.SQL(t, query), primary.SQL(t, query); got != want {
				t.Errorf("%s returns %s, and %s on the primary", query, got, want)
			}
		}
		n.SQL(t, "SELECT public.bt_index_check('"+table+"_pkey', true)::text")
	}
	n.MustStop(t)
	if err := n.Data.Run(t.Context(), program.Command{Program: "pg_checksums", Args: []string{"--check", "-D", n.DataDir()}}); err != nil {
		t.Error(err)
	}
}

// flipBit damages the last row of a page of a stopped server, without changing the page's LSN.
func flipBit(t *testing.T, n *pgtest.Node, file string, page int) {
	t.Helper()
	path := filepath.Join(n.DataDir(), file)
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	content[(page+1)*8192-100] ^= 1
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestCloneEqualsItsSource(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	primary := pgtest.NewArchivedPrimary(t)
	a, b := primary.Node, pgtest.New(t, "b")
	primary.WithTablespace(t, "first")
	if err := a.Slots.CreateSlot(t.Context(), "ram_b"); err != nil {
		t.Fatal(err)
	}
	runBlock(t, a, "CREATE TABLE public.t (n int); CREATE EXTENSION amcheck SCHEMA public")
	loadRandom(t, a)
	file := a.SQL(t, "SELECT pg_relation_filepath('public.spaced')")
	t.Run("while WAL is written", func(t *testing.T) {
		conn, err := a.Session().Connect(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close(t.Context())
		const write = "UPDATE public.plain SET v = public.noise(md5(v)) WHERE id % 50 = 0; SELECT pg_switch_wal()"
		reclone(t, b, a, func(o *standby.CloneOptions) {
			o.MaxRate = 32 * pg.MB
			o.Progress = func(_, _ pg.Bytes) {
				if _, err := conn.Exec(t.Context(), write); err != nil {
					t.Error(err)
				}
			}
		})
		wantEqual(t, b, a)
	})
	t.Run("a clone that is killed begins again", func(t *testing.T) { repeatsAfterKill(t, b, a) })
	t.Run("a former primary that has diverged", func(t *testing.T) {
		follow(t, b, a)
		failOver(t, a, b, func() {
			runBlock(t, a, "DELETE FROM public.plain WHERE id % 2000 = 1; CREATE TABLE public.lost AS SELECT 1 AS n")
			a.SQL(t, "VACUUM public.plain")
			pgtest.Crash(t, a)
		})
		runBlock(t, b, "DELETE FROM public.plain WHERE id % 2000 = 2; CREATE TABLE public.won AS SELECT 2 AS n")
		reclone(t, a, b)
		wantEqual(t, a, b)
		follow(t, a, b)
		pgtest.Promote(t, a)
		if got := a.SQL(t, "SELECT (SELECT count(*) FROM public.unlogged) || ' ' || n FROM public.won"); got != "0 2" {
			t.Errorf("the unlogged table and the new one have %q", got)
		}
		a.MustStop(t)
	})
	t.Run("a damaged source replaces nothing", func(t *testing.T) {
		b.MustStop(t)
		flipBit(t, b, file, 7)
		b.MustStart(t)
		o := recloneOptions(t, a, b)
		pgtest.WantError(t, a.Clone(t.Context(), o), nil, "checksum verification fail", "switch over")
		if got := pgtest.Inspect(t, a).Generation; got != o.Generation-1 {
			t.Errorf("generation %d is in place, want the previous one", got)
		}
	})
}

// repeatsAfterKill kills ramd while pg_basebackup streams WAL, in a child process that survives and holds the slot.
func repeatsAfterKill(t *testing.T, n, from *pgtest.Node) {
	o := slowly(recloneOptions(t, n, from))
	cmd := pgtest.StartRamd(t, pgtest.RamdTask{Config: n.Plain(), Clone: &o, DieAt: "new directory built"})
	awaitFiles(t, n) // the server sends tablespaces first
	if lines := baseBackupCommands(n); lines == "" || strings.Contains(lines, "streams") {
		t.Errorf("want pg_basebackup without a password in its arguments, got %q", lines)
	}
	_ = cmd.Process.Signal(syscall.SIGKILL)
	_ = cmd.Wait()
	if got := pgtest.Inspect(t, n).Generation; got != o.Generation-1 {
		t.Errorf("generation %d is in place, want the previous one", got)
	}
	pgtest.WaitFor(t, "pg_basebackup to exit", func() bool { return baseBackupCommands(n) == "" })
	reclone(t, n, from)
	wantEqual(t, n, from)
}

// baseBackupCommands returns the command lines of the processes of pg_basebackup that write to a node.
func baseBackupCommands(n *pgtest.Node) (lines string) {
	files, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, file := range files {
		line, _ := os.ReadFile(file)
		if strings.Contains(string(line), "pg_basebackup\x00--pgdata\x00"+n.BuildData()) {
			lines += string(line)
		}
	}
	return lines
}

func TestCloneWithAllOptionsOnEveryVersion(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	for major := pg.OldestKnownMajor; major <= pg.NewestKnownMajor; major++ {
		t.Run(strconv.Itoa(major), func(t *testing.T) {
			a := pgtest.StartPrimaryOf(t, major)
			location, walDir := filepath.Join(a.Dir, "a=b c"), filepath.Join(a.Dir, "wal")
			as := a.SystemUser()
			err := errors.Join(as.MakeDir(location), as.MakeDir(walDir), a.Slots.CreateSlot(t.Context(), "ram_b"))
			if err != nil {
				t.Fatal(err)
			}
			a.SQL(t, "CREATE TABLESPACE first LOCATION '"+location+"'")
			a.SQL(t, "CREATE TABLE public.t TABLESPACE first AS SELECT 1 AS n")
			b := pgtest.New(t, "b", pgtest.WithVersion(t, major), func(c *instance.Config) { c.WALDir = walDir })
			o := pgtest.CloneOptions(t, a)
			o.Compress, o.MaxRate = true, pg.GB
			var copied pg.Bytes
			o.Progress = func(done, _ pg.Bytes) { copied = done }
			a.Write(t, pgtest.Files("log_replication_commands = on"))
			pgtest.WaitFor(t, "the reload", func() bool { return a.SQL(t, "SHOW log_replication_commands") == "on" })
			if err := b.Clone(t.Context(), o); err != nil {
				t.Fatal(err)
			}
			log, _ := os.ReadFile(a.LogFile())
			hasZstd := strings.Contains(a.SQL(t, "SELECT setting FROM pg_config WHERE name = 'LIBS'"), "-lzstd")
			if got := strings.Contains(string(log), "COMPRESSION 'zstd'"); got != hasZstd {
				t.Errorf("compressed: %t, want %t", got, hasZstd)
			}
			t.Log("compressed:", hasZstd)
			if !strings.Contains(string(log), "MAX_RATE 1048576") {
				t.Errorf("the source has received no rate limit:\n%s", log)
			}
			if copied < 10*pg.MB {
				t.Errorf("the progress ends at %s, want the size of the files", copied)
			}
			if found := pgtest.Inspect(t, b); !found.HasWALIn(walDir) {
				t.Errorf("pg_wal links to %q, want a directory in %s", found.WALLink, walDir)
			}
			follow(t, b, a)
			if got := b.SQL(t, "SELECT count(*)::text FROM public.t"); got != "2" {
				t.Errorf("the clone has %s rows, want 2", got)
			}
		})
	}
}
