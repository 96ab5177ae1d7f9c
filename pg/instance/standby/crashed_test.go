package standby_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/pg/pgtest"
)

// crashReplicated crashes a at a moment at which b has all of its WAL, and promotes b. last is a's last statement.
func crashReplicated(t *testing.T, a, b *pgtest.Node, last string) {
	t.Helper()
	pgtest.WaitFor(t, "a crash without WAL that the standby lacks", func() bool {
		a.SQL(t, last)
		b.AwaitReplay(t, a)
		pgtest.Crash(t, a)
		_, end, err := a.Data.WAL.End(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if end == pgtest.Probe(t, b).ReplayLSN {
			return true
		}
		a.MustStart(t) // a background process has written WAL at the last moment
		return false
	})
	failOver(t, a, b, func() {})
}

// A rewrite such as CLUSTER fills its new file before it writes the WAL that reserves the file's number. The next primary
// can give that number to another table, and replay keeps the file that it finds.
func TestCrashedPrimaryLosesFilesThatPrecedeTheirWAL(t *testing.T) {
	for name, last := range map[string]string{
		"the WAL ends within a segment": "INSERT INTO public.t VALUES (2)",
		"the WAL ends with a segment":   "SELECT pg_switch_wal()::text",
	} {
		t.Run(name, func(t *testing.T) {
			a, b := pgtest.Pair(t)
			a.SQL(t, "CREATE TABLE public.rewritten AS SELECT generate_series(1, 500) AS n")
			a.SQL(t, "CHECKPOINT")
			crashReplicated(t, a, b, last)
			b.SQL(t, "CREATE TABLE public.empty (n int)")
			b.SQL(t, "CREATE TABLE public.short AS SELECT 1 AS n")

			fileOf := func(table string) string {
				return filepath.Join(a.DataDir(), b.SQL(t, "SELECT pg_relation_filepath('public."+table+"')"))
			}
			unassigned := filepath.Join(filepath.Dir(fileOf("empty")), "999999")
			for _, file := range []string{fileOf("empty"), fileOf("short"), unassigned} {
				if err := a.Programs.User.CopyFile(fileOf("rewritten"), file); err != nil {
					t.Fatal(err)
				}
			}

			rewind(t, a, b)
			wantFollows(t, a, b, 1)
			for table, want := range map[string]string{"empty": "0", "short": "1", "rewritten": "500"} {
				if got := a.SQL(t, "SELECT count(*)::text FROM public."+table); got != want {
					t.Errorf("table %s has %s rows on the former primary, want %s", table, got, want)
				}
			}
			if _, err := os.Lstat(unassigned); err == nil {
				t.Error("a file remains whose number a later table can get")
			}
			pgtest.NoLeftovers(t, a)
		})
	}
}
