package extract_test

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/extract"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/pg/pgtest"
)

// beforeBackup creates the content of database shop. Function trap raises an error in a session of an extraction.
const beforeBackup = `
CREATE SCHEMA sales AUTHORIZATION clerk;
CREATE FUNCTION trap(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
  IF current_setting('session_replication_role') = 'replica' THEN RAISE 'the code of the owner has run'; END IF;
  RETURN $1; END $$;
CREATE DOMAIN checked AS int CHECK (public.trap(VALUE) > 0);
CREATE TYPE mood AS ENUM ('ok');
CREATE TYPE pair AS (a checked, b int);
CREATE TYPE swapped AS ENUM ('1');
CREATE TABLE orders (id serial PRIMARY KEY, gone int, note text, price numeric(8, 2), moods mood[]);
ALTER TABLE orders DROP gone, ALTER note SET STORAGE EXTERNAL, OWNER TO clerk, ENABLE ROW LEVEL SECURITY;
INSERT INTO orders (note, price, moods) SELECT repeat('é' || n, 2000), n, '{ok}' FROM generate_series(1, 50) n;
CREATE TABLE trapped (n checked CHECK (public.trap(n) > 0), p pair, a checked[], s swapped,
  g int GENERATED ALWAYS AS (public.trap(n)) STORED);
CREATE INDEX ON trapped ((n + public.trap(1)));
INSERT INTO trapped VALUES (1, '(1,2)', '{3}', '1');
CREATE TABLE ballast AS SELECT repeat('x', 1000) FROM generate_series(1, 20000);
CREATE SEQUENCE unrelated;
CREATE TABLE spare AS SELECT generate_series(1, 500) n;
CREATE TABLE live AS SELECT 0 n;
CREATE TABLE sales.events (n int, "Note" text) PARTITION BY RANGE (n);
CREATE TABLE sales.low PARTITION OF sales.events FOR VALUES FROM (0) TO (100) TABLESPACE fast;
CREATE TABLE public.high ("Note" text, n int);
INSERT INTO sales.events SELECT n, 'low' FROM generate_series(0, 99) n;
INSERT INTO high SELECT 'high', n FROM generate_series(100, 199) n;
CREATE TABLE sales.parent (n int);
CREATE TABLE public.child (own text) INHERITS (sales.parent);
INSERT INTO child VALUES (1, 'own');
CREATE UNLOGGED TABLE sales.cache AS SELECT 1 n;
CREATE TABLE sales.rewritten AS SELECT generate_series(1, 300) n;`

const afterBackup = `
UPDATE orders SET price = 0 WHERE id = 1;
DROP TABLE live;
ALTER TABLE spare RENAME TO live;
ALTER TABLE sales.events ATTACH PARTITION high FOR VALUES FROM (100) TO (200);
ALTER TABLE sales.rewritten ALTER n TYPE bigint;
CREATE TABLE sales."New *" AS SELECT generate_series(1, 10) n;`

const afterTarget = `
DROP TABLE orders, trapped, sales.events, sales.rewritten;
DROP TYPE swapped;
CREATE DOMAIN swapped AS int CHECK (public.trap(VALUE) > 0);
TRUNCATE live;`

