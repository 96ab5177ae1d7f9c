package nodeplan_test

import (
	"errors"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

func TestActionsOnAnUnreadableDataDirectory(t *testing.T) {
	stopped := pg.Server{State: pg.ServerStopped}
	primary := pg.Server{State: pg.ServerRunning, Guarded: true}
	standby := pg.Server{State: pg.ServerRunning, Guarded: true, Recovery: true}
	for _, rule := range []struct {
		name, role string
		server     pg.Server
		generation uint64 // in the marker; the assignment has 2
		want       nodeplan.ActionKind
	}{
		{"a primary keeps running", "primary", primary, 2, nodeplan.ActFail},
		{"a primary is not started", "primary", stopped, 2, nodeplan.ActFail},
		{"a primary is not replaced", "primary", stopped, 1, nodeplan.ActFail},
		{"an old primary is killed", "detached", primary, 0, nodeplan.ActKill},
		{"an unguarded server is left alone", "standby", pg.Server{State: pg.ServerRunning}, 0, nodeplan.ActFail},
		{"a server in an unknown state is left alone", "standby", pg.Server{}, 0, nodeplan.ActFail},
		{"the assigned generation is not replaced", "standby", stopped, 2, nodeplan.ActFail},
		{"an unidentified directory is not replaced", "standby", stopped, 0, nodeplan.ActFail},
		{"a standby is stopped for a newer generation", "standby", standby, 1, nodeplan.ActStop},
		{"an older generation is replaced", "standby", stopped, 1, nodeplan.ActClone},
		{"nothing is replaced during a failover", "detached", stopped, 1, nodeplan.ActFail},
		{"a removed node stops its server", "retired", standby, 2, nodeplan.ActStop},
		{"a removed node renames its directory", "retired", stopped, 2, nodeplan.ActRetireData},
		{"an unidentified directory is not renamed", "retired", stopped, 0, nodeplan.ActFail},
	} {
		t.Run(rule.name, func(t *testing.T) {
			a := assigned(state.Role(rule.role))
			a.Data.Generation = 2
			host := nodeplan.HostState{Server: rule.server, Data: pg.DataDirectory{Generation: rule.generation}}
			if got := nodeplan.NextAction(a, host.Partial(errors.New("I/O error"))); got.Kind != rule.want {
				t.Errorf("got %+v, want %q", got, rule.want)
			}
		})
	}
}
