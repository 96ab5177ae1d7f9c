package nodeplan_test

import (
	"testing"

	"github.com/ramhq/ram/reconcile/agent/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

func TestPreviousManagerStopsWhenThePrimaryIsAdopted(t *testing.T) {
	for _, c := range []struct {
		name     string
		role     state.Role
		host     string
		adoption state.Adoption
		want     nodeplan.ActionKind
	}{
		{"the primary is adopted while Patroni is paused", "existing", "external", state.Adoption{SystemID: 7}, nodeplan.ActAdopt},
		{"Patroni is stopped after the adoption", "existing", "", state.Adoption{SystemID: 7}, nodeplan.ActStopManager},
		{"Patroni stays on a standby while it manages the primary", state.RoleStandby, "", state.Adoption{SystemID: 7, KeepUpstreamTerm: 2}, nodeplan.ActNone},
		{"Patroni is stopped before the standby gets ram's name", state.RoleStandby, "unwritten", state.Adoption{SystemID: 7}, nodeplan.ActStopManager},
		{"a standby follows a new primary before Patroni is stopped", state.RoleStandby, "unwritten idle", state.Adoption{SystemID: 7}, nodeplan.ActWrite},
		{"a failover does not wait for Patroni to stop", "detached", "unwritten", state.Adoption{SystemID: 7}, nodeplan.ActWrite},
		{"a promotion does not wait for Patroni to stop", "adopted", "recovering", state.Adoption{SystemID: 7}, nodeplan.ActPromote},
		{"disabling Patroni's service is retried until it succeeds", "adopted", "manager-exited", state.Adoption{SystemID: 7}, nodeplan.ActStopManager},
		{"no other action waits for the service to be disabled", "adopted", "manager-exited unwritten", state.Adoption{SystemID: 7}, nodeplan.ActWrite},
	} {
		a, host := assigned(c.role), hostWith(t, c.role, c.host)
		a.Data.Origin, host.Manager = c.adoption.Origin(), !host.ManagerReturns
		if got := nodeplan.NextAction(a, host); got.Kind != c.want {
			t.Errorf("%s: %q, want %q", c.name, got.Kind, c.want)
		}
	}
}
