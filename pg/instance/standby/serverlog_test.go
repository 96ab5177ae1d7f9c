package standby_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/pg/pgtest"
)

func TestServerLogSurvivesRewindAndClone(t *testing.T) {
	a, b := pgtest.Pair(t)
	logFile := func(n *pgtest.Node) string { return filepath.Join(n.DataDir(), "log", "postgresql.log") }
	for _, n := range []*pgtest.Node{a, b} {
		user := n.SystemUser()
		if err := user.MakeDir(filepath.Dir(logFile(n))); err != nil {
			t.Fatal(err)
		}
		if err := user.WriteFile(logFile(n), []byte(n.Config.Name)); err != nil {
			t.Fatal(err)
		}
	}
	check := func(after string) {
		t.Helper()
		if text, err := os.ReadFile(logFile(a)); err != nil || string(text) != a.Config.Name {
			t.Errorf("after %s, the log of a contains %q: %v", after, text, err)
		}
	}

	failOver(t, a, b, func() {
		a.SQL(t, "INSERT INTO public.t VALUES (66)")
		pgtest.Crash(t, a)
	})
	rewind(t, a, b)
	check("a rewind")

	o := pgtest.CloneOptions(t, b)
	o.Generation = pgtest.Inspect(t, a).Generation + 1
	if err := a.Clone(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	check("a clone")

	if err := os.Rename(filepath.Dir(logFile(a)), a.DataDir()+".ram-log"); err != nil {
		t.Fatal(err)
	}
	a.MustStart(t)
	check("a start that follows an interruption")
}
