package instance_test

import (
	"os"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance/serverlog"
	"github.com/ramhq/ram/pg/pgtest"
)

// Standby c has WAL beyond the switchpoint, and has already received the history of the new primary's timeline when it
// is killed. If Start did not remove that history file, PostgreSQL would replay all of the standby's WAL and then
// stream on the new timeline, missing the writes in between.
func TestStandbyDetectsDivergenceAfterCrash(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a := pgtest.StartPrimary(t)
	b, c := pgtest.New(t, "b").MustClone(t, a), pgtest.New(t, "c").MustClone(t, a)
	b.SetUpstream(t, a)
	c.Write(t, pgtest.StandbyFiles(a, ""))
	b.MustStart(t)
	c.MustStart(t)
	a.SQL(t, "SELECT pg_switch_wal()::text") // all three servers use the same segment from here on
	a.SQL(t, "CREATE TABLE public.everywhere ()")
	has := func(n *pgtest.Node, table string) func() bool {
		return func() bool { return n.SQL(t, "SELECT to_regclass('public."+table+"') IS NOT NULL") == "true" }
	}
	pgtest.WaitFor(t, "the table on b", has(b, "everywhere"))
	b.Write(t, pgtest.DetachedFiles())
	pgtest.Detach(t, b)
	a.SQL(t, "CREATE TABLE public.only_c AS SELECT generate_series(1, 1000)")
	pgtest.WaitFor(t, "the table on c", has(c, "only_c"))
	pgtest.Crash(t, c)
	pgtest.Promote(t, b)

	c.Write(t, pgtest.StandbyFiles(b, ""))
	for _, start := range []string{"first", "second"} {
		logged := serverlog.Size(sysuser.User{}, c.LogFile())
		c.MustStart(t)
		pgtest.WaitFor(t, "the divergence to be detected after the "+start+" start", func() bool {
			log, err := os.ReadFile(c.LogFile())
			return err == nil && strings.Contains(string(log[logged:]),
				"new timeline 2 forked off current database system timeline 1 before current recovery point")
		})
		pgtest.Crash(t, c)
	}
}
