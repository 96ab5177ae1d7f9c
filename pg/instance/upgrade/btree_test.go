package upgrade_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/derived"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/pg/instance/upgrade"
	"github.com/ramhq/ram/pg/pgtest"
)

// The built-in catalogs are not upgraded, so these statements make the old version differ from the new one.
const (
	// deduplicateNumeric makes numeric behave as character(n) does before PostgreSQL 19.
	deduplicateNumeric = `INSERT INTO pg_amproc SELECT 9999, opcfamily, opcintype, opcintype, 4, 'btequalimage'::regproc
		FROM pg_opclass WHERE opcname = 'numeric_ops' AND opcmethod = 403`
	// sortAsSwedish gives the German collation another version, in which ö follows z.
	sortAsSwedish = `UPDATE pg_collation SET (colllocale, collversion) =
		(SELECT colllocale, collversion FROM pg_collation WHERE collname = 'sv-x-icu') WHERE collname = 'de-x-icu'`
)

// btrees has indexes on the type %[1]s, whose deduplication the new version rejects.
const btrees = `DO $$ BEGIN
SET LOCAL search_path = public;
CREATE DOMAIN code AS %[1]s;
CREATE TABLE t AS SELECT n, (n %% 7)::text::%[1]s AS c, (n %% 7)::text::code AS d, n::text AS s,
  (ARRAY['o', 'ö', 'z'])[1 + n %% 3] COLLATE "de-x-icu" AS word FROM generate_series(1, 20000) n;
CREATE INDEX plain ON t (c);
CREATE UNIQUE INDEX second_column ON t (n, d);
CREATE INDEX expression ON t ((s::%[1]s));
CREATE INDEX sound ON t (n, s);
CREATE INDEX including ON t (c) INCLUDE (n);
CREATE INDEX unsorted ON t (word);
CREATE INDEX still_sorted ON t (s COLLATE "de-x-icu");
CREATE TABLE parts (c %[1]s PRIMARY KEY) PARTITION BY LIST (c);
CREATE TABLE part PARTITION OF parts DEFAULT;
CREATE UNLOGGED TABLE unlogged (c %[1]s PRIMARY KEY);
CREATE TABLE exclusive (c %[1]s, EXCLUDE (c WITH =), word text COLLATE "de-x-icu", EXCLUDE (word WITH =));
CREATE MATERIALIZED VIEW view AS SELECT c FROM t;
CREATE INDEX of_view ON view (c);
END $$`

func TestAmcheckDecidesWhichBTreesAreRebuilt(t *testing.T) {
	t.Parallel()
	t.Run("17 to 18", func(t *testing.T) { upgradeBTrees(t, 17) })
	t.Run("18 to 19", func(t *testing.T) { upgradeBTrees(t, 18) })
}

func upgradeBTrees(t *testing.T, from int) {
	to := targetFor(t, from, nil)
	n := pgtest.StartPrimaryOf(t, from)
	keyType := "character(3)"
	if to.Binaries.Major < 19 {
		keyType = "numeric"
		exec(t, n, deduplicateNumeric)
	}
	exec(t, n, sortAsSwedish, fmt.Sprintf(btrees, keyType))

	// The copy replays changes of the indexes, which include new metapages.
	connect := func(ctx context.Context, database string) (*pgx.Conn, error) {
		exec(t, n, "DELETE FROM public.t WHERE n % 1000 = (random() * 999)::int", "VACUUM (INDEX_CLEANUP on) public.t")
		return n.Sessions.ConnectTo(ctx, database)
	}
	r, err := upgrade.New(n.Data).Rehearse(t.Context(), to, connect, func(string) {})
	must(t, err)
	verdicts := map[string]pg.Verdict{}
	for _, s := range r.Suspects {
		verdicts[strings.TrimPrefix(s.Name, "public.")] += s.Verdict
	}
	wantVerdicts := map[string]pg.Verdict{
		"plain": pg.Differs, "second_column": pg.Differs, "expression": pg.Differs, "part_pkey": pg.Differs,
		"unlogged_pkey": pg.Differs, "exclusive_c_excl": pg.Differs, "of_view": pg.Differs,
		"unsorted": pg.Deferred, "still_sorted": pg.Deferred, "exclusive_word_excl": pg.Deferred,
	}
	if diff := cmp.Diff(wantVerdicts, verdicts); diff != "" {
		t.Fatalf("the verdicts of the rehearsal (-want +got):\n%s\n%v", diff, r.Suspects)
	}

	const userIndexes = "FROM pg_class WHERE relkind = 'i' AND relnamespace = 'public'::regnamespace"
	oldFiles := n.SQL(t, "SELECT string_agg(relfilenode::text, ', ') "+userIndexes)
	stop(t, n)
	must(t, upgrade.New(n.Data).Convert(t.Context(), to))
	n = onVersion(t, n, to).MustStart(t)
	conn, err := n.Sessions.ConnectTo(t.Context(), "")
	must(t, err)
	defer session.Close(conn)
	for _, s := range r.Suspects {
		switch {
		case s.Name == "public.exclusive_c_excl":
			pgtest.WantError(t, derived.Verify(t.Context(), conn, s), derived.ErrNotRebuilt)
			exec(t, n, "REINDEX INDEX "+s.Name)
		case !s.Exclusion:
			must(t, derived.Rebuild(t.Context(), conn, s))
		}
		if err := derived.Verify(t.Context(), conn, s); err != nil {
			t.Errorf("after the repair of %s: %v", s.Name, err)
		}
	}
	wantSQL(t, n, "SELECT string_agg(relname, ' ' ORDER BY relname) "+userIndexes+" AND relfilenode IN ("+oldFiles+")",
		"exclusive_word_excl including sound still_sorted")
	// This fails if a check has left the extension behind.
	exec(t, n, "CREATE EXTENSION amcheck SCHEMA public")
	wantSQL(t, n, "SELECT count(public.bt_index_check(oid, true)) "+userIndexes, "12")
}
