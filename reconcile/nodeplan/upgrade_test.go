package nodeplan_test

import (
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// stoppedForUpgrade returns a stopped standby in an upgrade from system 7 to system 8, whose checkpoint is 100.
func stoppedForUpgrade(stage state.UpgradeStage, data pg.SystemID, local pg.LocalUpgrade) (state.Assignment, nodeplan.HostState) {
	u := state.Upgrade{From: state.System{Version: 15, ID: 7}, To: state.System{Version: 18, ID: 8}, Attempt: 3, Checkpoint: 100}
	a := assigned("detached")
	a.Task = u.Task(stage)
	return a, nodeplan.HostState{
		Data:   pg.DataDirectory{State: pg.DirCluster, Version: 15, SystemID: data, Generation: 2, Checkpoint: 100},
		Server: pg.Server{State: pg.ServerStopped}, Upgrade: local,
	}
}

func TestAnUpgradeNeverTouchesAnotherClustersData(t *testing.T) {
	for _, stage := range []state.UpgradeStage{
		state.UpgradeConvert, state.UpgradeStop, state.UpgradeLink, state.UpgradeHold, state.UpgradeKeep,
		state.UpgradeCleanUp, state.UpgradeRevert,
	} {
		for _, progress := range []pg.UpgradeProgress{"", pg.UpgradeStopped, pg.UpgradeConverted} {
			local := pg.LocalUpgrade{Attempt: 3, Progress: progress, Checkpoint: 100, Started: true}
			if got := nodeplan.NextAction(stoppedForUpgrade(stage, 9, local)); got.Kind != nodeplan.ActFail {
				t.Errorf("stage %s, progress %q: %+v", stage, progress, got)
			}
		}
	}
}

func TestAStandbyLinksOnlyAtTheLastCheckpointOfThePrimary(t *testing.T) {
	for _, c := range []struct {
		name  string
		local pg.LocalUpgrade
		want  nodeplan.ActionKind
	}{
		{"the same checkpoint", pg.LocalUpgrade{Attempt: 3, Progress: pg.UpgradeStopped, Checkpoint: 100}, nodeplan.ActLink},
		{"an earlier checkpoint", pg.LocalUpgrade{Attempt: 3, Progress: pg.UpgradeStopped, Checkpoint: 99}, nodeplan.ActNone},
		{"a later checkpoint", pg.LocalUpgrade{Attempt: 3, Progress: pg.UpgradeStopped, Checkpoint: 101}, nodeplan.ActNone},
		{"no clean shutdown", pg.LocalUpgrade{Attempt: 3, Progress: pg.UpgradeStopped}, nodeplan.ActNone},
		{"another attempt", pg.LocalUpgrade{Attempt: 2, Progress: pg.UpgradeStopped, Checkpoint: 100}, nodeplan.ActNone},
		{"interrupted", pg.LocalUpgrade{Attempt: 3, Progress: pg.UpgradeIncomplete, Checkpoint: 100}, nodeplan.ActNone},
	} {
		if got := nodeplan.NextAction(stoppedForUpgrade(state.UpgradeLink, 7, c.local)); got.Kind != c.want {
			t.Errorf("%s: %+v, want %q", c.name, got, c.want)
		}
	}
}

func TestAnUpgradeKeepsADirectoryThatMayHaveUniqueWrites(t *testing.T) {
	const oldSystem, newSystem = 7, 8
	for _, c := range []struct {
		name     string
		stage    state.UpgradeStage
		system   pg.SystemID
		standing pg.WALStanding
		want     nodeplan.ActionKind
	}{
		{"a standby that was not linked", state.UpgradeKeep, oldSystem, pg.WALProven, nodeplan.ActSetAside},
		{"a standby that has run without ram", state.UpgradeKeep, oldSystem, pg.WALUnproven, nodeplan.ActRetireSystem},
		{"the fallback", state.UpgradeCleanUp, oldSystem, pg.WALProven, nodeplan.ActSetAside},
		{"a fallback that has run without ram", state.UpgradeCleanUp, oldSystem, pg.WALUnproven, nodeplan.ActRetireSystem},
		{"the new system after a rollback", state.UpgradeRevert, newSystem, pg.WALProven, nodeplan.ActRetireSystem},
	} {
		a, host := stoppedForUpgrade(c.stage, c.system, pg.LocalUpgrade{})
		host.Data.Standing = c.standing
		if got := nodeplan.NextAction(a, host); got.Kind != c.want {
			t.Errorf("%s: %+v, want %q", c.name, got, c.want)
		}
	}
}
