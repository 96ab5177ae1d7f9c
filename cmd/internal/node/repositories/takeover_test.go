package repositories

import (
	"errors"
	"testing"
	"time"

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

func TestTheRepositoryEndsTheGroupsThatATakeoverHasSuperseded(t *testing.T) {
	c := &spec.Cluster{Repositories: []spec.Repository{{Name: "main", URL: "file://" + t.TempDir()}}}
	east := &state.Record{
		Format: state.RecordFormat, Spec: c, ClusterID: "east", SystemID: 1, Secrets: state.Secrets{PeerToken: "token"},
	}
	takeover := func(site string, at int64) *state.Record {
		next := *east
		next.ClusterID, next.Superseded = site, east.SupersededBy(site, time.Unix(at, 0), state.TimelineGap)
		return &next
	}
	groups := []*state.Record{east, takeover("west", 1), takeover("north", 2)}
	for latest, rec := range groups {
		if r, err := New(func() *state.Record { return rec }, t.TempDir()).OpenForWriting(t.Context(), "main"); err == nil {
			r.Close()
		}
		marks, err := TakeoverMarks(t.Context(), c.Repositories[0])
		for i, g := range groups {
			if ended := g.FencingMarkIn(marks) != ""; ended != (i < latest) || err != nil {
				t.Errorf("after a write of %s, %s has ended: %t (%v)", rec.ClusterID, g.ClusterID, ended, err)
			}
		}
	}
}
