package standby_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/delta"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/standby"
	"github.com/ramhq/ram/pg/pgtest"
)

// countedStream counts the bytes in both directions.
type countedStream struct {
	io.ReadWriteCloser
	bytes *atomic.Int64
}

func (s countedStream) Read(p []byte) (int, error) {
	n, err := s.ReadWriteCloser.Read(p)
	s.bytes.Add(int64(n))
	return n, err
}

func (s countedStream) Write(p []byte) (int, error) {
	s.bytes.Add(int64(len(p)))
	return s.ReadWriteCloser.Write(p)
}

// reclone clones a node as its next generation, and returns the transferred bytes.
func reclone(t *testing.T, n, from *pgtest.Node, change ...func(*standby.CloneOptions)) pg.Bytes {
	t.Helper()
	o := recloneOptions(t, n, from)
	var bytes atomic.Int64
	relay := o.Connect
	o.Connect = func(ctx context.Context, r delta.Request) (io.ReadWriteCloser, error) {
		stream, err := relay(ctx, r)
		return countedStream{stream, &bytes}, err
	}
	for _, f := range change {
		f(&o)
	}
	if err := errors.Join(n.Clone(t.Context(), o), n.Data.RemoveReplaced(t.Context(), datadir.KeepWAL{})); err != nil {
		t.Fatal(err)
	}
	t.Logf("transferred %s", pg.Bytes(bytes.Load()).Human())
	return pg.Bytes(bytes.Load())
}

func recloneOptions(t *testing.T, n, from *pgtest.Node) standby.CloneOptions {
	o := pgtest.CloneOptions(t, from)
	o.Generation, o.Basis = pgtest.Inspect(t, n).Generation+1, n.DataDir()
	return o
}

// runBlock runs PL/pgSQL statements in one transaction.
func runBlock(t *testing.T, n *pgtest.Node, statements string) {
	t.Helper()
	n.SQL(t, "DO $do$ BEGIN "+statements+"; END $do$")
}

// randomSize is the size of the random data in each of the tables of loadRandom.
const randomSize = 8 * pg.MB

// loadRandom creates tables of incompressible data. Each row is inserted by a separate statement and has hint bits set,
// so that every page differs from its copy on a standby.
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

