package nodeplan_test

import (
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestWhenAStandbyMayFetchArchivedWAL(t *testing.T) {
	stopped := assigned(state.RoleStandby)
	stopped.StopReceiver = true
	for _, rule := range []struct {
		name            string
		assignment      state.Assignment
		host            string
		notStreamingFor time.Duration
		want            bool
	}{
		{"a standby that streams", assigned(state.RoleStandby), "", 0, false},
		{"a standby that lost its stream a moment ago", assigned(state.RoleStandby), "idle", fetchDelay / 2, false},
		{"a standby without a stream", assigned(state.RoleStandby), "idle", fetchDelay, true},
		{"a standby that waits for WAL to become consistent", assigned(state.RoleStandby), "starting awaits", fetchDelay, true},
		{"a standby that has just begun to wait for WAL", assigned(state.RoleStandby), "starting awaits", fetchDelay / 2, false},
		{"a standby that replays its local WAL", assigned(state.RoleStandby), "starting", time.Hour, false},
		{"a standby that is being rewound", assigned(state.RoleStandby), "stopped rewinding", 0, true},
		{"a stopped standby", assigned(state.RoleStandby), "stopped", time.Hour, false},
		{"a standby that has disconnected for a failover", assigned("detached"), "idle", time.Hour, false},
		{"a standby that must disconnect and is not consistent yet", assigned("detached"), "starting awaits", time.Hour, false},
		{"a standby whose replication an operator has stopped", stopped, "idle", time.Hour, false},
		{"a standby with stopped replication that is not consistent yet", stopped, "starting awaits", time.Hour, false},
		{"a standby that is being promoted", assigned(state.RolePrimary), "recovering", time.Hour, false},
		{"a primary that recovers from a crash", assigned(state.RolePrimary), "starting awaits", time.Hour, false},
	} {
		t.Run(rule.name, func(t *testing.T) {
			if got := nodeplan.MayFetchWAL(rule.assignment, hostWith(t, rule.assignment.Role(), rule.host), rule.notStreamingFor); got != rule.want {
				t.Errorf("MayFetchWAL = %v, want the opposite", got)
			}
		})
	}
}

const fetchDelay = time.Second

func TestADelayedStandbyFetchesWALOnlyWithoutABacklog(t *testing.T) {
	a, host := assigned(state.RoleStandby), hostWith(t, state.RoleStandby, "idle")
	a.Delay, host.Server.AllWALRead = spec.Duration(time.Hour), true
	for _, backlog := range []bool{true, false} {
		host.Server.ReplayPending = backlog
		if got := nodeplan.MayFetchWAL(a, host, time.Hour); got == backlog {
			t.Errorf("MayFetchWAL = %v with ReplayPending = %v", got, backlog)
		}
	}
}

func TestWithholdsWAL(t *testing.T) {
	stopped, manual := pg.Server{State: pg.ServerStopped}, pg.Server{State: pg.ServerRunning}
	end, run := &state.Position{Timeline: 1, LSN: 0x900}, pg.UnwatchedRun{Begin: 0x300}
	for name, test := range map[string]struct {
		host               nodeplan.HostState
		warm, paused, want bool
	}{
		"ram's server":                {host: nodeplan.HostState{Server: pg.Server{State: pg.ServerStarting, Guarded: true}}},
		"a manual server":             {host: nodeplan.HostState{Server: manual}, want: true},
		"a manual server in a pause":  {host: nodeplan.HostState{Server: manual}, paused: true},
		"ramd has kept running":       {host: nodeplan.HostState{Server: manual}, warm: true},
		"the WAL is being read":       {host: nodeplan.HostState{Server: stopped, WALEnd: &state.Position{}}, want: true},
		"only ram's server has run":   {host: nodeplan.HostState{Server: stopped, WALEnd: end}},
		"an unwatched server has run": {host: nodeplan.HostState{Server: stopped, WALEnd: end, UnwatchedRun: run}, want: true},
	} {
		if !test.warm {
			test.host.ColdStartID = "after a reboot"
		}
		if got := nodeplan.WithholdsWAL(state.Assignment{}, test.host, test.paused); got != test.want {
			t.Errorf("%s: WithholdsWAL = %v, want the opposite", name, got)
		}
	}
}