// newFixture returns a server whose archive has the restore point "target", and the digests of tables at that point.
func newFixture(t *testing.T) (f *fixture, digests map[string]string) {
	f = &fixture{ArchivedPrimary: pgtest.NewArchivedPrimary(t, "max_prepared_transactions = 1")}
	location := f.WithTablespace(t, "fast")
	f.exec(t, "", "CREATE ROLE clerk", "CREATE DATABASE shop", "CREATE DATABASE model OWNER clerk")
	f.exec(t, "shop", beforeBackup, "VACUUM FULL pg_class, pg_namespace, pg_attribute, pg_inherits, pg_index, pg_database")
	f.exec(t, "model", "CREATE TABLE t (n serial PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 400); SELECT lo_from_bytea(7, 'x')")
	if err := f.Programs.User.MakeDir(location + "-backup"); err != nil {
		t.Fatal(err)
	}
	f.BackUp(t, "--tablespace-mapping="+location+"="+location+"-backup")
	copying := "CREATE DATABASE copied TEMPLATE model OWNER clerk"
	if f.Config.Major >= 15 {
		copying += " STRATEGY FILE_COPY"
	}
	f.exec(t, "", copying, "REVOKE CONNECT ON DATABASE copied FROM PUBLIC", "ALTER DATABASE model RENAME TO swap",
		"ALTER DATABASE template1 RENAME TO model", "ALTER DATABASE swap RENAME TO template1")
	f.exec(t, "shop", afterBackup, "VACUUM FULL pg_type, pg_depend")
	digests = map[string]string{"t": f.exec(t, "copied", digest("t"))}
	for _, table := range []string{"orders", "trapped", "live", "sales.events", "sales.rewritten", `sales."New *"`} {
		digests[table] = f.exec(t, "shop", digest(table))
	}
	f.exec(t, "shop", "BEGIN; TRUNCATE orders; PREPARE TRANSACTION 'it''s locked'", "SELECT pg_create_restore_point('target')",
		"COMMIT PREPARED 'it''s locked'", afterTarget, "SELECT pg_create_restore_point('dropped')")
	f.exec(t, "", "DROP DATABASE copied")
	f.WithTablespace(t, "later")
	f.exec(t, "", "SELECT pg_create_restore_point('tablespace')")
	f.AwaitArchive(t)
	return f, digests
}

func TestExtract(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	f, digests := newFixture(t)
	for _, part := range []struct {
		name string
		test func(*testing.T, *fixture, map[string]string)
	}{
		{"a dropped table with TOAST, locked by a prepared transaction, after VACUUM FULL of catalogs", testDroppedTable},
		{"no code of the owner runs", testNoCodeRuns},
		{"the owner of the schema cannot substitute another table for the copy", testSchemaIsLocked},
		{"a table and a database that were renamed after the backup", testRenamed},
		{"a schema with partitions, a tablespace, new and unlogged tables", testSchema},
		{"a dump", testDump},
		{"a database that was copied after the backup", testDatabase},
		{"failures leave no objects", testFailures},
	} {
		t.Run(part.name, func(t *testing.T) { part.test(t, f, digests) })
	}
}

func testDroppedTable(t *testing.T, f *fixture, digests map[string]string) {
	o := f.options(t, "shop.public.orders", "shop.public.orders_restored", "target")
	if result := f.mustRun(t, o); result.Rows != 50 || result.Tables != 1 || result.Warnings != nil {
		t.Errorf("got %+v, want 1 table, 50 rows and no warnings", result)
	}
	f.want(t, "shop", digest("orders_restored"), digests["orders"])
	f.want(t, "shop", `SELECT concat_ws(' ', relowner::regrole, relrowsecurity, relacl, (SELECT string_agg(format_type(atttypid, atttypmod), ' '
		ORDER BY attnum) FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0)) FROM pg_class c WHERE relname = 'orders_restored'`,
		"clerk t integer text numeric(8,2) mood[]")

	if !f.mustRun(t, o).AlreadyLoaded { // repeated, as after a crash of ramd
		t.Error("the table was loaded again")
	}
	o.Destination.Comment = "another job"
	_, err := f.run(t.Context(), t, o)
	pgtest.WantError(t, err, extract.ErrExists, "table public.orders_restored", "--as")
}

func testNoCodeRuns(t *testing.T, f *fixture, digests map[string]string) {
	o := f.options(t, "shop.public.trapped", "shop.sales.trapped", "target")
	result := f.mustRun(t, o)
	f.want(t, "shop", digest("sales.trapped"), digests["trapped"])
	wantWarning(t, result, "trapped.a, trapped.p, trapped.s")
}