func TestCloneReusesExistingBlocks(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	primary := pgtest.NewArchivedPrimary(t)
	a, b := primary.Node, pgtest.New(t, "b")
	primary.WithTablespace(t, "first")
	a.SQL(t, "ALTER SYSTEM SET autovacuum = off") // it would add to the transferred bytes at random
	a.SQL(t, "SELECT pg_reload_conf()")
	if err := a.Slots.CreateSlot(t.Context(), "ram_b"); err != nil {
		t.Fatal(err)
	}
	runBlock(t, a, "CREATE TABLE public.t (n int); CREATE EXTENSION amcheck SCHEMA public")
	if empty := reclone(t, b, a); empty > 8*pg.MB {
		t.Errorf("an empty cluster of over 20 MB needs %s", empty.Human())
	}
	follow(t, b, a)
	loadRandom(t, a)
	a.SQL(t, "CHECKPOINT") // without a new checkpoint record, a standby does not write its buffers when it stops
	catchUp(t, b, a)
	b.MustStop(t)
	file := a.SQL(t, "SELECT pg_relation_filepath('public.spaced')")
	// wantSmall fails if much more than the block hashes and a few pages was transferred.
	wantSmall := func(t *testing.T, transferred pg.Bytes) {
		t.Helper()
		if transferred > randomSize/8 {
			t.Errorf("transferred %s, want at most an eighth of a table", transferred.Human())
		}
	}
	t.Run("a standby that is behind and has a damaged page", func(t *testing.T) {
		a.SQL(t, "UPDATE public.plain SET v = public.noise(id::text) WHERE id % 3000 = 0")
		flipBit(t, b, file, 7)
		wantSmall(t, reclone(t, b, a))
		wantEqual(t, b, a)
	})
	t.Run("without a basis, while WAL is written", func(t *testing.T) {
		conn, err := a.Session().Connect(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close(t.Context())
		const write = "UPDATE public.plain SET v = public.noise(md5(v)) WHERE id % 50 = 0; SELECT pg_switch_wal()"
		transferred := reclone(t, b, a, func(o *standby.CloneOptions) {
			o.Basis, o.MaxRate = "", 32*pg.MB
			o.Progress = func(_, _ pg.Bytes) {
				if _, err := conn.Exec(t.Context(), write); err != nil {
					t.Error(err)
				}
			}
		})
		if transferred < 2*randomSize {
			t.Errorf("transferred only %s, want at least the size of both tables", transferred.Human())
		}
		wantEqual(t, b, a)
	})
	t.Run("a clone that is killed resumes", func(t *testing.T) { resumesAfterKill(t, b, a, file) })
	t.Run("a former primary that has diverged", func(t *testing.T) {
		follow(t, b, a)
		failOver(t, a, b, func() {
			runBlock(t, a, "DELETE FROM public.plain WHERE id % 2000 = 1; CREATE TABLE public.lost AS SELECT 1 AS n")
			a.SQL(t, "VACUUM public.plain")
			pgtest.Crash(t, a)
		})
		runBlock(t, b, "DELETE FROM public.plain WHERE id % 2000 = 2; CREATE TABLE public.won AS SELECT 2 AS n")
		if transferred := reclone(t, a, b); transferred > randomSize/2 {
			t.Errorf("transferred %s, want at most half of a table", transferred.Human())
		}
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
		pgtest.WantError(t, a.Clone(t.Context(), o), nil, "checksum verification failure", "switch over")
		if got := pgtest.Inspect(t, a).Generation; got != o.Generation-1 {
			t.Errorf("generation %d is in place, want the previous one", got)
		}
	})
}

// resumesAfterKill kills a clone without a basis after it has written file, which is in the tablespace.
func resumesAfterKill(t *testing.T, n, from *pgtest.Node, file string) {
	from.SQL(t, "CREATE TABLE public.dropped TABLESPACE first AS SELECT 1 AS n")
	dropped := from.SQL(t, "SELECT pg_relation_filepath('public.dropped')")
	size, _ := strconv.ParseInt(from.SQL(t, "SELECT pg_relation_size('public.spaced')::text"), 10, 64)
	// The server sends tablespaces first. DieAt keeps the process from finishing, even if the signal below arrives
	// late.
	o := recloneOptions(t, n, from)
	o.Basis, o.MaxRate = "", 8*pg.MB
	cmd := pgtest.StartRamd(t, pgtest.RamdTask{Config: n.Plain(), Clone: &o, DieAt: "new directory built"})
	pgtest.WaitFor(t, "the files of the tablespace", func() bool {
		info, err := os.Stat(filepath.Join(n.BuildData(), file))
		_, droppedErr := os.Stat(filepath.Join(n.BuildData(), dropped))
		return err == nil && info.Size() == size && droppedErr == nil
	})
	_ = cmd.Process.Signal(syscall.SIGKILL)
	_ = cmd.Wait()
	if got := pgtest.Inspect(t, n).Generation; got != o.Generation-1 {
		t.Errorf("generation %d is in place, want the previous one", got)
	}
	runBlock(t, from, "DROP TABLE public.dropped; UPDATE public.spaced SET v = public.noise(md5(v)) WHERE id % 3000 = 0")
	from.SQL(t, "CHECKPOINT")
	withoutBasis := func(o *standby.CloneOptions) { o.Basis = "" }
	resumed := reclone(t, n, from, withoutBasis)
	if _, err := os.Stat(filepath.Join(n.DataDir(), dropped)); err == nil {
		t.Error("the clone has the file of a dropped table")
	}
	wantEqual(t, n, from)
	if whole := reclone(t, n, from, withoutBasis); resumed > whole-randomSize*9/10 {
		t.Errorf("the resumed clone transferred %s and a full clone %s, want about one table less", resumed.Human(), whole.Human())
	}
}
