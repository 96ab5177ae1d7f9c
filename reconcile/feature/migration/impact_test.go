package migration_test

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/review/impact"
	"github.com/ramhq/ram/spec"
)

func TestEffectsOfAnOrigin(t *testing.T) {
	with := func(o *spec.Origin) *spec.Cluster {
		c := spec.NewCluster("demo")
		c.Postgres.Version = 17
		c.Postgres.Parameters = map[string]string{"wal_level": "logical"}
		c.Databases = []spec.Database{{Name: "orders", Origin: o}}
		return c
	}
	serving := func(side spec.Side) *spec.Origin { return &spec.Origin{Host: "db", ServeFrom: side} }
	const leavesOrigin, leavesCluster = "lockout: orders on the origin", "lockout: orders on the cluster"
	for name, c := range map[string]struct {
		before, after *spec.Origin
		forward, back string
	}{
		"a new block":                {nil, serving(""), "", "destroy: ends the migration"},
		"a new block on the origin":  {nil, serving(spec.SideOrigin), "", "destroy: ends the migration"},
		"a new block with a cutover": {nil, serving(spec.SideCluster), leavesOrigin, "destroy: ends the migration"},
		"a cutover":                  {serving(spec.SideOrigin), serving(spec.SideCluster), leavesOrigin, leavesCluster},
		"serve_from is declared":     {serving(""), serving(spec.SideOrigin), leavesCluster, ""},
		"no way back":                {serving(""), &spec.Origin{Host: "db", Reverse: new(false)}, "weaken: way back", ""},
		"another address":            {serving(""), &spec.Origin{Host: "new", Port: 5433}, "", ""},
	} {
		checkEffect(t, name, impact.Of(with(c.before), with(c.after), planner.FeatureImpacts()...), c.forward)
		checkEffect(t, "the revert of "+name, impact.Of(with(c.after), with(c.before), planner.FeatureImpacts()...), c.back)
	}
}

// checkEffect requires no effect if want is empty, and otherwise one that matches "IMPACT: part of the text".
func checkEffect(t *testing.T, name string, got []impact.Effect, want string) {
	t.Helper()
	class, text, _ := strings.Cut(want, ": ")
	matches := len(got) == 1 && string(got[0].Impact) == class && strings.Contains(got[0].Text, text) && !got[0].AtLogin
	if want == "" && len(got) > 0 || want != "" && !matches {
		t.Errorf("%s: got %+v, want %q", name, got, want)
	}
}
