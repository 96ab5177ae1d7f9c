package localpg

import (
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// After all nodes were killed, the cluster would otherwise forget the old passwords before a primary has replaced them.
func TestStoppedServerHasNotAppliedNewPasswords(t *testing.T) {
	m, stopped := &passwordKeeper{}, nodeplan.HostState{Server: pg.Server{State: pg.ServerStopped}}
	rec := &state.Record{SystemID: 7, Rotation: state.Rotation{Version: 2, Previous: &state.Secrets{}}}
	for _, role := range []state.Role{state.RolePrimary, state.RoleStandby, ""} {
		m.update(t.Context(), nil, rec, state.Assignment{Role: role}, stopped)
		if version := m.version(); version != 0 {
			t.Errorf("role %q: version %d is reported", role, version)
		}
	}
}