func testSchemaIsLocked(t *testing.T, f *fixture, digests map[string]string) {
	f.exec(t, "shop", "CREATE SCHEMA mine AUTHORIZATION clerk")
	o := f.options(t, "shop.public.orders", "shop.mine.orders", "target")
	attacker, err := f.Session().ConnectTo(t.Context(), "shop")
	if err != nil {
		t.Fatal(err)
	}
	defer session.Close(attacker)
	var attack sync.Once
	var renameErr error
	o.Progress = func(p recovery.RecoveryProgress) {
		if p.Phase == extract.PhaseLoad && p.Done > 0 {
			attack.Do(func() {
				_, renameErr = attacker.Exec(t.Context(), "SET lock_timeout = 1; ALTER SCHEMA mine RENAME TO old")
			})
		}
	}
	f.mustRun(t, o)
	pgtest.WantError(t, renameErr, nil, "lock timeout")
	f.want(t, "shop", digest("mine.orders"), digests["orders"])
}

func testRenamed(t *testing.T, f *fixture, digests map[string]string) {
	f.mustRun(t, f.options(t, "shop.public.live", "shop.public.renamed", "target"))
	f.want(t, "shop", digest("renamed"), digests["live"])
	f.mustRun(t, f.options(t, "template1.public.t", "shop.public.t", "target"))
	f.want(t, "shop", digest("t"), digests["t"])
}

func testSchema(t *testing.T, f *fixture, digests map[string]string) {
	result := f.mustRun(t, f.options(t, "shop.sales", "shop.back", "target"))
	for _, table := range []string{"events", "rewritten", `"New *"`} {
		f.want(t, "shop", digest("back."+table), digests["sales."+table])
	}
	f.want(t, "shop", "SELECT nspowner::regrole FROM pg_namespace WHERE nspname = 'back'", "clerk")
	want := []string{
		"no backup has the rows of unlogged tables: table sales.cache",
		"the copy of a parent also has the rows of its inheritance children, without their own columns: table public.child",
	}
	if diff := cmp.Diff(want, result.Warnings); diff != "" || result.Tables != 5 {
		t.Errorf("got %d tables, want 5; warnings (-want +got):\n%s", result.Tables, diff)
	}
}

func testDump(t *testing.T, f *fixture, digests map[string]string) {
	o := f.options(t, "shop.sales.events", "", "target")
	o.DumpFile = filepath.Join(filepath.Dir(f.Archive), "events.dump")
	result := f.mustRun(t, o)
	content, err := os.ReadFile(o.DumpFile)
	if err != nil || pg.Bytes(len(content)) != result.DumpSize || fmt.Sprintf("%x", sha256.Sum256(content)) != result.DumpSHA256 {
		t.Fatalf("read %d bytes of the dump, %v; want the size and digest in %+v", len(content), err, result)
	}
	primary, _ := o.Destination.Primary(t.Context())
	primary["dbname"] = "shop"
	restore := program.Command{Program: "pg_restore", Args: []string{"-1", "-d", primary.String(), o.DumpFile}}
	if err := f.Programs.Run(t.Context(), restore); err != nil {
		t.Fatal(err)
	}
	f.want(t, "shop", digest("sales.events"), digests["sales.events"])
}

func testDatabase(t *testing.T, f *fixture, digests map[string]string) {
	f.exec(t, "", "CREATE DATABASE staging") // left by a killed run
	f.mustRun(t, f.options(t, "copied", "Copied again", "target"))
	f.want(t, "Copied again", digest("t"), digests["t"])
	f.want(t, "Copied again", "SELECT lo_get(7) || ' ' || 't_pkey'::regclass::text::bytea = 'x t_pkey'", "t")
	f.want(t, "", `SELECT string_agg(concat_ws(' ', datdba::regrole, datconnlimit, has_database_privilege('replicator', oid, 'CONNECT'),
		has_database_privilege('replicator', oid, 'TEMP')), ', ') FROM pg_database WHERE datname IN ('Copied again', 'staging')`,
		"clerk -1 f t")
}

