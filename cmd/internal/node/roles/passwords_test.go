package roles

import (
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// After all nodes were killed, the cluster would otherwise forget the old passwords before a primary has replaced them.
func TestStoppedServerHasNotAppliedNewPasswords(t *testing.T) {
	m, stopped := &PasswordKeeper{}, nodeplan.HostState{Server: pg.Server{State: pg.ServerStopped}}
	rec := &state.Record{SystemID: 7, Rotation: state.Rotation{Version: 2, Previous: &state.Secrets{}}}
	for _, duty := range []state.DutyKind{state.DutyPrimary, state.DutyDetach, state.DutyNone} {
		m.Update(t.Context(), nil, rec, state.Assignment{Duty: state.Duty{Kind: duty}}, stopped)
		if version := m.Version(); version != 0 {
			t.Errorf("duty %q: version %d is reported", duty, version)
		}
	}
}
