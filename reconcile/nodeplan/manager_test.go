package nodeplan_test

import (
	"testing"

	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

func TestPreviousManagerStopsWhenThePrimaryIsAdopted(t *testing.T) {
	for _, c := range []struct {
		name  string
		role  state.Role
		host  string
		taken state.Adoption
		want  nodeplan.ActionKind
	}{
		{"the primary is taken over while Patroni is paused", "existing", "outside", state.Adoption{SystemID: 7}, nodeplan.ActAdopt},
		{"then Patroni ends", "existing", "", state.Adoption{SystemID: 7}, nodeplan.ActStopManager},
		{"on a standby it stays while the primary is Patroni's", state.RoleStandby, "", state.Adoption{SystemID: 7, KeepUpstreamTerm: 2}, nodeplan.ActNone},
		{"and ends before the standby gets ram's name", state.RoleStandby, "unwritten", state.Adoption{SystemID: 7}, nodeplan.ActStopManager},
		{"but not before it follows a new primary", state.RoleStandby, "unwritten idle", state.Adoption{SystemID: 7}, nodeplan.ActWrite},
		{"a failover does not wait for its end", "frozen", "unwritten", state.Adoption{SystemID: 7}, nodeplan.ActWrite},
		{"nor does a promotion", "taken-over", "recovering", state.Adoption{SystemID: 7}, nodeplan.ActPromote},
		{"its service is disabled until that works", "taken-over", "manager-ended", state.Adoption{SystemID: 7}, nodeplan.ActStopManager},
		{"which nothing else waits for", "taken-over", "manager-ended unwritten", state.Adoption{SystemID: 7}, nodeplan.ActWrite},
	} {
		a, host := assigned(c.role), hostWith(t, c.role, c.host)
		a.Adoption, host.Manager = &c.taken, !host.ManagerReturns
		if got := nodeplan.NextAction(a, host); got.Kind != c.want {
			t.Errorf("%s: %q, want %q", c.name, got.Kind, c.want)
		}
	}
}
