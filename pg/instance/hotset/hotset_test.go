package hotset_test

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/hotset"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

const unlimited = 1 << 40

// fixture is a server with a table of 3,072 blocks in a tablespace. Queries have read the first third of the table, and
// all of it is in the page cache.
type fixture struct {
	*pgtest.Node
	dir   hotset.Dir
	table string // the relative path
}

func newFixture(t *testing.T, major int, sharedBuffers string) fixture {
	if testing.Short() {
		t.Skip("integration test")
	}
	location := filepath.Join(testenv.DiskDir(t), "space")
	n := pgtest.StartPrimaryOf(t, major, "shared_buffers = '"+sharedBuffers+"'", "autovacuum = off")
	if err := n.SystemUser().MakeDir(location); err != nil {
		t.Fatal(err)
	}
	n.SQL(t, "CREATE TABLESPACE space LOCATION '"+location+"'")
	n.SQL(t, `CREATE TABLE public.t WITH (fillfactor = 10) TABLESPACE space AS
		SELECT repeat('x', 700) FROM generate_series(1, 3072)`)
	n.SQL(t, "VACUUM FREEZE public.t")
	n.MustStop(t)
	n.MustStart(t)
	n.SQL(t, `SELECT count((SELECT 1 FROM public.t WHERE ctid = format('(%s,1)', i * 389 % 1024)::tid))
		FROM generate_series(1, 1024) i`)
	return fixture{n, hotset.Dir{Path: n.DataDir(), User: n.SystemUser()}, n.SQL(t, "SELECT pg_relation_filepath('public.t')")}
}

// sample returns the hot blocks of the table, and then evicts it. The session first runs the given statements.
func (f fixture) sample(t *testing.T, statements string) hotset.Set {
	t.Helper()
	conn, err := f.Session().Connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer session.Close(conn)
	if _, err := conn.Exec(t.Context(), statements); err != nil {
		t.Fatal(err)
	}
	set, err := f.dir.Sample(t.Context(), conn)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.dir.Compare(t.Context(), set, unlimited); err != nil {
		t.Fatal(err)
	}
	set.Files = slices.DeleteFunc(set.Files, func(file hotset.File) bool { return file.Path != f.table })
	testenv.Evict(t, filepath.Join(f.DataDir(), f.table))
	return set
}

// checkLoad loads a set, and checks the share of the table that is cached afterwards. It returns the size of the reads.
func (f fixture) checkLoad(t *testing.T, set hotset.Set, capacity pg.Bytes, wantPercent int) (read pg.Bytes) {
	t.Helper()
	found, err := f.dir.Compare(t.Context(), set, capacity)
	if err != nil {
		t.Fatal(err)
	}
	err = f.dir.Load(found.Missing, func(r hotset.Read) error {
		read += r.Size
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if got := testenv.CachedPercent(t, filepath.Join(f.DataDir(), f.table)); got != wantPercent {
		t.Errorf("%d%% of the table is cached, want %d%%", got, wantPercent)
	}
	return read
}

func TestOnlyTheHotBlocksAreLoaded(t *testing.T) {
	for _, major := range []int{pgtest.Major(t), 18} {
		t.Run(fmt.Sprint(major), func(t *testing.T) {
			f := newFixture(t, major, "32MB")
			f.SQL(t, "CREATE FUNCTION public.deny() RETURNS event_trigger LANGUAGE plpgsql AS $$BEGIN RAISE 'no DDL'; END$$")
			f.SQL(t, "CREATE EVENT TRIGGER deny ON ddl_command_start EXECUTE FUNCTION public.deny()")
			functions := f.SQL(t, "SELECT count(*) FROM pg_proc")
			set := f.sample(t, "")
			if got := f.SQL(t, "SELECT count(*) FROM pg_proc"); got != functions {
				t.Errorf("there are %s functions after the sample, want %s", got, functions)
			}
			f.checkLoad(t, set, 6272<<10, 25)
			if read := f.checkLoad(t, set, unlimited, 33); read != 1920<<10 {
				t.Errorf("read %s, want only the rest of the 8 MB", read)
			}
			testenv.Evict(t, filepath.Join(f.DataDir(), f.table))
			if lost := set.AddedSince(f.sample(t, "")); lost != 0 {
				t.Errorf("%s that are only in shared buffers are not hot", lost)
			}
		})
	}
}

func TestHotBlocksBeyondSharedBuffers(t *testing.T) {
	f := newFixture(t, pgtest.Major(t), "4MB")
	f.checkLoad(t, f.sample(t, ""), unlimited, 33)
}

func TestWithoutContribModulesThePageCacheIsCopied(t *testing.T) {
	f := newFixture(t, pgtest.Major(t), "32MB")
	set := f.sample(t, `SET search_path = public, pg_catalog;
		CREATE FUNCTION pg_available_extensions() RETURNS TABLE (name text) LANGUAGE sql AS $$SELECT 'plpgsql'$$`)
	f.checkLoad(t, set, unlimited, 100)
}

func TestAnInstalledBufferCacheIsUsedUnlessAUserControlsIt(t *testing.T) {
	f := newFixture(t, pgtest.Major(t), "32MB")
	if set := f.sample(t, "CREATE ROLE app; CREATE EXTENSION pg_buffercache SCHEMA public"); len(set.Databases()) == 0 {
		t.Error("the sample has no buffered blocks")
	}
	if set := f.sample(t, "ALTER SCHEMA public OWNER TO app"); len(set.Databases()) > 0 {
		t.Error("a superuser has read a view that an ordinary role can replace")
	}
}

func TestLoadingStopsOnRequestAndSkipsDroppedTables(t *testing.T) {
	f := newFixture(t, pgtest.Major(t), "32MB")
	set, stop := f.sample(t, ""), errors.New("stop")
	if err := f.dir.Load(set, func(hotset.Read) error { return stop }); !errors.Is(err, stop) {
		t.Errorf("Load returned %v, want the error of its callback", err)
	}
	for _, statement := range []string{"DROP TABLE public.t", "CHECKPOINT"} { // truncates the file; removes it
		f.SQL(t, statement)
		if found, err := f.dir.Compare(t.Context(), set, unlimited); err != nil || found.Hot != 0 {
			t.Errorf("after %s: %s are hot, error %v", statement, found.Hot, err)
		}
		if err := f.dir.Load(set, func(hotset.Read) error { return stop }); err != nil {
			t.Errorf("after %s: %v", statement, err)
		}
	}
}

func TestOnlyRelationFilesAreOpened(t *testing.T) {
	for _, path := range []string{"../base/1/2", "/etc/passwd", "base/1/2/../../../x", "global/pg_control"} {
		set := hotset.Set{BlockSize: 8192, Files: []hotset.File{{Path: path, Buffered: hotset.Bitmap{1}}}}
		if _, err := (hotset.Dir{Path: t.TempDir()}).Compare(t.Context(), set, unlimited); err == nil {
			t.Errorf("%s is accepted", path)
		}
	}
}
