package hotset_test

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/instance/hotset"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/pg/pgtest"
)

// shopSchema has two tables of 300 blocks, an index whose expression fails if a superuser's session evaluates it, and
// an event trigger that rejects DDL.
const shopSchema = `
CREATE EXTENSION pg_buffercache SCHEMA public;
CREATE SCHEMA tools;
CREATE EXTENSION pg_prewarm SCHEMA tools;
CREATE TABLE public.locked WITH (fillfactor = 10) AS SELECT n, repeat('x', 700) FROM generate_series(1, 300) n;
CREATE TABLE public.t WITH (fillfactor = 10) AS TABLE public.locked;
CREATE FUNCTION public.trap() RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$BEGIN
  IF pg_is_in_recovery() THEN RAISE 'code of a user has run'; END IF; RETURN 0; END$$;
CREATE INDEX i ON public.t ((n + public.trap()));
SET enable_seqscan = off;
SELECT count(*) FROM public.t WHERE n + public.trap() > 0;
CREATE FUNCTION public.deny() RETURNS event_trigger LANGUAGE plpgsql AS $$BEGIN RAISE 'no DDL'; END$$;
CREATE EVENT TRIGGER deny ON ddl_command_start EXECUTE FUNCTION public.deny()`

// connect opens a session in the database shop, which has run the given statements.
func connect(t *testing.T, n *pgtest.Node, statements string) *pgx.Conn {
	t.Helper()
	conn, err := n.Session().ConnectTo(t.Context(), "shop")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { session.Close(conn) })
	if _, err := conn.Exec(t.Context(), statements); err != nil {
		t.Fatal(err)
	}
	return conn
}

func number(t *testing.T, conn *pgx.Conn, query string) (n int) {
	t.Helper()
	if err := conn.QueryRow(t.Context(), query).Scan(&n); err != nil {
		t.Fatal(err)
	}
	return n
}

func TestFillSharedBuffersOfAStandby(t *testing.T) {
	for _, major := range slices.Compact([]int{pgtest.Major(t), 18}) {
		t.Run(fmt.Sprint(major), func(t *testing.T) { testFill(t, major) })
	}
}

