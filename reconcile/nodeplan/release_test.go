package nodeplan_test

import (
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

func TestServerThatExitsDuringItsReleaseIsRestarted(t *testing.T) {
	for _, test := range []struct {
		name   string
		role   state.Role
		host   nodeplan.HostState
		permit uint64
		want   nodeplan.ActionKind
	}{
		{"a standby that had already exited is started under ram", state.RoleStandby, nodeplan.HostState{}, 0, nodeplan.ActStart},
		{"a standby that did not start without ram is started under ram", state.RoleStandby, nodeplan.HostState{ReleaseFailed: "no"}, 0, nodeplan.ActStart},
		{"a primary needs the leader's permit", state.RolePrimary, nodeplan.HostState{UsedStartPermit: 7}, 3, nodeplan.ActNone},
		{"a primary with a permit is started", state.RolePrimary, nodeplan.HostState{UsedStartPermit: 3}, 7, nodeplan.ActStart},
		{"an interrupted release of a standby resumes", state.RoleStandby, nodeplan.HostState{ReleasePrepared: true}, 0, nodeplan.ActRelease},
		{"an interrupted release of a primary waits for the leader's permit", state.RolePrimary, nodeplan.HostState{ReleasePrepared: true, UsedStartPermit: 7}, 3, nodeplan.ActNone},
		{"an interrupted release of a primary resumes with a permit", state.RolePrimary, nodeplan.HostState{ReleasePrepared: true, UsedStartPermit: 3}, 7, nodeplan.ActRelease},
		{"a released server is left unchanged", state.RolePrimary, nodeplan.HostState{ReleasePrepared: true, ReleasedTo: "x.service"}, 7, nodeplan.ActNone},
	} {
		a := state.Assignment{
			Node: "a", Serial: 7, SystemID: 1, Task: state.Release{}.Task(),
			Duty:  state.Primary{}.Duty(),
			Grant: state.Grant{StartPermit: test.permit},
		}
		if test.role == state.RoleStandby {
			a.Duty = state.Follow{Upstream: &state.Upstream{Node: "b"}}.Duty()
		}
		test.host.WrittenSerial = a.Serial
		test.host.Server.State = pg.ServerStopped
		test.host.Data = pg.DataDirectory{State: pg.DirCluster, SystemID: 1, Standby: test.role == state.RoleStandby, ControlState: "shut down in recovery"}
		if got := nodeplan.NextAction(a, test.host); got.Kind != test.want {
			t.Errorf("%s: %q, want %q (%s)", test.name, got.Kind, test.want, got.Reason)
		}
	}
}
