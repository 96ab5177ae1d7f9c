package datadir_test

import (
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/pg/base/strictjson"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestUnreadableMarkerIsAnErrorUnlessARewindHasTornIt(t *testing.T) {
	n := pgtest.NewPrimary(t)
	path, system := filepath.Join(n.DataDir(), datadir.MarkerFile), pgtest.Inspect(t, n).SystemID
	for text, want := range map[string]error{"": strictjson.ErrDamaged, `{"new_field":1}`: strictjson.ErrNewer} {
		if err := n.SystemUser().WriteFile(path, []byte(text)); err != nil {
			t.Fatal(err)
		}
		_, err := n.Data.Inspect(t.Context())
		pgtest.WantError(t, err, want, datadir.MarkerFile)
	}
	if err := n.SystemUser().WriteFile(path, nil); err != nil {
		t.Fatal(err)
	}
	if err := n.Data.Rewind.Begin(2, 2, system); err != nil {
		t.Fatal(err)
	}
	if found := pgtest.Inspect(t, n); !found.Rewinding {
		t.Errorf("found %+v, want an interrupted rewind", found)
	}
}

func TestUnreadableStateFileIsAnError(t *testing.T) {
	state := pgtest.New(t, "a").Data.State
	for want, content := range map[error]any{strictjson.ErrDamaged: "text", strictjson.ErrNewer: map[string]int{"new_field": 1}} {
		if err := state.Write("file.json", content); err != nil {
			t.Fatal(err)
		}
		_, err := state.Read("file.json", &datadir.RewindState{})
		pgtest.WantError(t, err, want, "file.json")
	}
}
