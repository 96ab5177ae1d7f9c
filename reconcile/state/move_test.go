package state

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/spec"
)

// specWithOrigin returns a spec with the database orders, after a change, which may be nil.
func specWithOrigin(change func(*spec.Cluster, *spec.Database)) *spec.Cluster {
	c := spec.NewCluster("demo")
	c.Postgres.Version = 17
	c.Databases = []spec.Database{{Name: "orders", Origin: &spec.Origin{Host: "db", User: "mover"}}}
	if change != nil {
		change(c, &c.Databases[0])
	}
	return c
}

func recordWithMove(c *spec.Cluster) *Record {
	rec := &Record{Spec: c, Term: 4}
	rec.Moves = rec.MovesWith(c, 1)
	return rec
}

func TestChangesOfAMoveKeepOneSideOpen(t *testing.T) {
	passed := MoveComparison{At: time.Unix(1, 0)}
	commit := func(r MoveReport) MoveChange { return MoveChange{Stage: MoveOpen, Commit: true, Drained: &r} }
	drained := MoveReport{ID: "m", Serial: 7, Term: 4, Result: MoveDone}
	for name, c := range map[string]struct {
		move    Move
		change  MoveChange
		wantErr string
	}{
		"the end of a removal":       {Move{Stage: MoveRemove}, MoveChange{}, ""},
		"an end without a removal":   {Move{Stage: MoveDetached}, MoveChange{}, "ends a move"},
		"a fence":                    {Move{Stage: MoveFollow, Comparison: passed}, MoveChange{Stage: MoveFence}, ""},
		"a fence without comparison": {Move{Stage: MoveFollow}, MoveChange{Stage: MoveFence}, "passed comparison"},
		"a fence of a stopped move":  {Move{Stage: MoveDetached, Comparison: passed}, MoveChange{Stage: MoveFence}, "passed comparison"},
		"a fence that is undone":     {Move{Stage: MoveFence}, MoveChange{Stage: MoveOpen}, ""},
		"a fence that is left":       {Move{Stage: MoveFence}, MoveChange{Stage: MoveFollow}, "stay fenced"},
		"a removal while opening":    {Move{Stage: MoveOpen}, MoveChange{Stage: MoveRemove}, ""},
		"a detach while opening":     {Move{Stage: MoveOpen}, MoveChange{Stage: MoveDetach}, "still be fenced"},
		"a new copy":                 {Move{Stage: MoveDetached, Serving: spec.SideOrigin}, MoveChange{Stage: MoveCopy}, ""},
		"a new copy after a cutover": {Move{Stage: MoveFollow, Serving: spec.SideCluster}, MoveChange{Stage: MoveCopy}, "discard"},
		"a commit":                   {Move{Stage: MoveFence}, commit(drained), ""},
		"a commit without a fence":   {Move{Stage: MoveFollow}, commit(drained), "drained"},
		"a commit without a report":  {Move{Stage: MoveFence}, MoveChange{Stage: MoveOpen, Commit: true}, "drained"},
		"a commit of a failed drain": {Move{Stage: MoveFence}, commit(MoveReport{ID: "m", Serial: 7, Term: 4, Result: MoveFailed}), "drained"},
		"a commit of an old drain":   {Move{Stage: MoveFence}, commit(MoveReport{ID: "m", Serial: 6, Term: 4, Result: MoveDone}), "drained"},
		"a commit of another move":   {Move{Stage: MoveFence}, commit(MoveReport{ID: "x", Serial: 7, Term: 4, Result: MoveDone}), "drained"},
		"a commit of an old primary": {Move{Stage: MoveFence}, commit(MoveReport{ID: "m", Serial: 7, Term: 3, Result: MoveDone}), "term 3"},
	} {
		c.move.ID = "m"
		c.move.Serial = 7
		err := (&Record{Term: 4}).checkMoveChange(c.move, c.change)
		if (err == nil) != (c.wantErr == "") || err != nil && !strings.Contains(err.Error(), c.wantErr) {
			t.Errorf("%s: got %v, want %q", name, err, c.wantErr)
		}
	}
}

func TestACommitExchangesTheSidesOnce(t *testing.T) {
	before := []Move{{ID: "m", Serial: 7, Stage: MoveFence, Serving: spec.SideOrigin, Comparison: MoveComparison{At: time.Unix(1, 0)}}}
	rec := &Record{Term: 4, Moves: before}
	change := before[0].Enter(MoveOpen)
	change.Commit = true
	change.Drained = &MoveReport{ID: "m", Serial: 7, Term: 4, Result: MoveDone}
	if err := rec.changeMove(time.Time{}, change); err != nil {
		t.Fatal(err)
	}
	if m := rec.Moves[0]; m.Serving != spec.SideCluster || m.Serial != 8 || m.Comparison.Passed() {
		t.Errorf("got %+v", m)
	}
	if before[0].Serial != 7 {
		t.Error("the previous cluster state was modified")
	}
	if err := rec.changeMove(time.Time{}, change); !errors.Is(err, ErrStale) {
		t.Errorf("the second commit returns %v, want ErrStale", err)
	}
}

