package pooling_test

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/spec"
)

func TestAPlanListsTheLimitationsOfPoolers(t *testing.T) {
	with := func(change func(*spec.Pooler)) *spec.Cluster {
		p := spec.NewPooler()
		change(&p)
		return &spec.Cluster{Pooler: &p, Nodes: []spec.Node{{Name: "a"}, {Name: "b"}, {Name: "w", Witness: true}}}
	}
	none, usual := &spec.Cluster{}, with(func(*spec.Pooler) {})
	sessions := with(func(p *spec.Pooler) { p.Mode = spec.PoolSessions })
	hook := with(func(p *spec.Pooler) { p.Hook = &spec.PoolerHook{} })
	raised := with(func(p *spec.Pooler) { p.PoolSize = 50 })
	raised.Postgres.Parameters = map[string]string{"Max_Connections": "300"}
	for _, test := range []struct {
		rule          string
		before, after *spec.Cluster
		tooOld        []string
		want          []string // a part of each warning
	}{
		{"a new cluster with poolers", nil, usual, nil, []string{"LISTEN"}},
		{"an old version of PgBouncer", none, usual, []string{"a", "c"}, []string{"LISTEN", "prepared statements fail with the PgBouncer on a, c"}},
		{"session mode has prepared statements", none, sessions, []string{"a"}, []string{"disconnects existing clients"}},
		{"another mode", sessions, usual, nil, []string{"LISTEN"}},
		{"the warning appears only once", usual, with(func(p *spec.Pooler) { p.PoolSize = 5 }), []string{"a"}, nil},
		{"the pools can exhaust max_connections", usual, with(func(p *spec.Pooler) { p.PoolSize = 50 }), nil, []string{"100 connections"}},
		{"max_connections is matched in any case", usual, raised, nil, nil},
		{"external poolers cause no warning", none, hook, nil, nil},
	} {
		got := pooling.Warnings(test.before, test.after, test.tooOld)
		ok := len(got) == len(test.want)
		for i := 0; ok && i < len(got); i++ {
			ok = strings.Contains(got[i], test.want[i])
		}
		if !ok {
			t.Errorf("%s: %q, want %q", test.rule, got, test.want)
		}
	}
}
