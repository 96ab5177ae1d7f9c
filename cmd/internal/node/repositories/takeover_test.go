package repositories

import (
	"errors"
	"testing"

	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestOnlyOneTakeoverInheritsARepository(t *testing.T) {
	c := &spec.Cluster{Repositories: []spec.Repository{{Name: "main", URL: "file://" + t.TempDir()}}}
	open := func(want error, id string, superseded ...string) *backup.Repository {
		t.Helper()
		rec := &state.Record{Spec: c, ClusterID: id, SystemID: 1}
		for _, old := range superseded {
			rec.Superseded = append(rec.Superseded, state.SupersededGroup{ClusterID: old, LastTimeline: state.TimelineGap})
		}
		r, err := New(func() *state.Record { return rec }, t.TempDir()).OpenForWriting(t.Context(), "main")
		if !errors.Is(err, want) {
			t.Fatalf("%s: got %v, want %v", id, err, want)
		}
		if err == nil {
			t.Cleanup(func() { r.Close() })
		}
		return r
	}
	// West has begun to inherit the repository, but east is still its owner.
	if _, err := open(nil, "east").ProposeSuccessor(t.Context(), "east", "west"); err != nil {
		t.Fatal(err)
	}
	open(backup.ErrForeign, "north", "east")
	open(nil, "south", "east", "west")
	open(backup.ErrForeign, "north", "east")
	open(backup.ErrForeign, "west", "east")
	open(backup.ErrForeign, "east")
}