func TestACutoverDoesNotReplaceAnother(t *testing.T) {
	rec := &Record{Moves: []Move{{ID: "first", Stage: MoveFollow}, {ID: "second", Stage: MoveFollow}}}
	start := func(m Move) error {
		operation := &OperationUpdate{Kind: "cutover", Phase: Phase{Name: "compare"}}
		return rec.applyOperationChange(time.Time{}, "ann", StateChange{Operation: operation, Move: m.Enter(MoveCompare)})
	}
	if err := start(rec.Moves[0]); err != nil {
		t.Fatal(err)
	}
	if err := start(rec.Moves[1]); !errors.Is(err, ErrStale) {
		t.Errorf("the second cutover returns %v, want ErrStale", err)
	}
}

func TestMoveRejection(t *testing.T) {
	type change = func(*spec.Cluster, *spec.Database)
	remove := func(_ *spec.Cluster, d *spec.Database) { d.Origin = nil }
	for name, c := range map[string]struct {
		change change
		want   string
	}{
		"no change":            {nil, ""},
		"the removal":          {remove, ""},
		"another host":         {func(_ *spec.Cluster, d *spec.Database) { d.Origin.Host = "new" }, ""},
		"the default database": {func(_ *spec.Cluster, d *spec.Database) { d.Origin.Database = "orders" }, ""},
		"another database":     {func(_ *spec.Cluster, d *spec.Database) { d.Origin.Database = "sales" }, "its database or user"},
		"another user":         {func(_ *spec.Cluster, d *spec.Database) { d.Origin.User = "ann" }, "its database or user"},
		"a drop":               {func(_ *spec.Cluster, d *spec.Database) { *d = spec.Database{Name: "orders", Ensure: spec.Absent} }, "dropped"},
		"a rename":             {func(_ *spec.Cluster, d *spec.Database) { *d = spec.Database{Name: "new", RenamedFrom: "orders"} }, "renamed"},
		"an upgrade":           {func(c *spec.Cluster, _ *spec.Database) { c.Postgres.Version++ }, "upgraded"},
		"a release":            {func(c *spec.Cluster, _ *spec.Database) { c.ReleaseTo = spec.ReleaseToService }, "released"},
	} {
		got := recordWithMove(specWithOrigin(nil)).MoveRejection(specWithOrigin(c.change))
		if !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}

	removing := recordWithMove(specWithOrigin(nil))
	removing.Spec = specWithOrigin(remove)
	if got := removing.MoveRejection(specWithOrigin(nil)); !strings.Contains(got, "still being removed") {
		t.Errorf("a new block during a removal: got %q", got)
	}
	upgrading := &Record{Spec: specWithOrigin(remove), Upgrade: &Upgrade{}}
	if got := upgrading.MoveRejection(specWithOrigin(nil)); !strings.Contains(got, "major upgrade") {
		t.Errorf("a new block during an upgrade: got %q", got)
	}
	for serving, isRejected := range map[spec.Side]bool{spec.SideOrigin: false, spec.SideCluster: true} {
		rec := recordWithMove(specWithOrigin(func(_ *spec.Cluster, d *spec.Database) { d.Origin.Reverse = new(false) }))
		rec.Moves[0].Serving = serving
		if got := rec.MoveRejection(specWithOrigin(nil)); (got != "") != isRejected {
			t.Errorf("turning reverse on while the %s serves: got %q", serving, got)
		}
	}
}

func TestOnlyAChangeOfServeFromRequestsACutover(t *testing.T) {
	serving := func(side spec.Side) *spec.Cluster {
		return specWithOrigin(func(_ *spec.Cluster, d *spec.Database) { d.Origin.ServeFrom = side })
	}
	const origin, cluster = spec.SideOrigin, spec.SideCluster
	for _, c := range []struct{ was, pending, is, want spec.Side }{
		{"", "", cluster, cluster},
		{cluster, "", cluster, ""}, // the cutover has failed
		{cluster, cluster, cluster, cluster},
		{cluster, cluster, "", ""},
		{cluster, cluster, origin, origin},
	} {
		rec := recordWithMove(serving(c.was))
		rec.Moves[0].Requested = c.pending
		got := rec.MovesWith(serving(c.is), 2)[0]
		if got.Requested != c.want || got.ID != rec.Moves[0].ID || rec.Moves[0].Requested != c.pending {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}

func TestANewMoveBeginsWithACopy(t *testing.T) {
	rec, c := &Record{MinGeneration: 3}, specWithOrigin(nil)
	m := rec.MovesWith(c, 1)[0]
	if m.Stage != MoveCopy || m.Serving != spec.SideOrigin || m.Generation != 3 || m.Origin.Database != "orders" {
		t.Errorf("got %+v", m)
	}
	if later := rec.MovesWith(c, 2)[0]; later.ID == m.ID {
		t.Errorf("a later move of the database has the ID %s too", m.ID)
	}
}

func TestFormat6HasNoMoves(t *testing.T) {
	rec := recordWithMove(specWithOrigin(nil))
	rec.Format = 6
	if _, newer := InFormat(rec.Spec, 6); len(newer) != 1 || !strings.HasSuffix(newer[0].Path, ".origin") {
		t.Errorf("the newer fields of the spec are %v", newer)
	}
	if err := rec.checkFields(); err == nil || !strings.Contains(err.Error(), "needs cluster version 7") {
		t.Errorf("got %v", err)
	}
}