func testFailures(t *testing.T, f *fixture, _ map[string]string) {
	const objects = `SELECT concat_ws(' ', (SELECT count(*) FROM pg_class WHERE relname <> 'taken'),
		(SELECT count(*) FROM pg_namespace), (SELECT count(*) FROM pg_database))`
	before := f.exec(t, "shop", objects)
	for _, test := range []struct {
		name, object, as, point string
		change                  func(t *testing.T, o *extract.Options, cancel func())
		is                      error
		message                 string
	}{
		{"target after the drop", "shop.public.orders", "shop.public.x", "dropped", nil, extract.ErrNoObject, "before it was dropped"},
		{"unlogged table", "shop.sales.cache", "shop.public.x", "target", nil, extract.ErrNoObject, "is unlogged"},
		{"sequence", "shop.public.unrelated", "shop.public.x", "target", nil, extract.ErrNoObject, "sequence public.unrelated is not a table"},
		{"missing destination", "shop.public.orders", "shop.x.x", "target", nil, nil, "no schema x"},
		{"new tablespace", "shop.public.live", "shop.public.x", "tablespace", nil, nil, "a tablespace was created"},
		{"existing database", "shop", "postgres", "target", nil, extract.ErrExists, "database postgres"},
		{
			"disk limit, after the recovery", "shop.public.ballast", "shop.public.x", "target",
			func(_ *testing.T, o *extract.Options, _ func()) { o.DiskLimit = 20 * pg.MB }, recovery.ErrDiskLimit, "--disk-limit",
		},
		{
			"disk limit, while running", "shop.public.orders", "shop.public.x", "target",
			func(_ *testing.T, o *extract.Options, _ func()) {
				o.DiskLimit = pg.MB
				o.Open = func(ctx context.Context, dir string) (extract.Copy, error) {
					if err := os.WriteFile(filepath.Join(dir, "x"), []byte(strings.Repeat("x", 2<<20)), 0o600); err != nil {
						return extract.Copy{}, err
					}
					<-ctx.Done()
					return extract.Copy{}, ctx.Err()
				}
			}, recovery.ErrDiskLimit, "the limit is 1",
		},
		{
			"name taken meanwhile", "shop.public.orders", "shop.public.taken", "target",
			func(t *testing.T, o *extract.Options, _ func()) {
				o.Open = func(ctx context.Context, dir string) (extract.Copy, error) {
					f.exec(t, "shop", "CREATE TABLE taken ()")
					return f.open(ctx, t, dir, "target")
				}
			}, nil, "already exists",
		},
		{"canceled while loading a schema", "shop.public", "shop.x", "target", cancelWhileLoading, context.Canceled, ""},
		{"canceled while loading a database", "shop", "x", "target", cancelWhileLoading, context.Canceled, ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			o := f.options(t, test.object, test.as, test.point)
			if test.change != nil {
				test.change(t, &o, cancel)
			}
			_, err := f.run(ctx, t, o)
			pgtest.WantError(t, err, test.is, test.message)
			f.want(t, "shop", objects, before)
		})
	}
}

func cancelWhileLoading(_ *testing.T, o *extract.Options, cancel func()) {
	o.Progress = func(p recovery.RecoveryProgress) {
		if p.Phase == extract.PhaseLoad && p.Done > 1<<20 {
			cancel()
		}
	}
}

func TestMoreTablesThanTheServerCanLock(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	f := &fixture{ArchivedPrimary: pgtest.NewArchivedPrimary(t, "max_locks_per_transaction = 10", "max_connections = 10")}
	f.exec(t, "postgres", "CREATE SCHEMA many",
		`DO $$ BEGIN FOR i IN 1..2500 LOOP EXECUTE format('CREATE TABLE many.t%s (n int)', i); COMMIT; END LOOP; END $$`)
	f.BackUp(t)
	f.exec(t, "postgres", "SELECT pg_create_restore_point('end')")
	f.AwaitArchive(t)

	o := f.options(t, "postgres", "", "end")
	o.DumpFile = filepath.Join(f.Dir, "dump")
	if result := f.mustRun(t, o); result.DumpSize == 0 {
		t.Error("the dump is empty")
	}
	_, err := f.run(t.Context(), t, f.options(t, "postgres.many", "postgres.copy", "end"))
	pgtest.WantError(t, err, nil, "2500 locks", "raise max_locks_per_transaction to at least 251 in the spec")
}
