package upgrades

import (
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

func TestUpgradeCheckOfPrimaryWaitsForItsServer(t *testing.T) {
	for _, c := range []struct {
		role     state.Role
		server   pg.ServerState
		recovery bool
		want     bool
	}{
		{role: state.RolePrimary, server: pg.ServerStopped},
		{role: state.RolePrimary, server: pg.ServerStarting},
		{role: state.RolePrimary, server: pg.ServerRunning, recovery: true},
		{role: state.RolePrimary, server: pg.ServerRunning, want: true},
		{role: state.RoleStandby, server: pg.ServerStopped, want: true},
		{role: state.RoleStandby, server: pg.ServerRunning, recovery: true, want: true},
	} {
		var observed nodeplan.HostState
		observed.Server.State, observed.Server.Recovery = c.server, c.recovery
		if got := readyForCheck(c.role == state.RolePrimary, observed); got != c.want {
			t.Errorf("%s with a %s server, in recovery: %t: ready = %t, want %t", c.role, c.server, c.recovery, got, c.want)
		}
	}
}
