package standby_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestAnOperatorsFilesSurviveARewindAndAClone(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a, b := pgtest.Pair(t)
	write := func(n *pgtest.Node, files map[string]string) {
		for name, text := range files {
			as, path := n.SystemUser(), filepath.Join(n.DataDir(), name)
			if err := errors.Join(as.MakeParents(path), as.WriteFile(path, []byte(text))); err != nil {
				t.Fatal(err)
			}
		}
	}
	unique := map[string]string{"dumps/monday/shop.sql": "only on a", "notes": "of a"}
	checkAndClean := func(operation string) {
		t.Helper()
		kept, err := a.Data.Kept.List()
		if err != nil || len(kept) != 1 || kept[0].Temporary {
			t.Fatalf("after the %s: got %+v, %v, want one permanent entry", operation, kept, err)
		}
		got := map[string]string{}
		for _, name := range []string{"dumps/monday/shop.sql", "notes", "root.crt", "PG_VERSION"} {
			if text, err := os.ReadFile(filepath.Join(kept[0].Path, name)); err == nil {
				got[name] = string(text)
			}
		}
		if diff := cmp.Diff(unique, got); diff != "" {
			t.Errorf("the files that the %s has kept (-want +got):\n%s", operation, diff)
		}
		if err := a.Data.Kept.Remove([]string{kept[0].Path}); err != nil {
			t.Fatal(err)
		}
	}
	write(b, map[string]string{"root.crt": "the same", "notes": "of b"})
	write(a, map[string]string{"root.crt": "the same"})
	write(a, unique)
	failOver(t, a, b, func() {
		a.SQL(t, "INSERT INTO public.t VALUES (66)")
		a.MustStop(t)
	})
	rewind(t, a, b)
	checkAndClean("rewind")

	write(a, unique)
	o := pgtest.CloneOptions(t, b)
	o.Generation = 2
	if err := errors.Join(a.Clone(t.Context(), o), a.Data.RemoveReplaced(t.Context(), datadir.KeepWAL{})); err != nil {
		t.Fatal(err)
	}
	checkAndClean("clone")
}