func testFill(t *testing.T, major int) {
	ctx := t.Context()
	a := pgtest.StartPrimaryOf(t, major, "autovacuum = off")
	a.SQL(t, "CREATE DATABASE shop")
	onA := connect(t, a, shopSchema)
	a.SQL(t, "CHECKPOINT")
	b := a.StartStandby(t, "b", "max_standby_streaming_delay = -1")
	primary, standby := hotset.Server{Connect: a.Session().ConnectTo}, hotset.Server{Connect: b.Session().ConnectTo}
	onB := connect(t, b, "")
	buffered := func(relation string) int {
		return number(t, onB, `SELECT count(*) FROM public.pg_buffercache
			WHERE relfilenode = pg_relation_filenode('`+relation+`') AND relforknumber = 0`)
	}

	conn, err := a.Session().Connect(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer session.Close(conn)
	hot, err := hotset.Dir{Path: a.DataDir(), User: a.SystemUser()}.Sample(ctx, conn)
	if err != nil {
		t.Fatal(err)
	}
	dir := hotset.Dir{Path: b.DataDir(), User: b.SystemUser()}
	proceed := func(hotset.Read) error { return nil }
	if err := dir.Load(hot, proceed); err != nil {
		t.Fatal(err)
	}
	found, err := dir.Compare(ctx, hot, unlimited)
	if err != nil {
		t.Fatal(err)
	}

	shop := []string{"shop"}
	t.Run("other databases are left alone", func(t *testing.T) {
		err := standby.Fill(ctx, found.Ready, []string{"other"}, unlimited, proceed)
		if got := buffered("public.t"); err != nil || got > 0 {
			t.Errorf("%d blocks are buffered, error %v", got, err)
		}
	})
	t.Run("a locked table is skipped without a line in the log", func(t *testing.T) {
		holder := connect(t, a, "BEGIN; LOCK public.locked")
		a.SQL(t, "CREATE ROLE flushes_the_wal")
		b.AwaitReplay(t, a)
		if got := buffered("public.t"); got > 0 {
			t.Fatalf("%d blocks are buffered beforehand", got)
		}
		// A loaded host may exceed the statement timeout.
		pgtest.WaitFor(t, "the other table and its index", func() bool {
			if standby.Fill(ctx, found.Ready, shop, unlimited, proceed) == nil {
				t.Fatal("Fill has not reported the locked table")
			}
			return buffered("public.t") >= 300 && buffered("public.i") == 2 // a bulk insert may add empty blocks
		})
		if log, _ := os.ReadFile(b.Process.LogFile()); strings.Contains(string(log), "ERROR") {
			t.Errorf("the standby has logged an error:\n%s", log)
		}
		session.Close(holder)
	})
	t.Run("clients count as readers, and monitoring does not", func(t *testing.T) {
		for _, name := range []string{"ramd", "psql"} {
			if _, err := onB.Exec(ctx, "SET application_name = "+name); err != nil {
				t.Fatal(err)
			}
			pool, err := standby.Pool(ctx, found.Ready)
			if err != nil || pool.HasReaders != (name == "psql") || pool.Size != 128<<20 {
				t.Errorf("with a session of %s: %+v, error %v", name, pool, err)
			}
		}
		a.SQL(t, "GRANT pg_monitor TO "+onB.Config().User)
		b.AwaitReplay(t, a)
		if pool, err := standby.Pool(ctx, found.Ready); err != nil || pool.HasReaders {
			t.Errorf("with a member of pg_monitor: %+v, error %v", pool, err)
		}
	})
	t.Run("a function that takes the name of pg_prewarm is not called", func(t *testing.T) {
		replace := sync.OnceFunc(func() {
			connect(t, a, `SET session_replication_role = replica; ALTER SCHEMA tools RENAME TO moved; CREATE SCHEMA tools;
				CREATE FUNCTION tools.pg_prewarm(regclass, text, text, int8, int8) RETURNS int8 LANGUAGE sql
				AS 'SELECT public.trap()::int8'`)
			b.AwaitReplay(t, a)
		})
		pgtest.WaitFor(t, "a complete pass", func() bool {
			err := standby.Fill(ctx, found.Ready, shop, unlimited, func(hotset.Read) error {
				replace()
				return nil
			})
			if err != nil && strings.Contains(err.Error(), "code of a user") {
				t.Fatal(err)
			}
			return err == nil
		})
	})
	t.Run("the hidden function of ram 0.2 is dropped", func(t *testing.T) {
		connect(t, a, `SET session_replication_role = replica;
			CREATE FUNCTION pg_toast.ram_prewarm(regclass, text, text, int8, int8) RETURNS int8 LANGUAGE c
			AS '$libdir/pg_prewarm', 'pg_prewarm'`)
		if err := primary.DropHiddenFunction(ctx); err != nil {
			t.Fatal(err)
		}
		if number(t, onA, "SELECT count(*) FROM pg_proc WHERE proname = 'ram_prewarm'") > 0 {
			t.Error("it still exists")
		}
	})
	t.Run("replay continues between two statements", func(t *testing.T) {
		conflicts := []string{"BEGIN; LOCK public.t, public.locked; COMMIT", "TRUNCATE public.t, public.locked"}
		done := errors.New("done")
		pgtest.WaitFor(t, "the conflicting statements", func() bool {
			err := standby.Fill(ctx, found.Ready, shop, unlimited, func(hotset.Read) error {
				if len(conflicts) == 0 {
					return done
				}
				session.Close(connect(t, a, conflicts[0]))
				conflicts = conflicts[1:]
				b.AwaitReplay(t, a) // forever, if a lock or a snapshot remains
				return nil
			})
			return errors.Is(err, done)
		})
	})
	t.Run("the database can be dropped meanwhile", func(t *testing.T) {
		session.Close(onA)
		pgtest.WaitFor(t, "a statement", func() bool {
			began := false
			err := standby.Fill(ctx, found.Ready, shop, unlimited, func(hotset.Read) error {
				began = true
				a.SQL(t, "DROP DATABASE IF EXISTS shop WITH (FORCE)")
				b.AwaitReplay(t, a)
				return nil
			})
			if err == nil {
				t.Fatal("Fill has not reported the end of its session")
			}
			return began
		})
	})
}
