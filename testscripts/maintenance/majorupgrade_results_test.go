package maintenance

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// PostgreSQL 18 hashes non-ASCII labels of ltree differently, and takes the meaning of IST from the time zone.
func TestMajorUpgradeStopsAtARejectedRowAndRebuildsIndexes(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	on15 := cluster.OneNode.OnMajor(t, 15)
	on15.Parameters += "timezone = \"Asia/Kolkata\"\nenable_seqscan = false\n"
	on18 := on15.OnMajor(t, 18)
	c := cluster.NewHealthy(t, on15)
	c.Exec("a", `DO $$ BEGIN
		SET LOCAL search_path = public;
		CREATE EXTENSION ltree;
		CREATE EXTENSION btree_gist;
		CREATE TABLE places AS SELECT ('Österreich.n' || n)::ltree AS path FROM generate_series(1, 3000) n;
		CREATE INDEX paths ON places USING gist (path);
		CREATE TABLE payments AS SELECT n, timestamptz '2020-01-01 20:00+00' AS paid FROM generate_series(1, 100) n;
		CREATE INDEX days ON payments (((paid AT TIME ZONE 'IST')::date));
		ALTER TABLE payments ADD CONSTRAINT early CHECK ((paid AT TIME ZONE 'IST')::date = '2020-01-01');
		CREATE TABLE levels (level float8, CONSTRAINT single EXCLUDE USING gist (level WITH =));
		-- This is valid only with the cluster's default_text_search_config.
		CREATE TABLE words (word text CHECK (to_tsvector(word) = 'cat:1'));
		INSERT INTO words VALUES ('cats');
		END $$`)

	c.Part("a rejected row stops the plan", func(t *testing.T) {
		r := c.TryApply(on18.String())
		if r.Code != 1 {
			t.Fatalf("the spec must be rejected: %s", r)
		}
		cluster.CheckContains(t, r.String(), "postgres.public.payments.early", "nothing was changed")
		checkServerVersion(t, c, "15", "a")
	})
	c.Part("the indexes find all rows after the upgrade", func(t *testing.T) {
		c.Exec("a", "ALTER TABLE public.payments DROP CONSTRAINT early")
		cluster.CheckContains(t, c.Apply(on18.String()).String(), "postgres.public.paths", "postgres.public.days")
		cluster.CheckContains(t, c.CtlOK("status"), "run REINDEX INDEX public.single")
		c.Exec("a", "REINDEX INDEX public.single")
		c.Until("the repairs are done", func() bool { return !strings.Contains(c.CtlOK("status"), "wrong results") })
		c.CheckValue("SELECT count(*)::text FROM public.places WHERE path OPERATOR(public.~) '*.Österreich.*'", "3000")
		c.CheckValue("SELECT count(*)::text FROM public.payments WHERE (paid AT TIME ZONE 'IST')::date = '2020-01-02'", "100")
		c.CheckHealthy()
	})
}
