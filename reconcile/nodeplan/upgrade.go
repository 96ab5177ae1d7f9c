package nodeplan

import (
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// The actions of a major upgrade. Each records its result in HostState.Upgrade.
const (
	// ActStopForUpgrade shuts the server of the old system down cleanly, if it runs, and records its latest checkpoint.
	// A standby first replays UpgradeTask.Checkpoint, if it can.
	ActStopForUpgrade ActionKind = "stop-for-upgrade"
	// ActUpgrade runs pg_upgrade --link, and creates the bundle: the files of the new system that standbys cannot link
	// from their own data directories.
	ActUpgrade ActionKind = "upgrade"
	// ActCarrySlots creates UpgradeTask.Slots on the new primary.
	ActCarrySlots ActionKind = "carry-slots"
	// ActLink builds a standby's new data directory from its own files and the bundle.
	ActLink ActionKind = "link"
	// ActRevertUpgrade puts the old data directory back in place, and removes the new one, which no server has used.
	ActRevertUpgrade ActionKind = "revert-upgrade"
	// ActSetAside renames a data directory of the old system, so that the node can be cloned. ActCleanUpUpgrade deletes
	// that directory.
	ActSetAside ActionKind = "set-aside"
	// ActRetireSystem is like ActSetAside, for a directory of either system that may have writes which exist nowhere
	// else. That directory is kept permanently (S7).
	ActRetireSystem ActionKind = "retire-system"
	// ActCleanUpUpgrade removes the old data directory and the bundle.
	ActCleanUpUpgrade ActionKind = "clean-up-upgrade"
)

// upgrade returns the next action for a node's part in a major upgrade. If decided is false, the ordinary actions apply.
func upgrade(a state.Assignment, host HostState) (next Action, decided bool) {
	task := a.Upgrade()
	data := host.Data
	if task == nil || data.State == pg.DirForeign {
		return Action{}, false
	}
	// The primary creates the new system before the leader can record its identifier.
	created := host.Upgrade.Progress == pg.UpgradeConverted || host.Upgrade.Progress == pg.UpgradeIncomplete
	unrecorded := task.To.ID == 0 && created && host.Upgrade.Attempt == task.Attempt
	if data.State == pg.DirCluster && !task.Involves(data.SystemID) && !unrecorded {
		return Action{}, false // it belongs to neither system, so foreignData rejects it (S6)
	}
	switch task.Stage {
	case state.UpgradeConvert, state.UpgradeStop, state.UpgradeLink:
		return convert(a, host)
	case state.UpgradeKeep, state.UpgradeCleanUp:
		next = leaveOldSystem(a, host)
	case state.UpgradeRevert:
		next = leaveNewSystem(a, host)
	case state.UpgradeHold:
		// The fallback runs like any detached standby.
	}
	return next, next.Kind != ActNone
}

// convert returns the next action in the stages in which the server does not run. If decided is false, the ordinary
// actions apply, so that a standby can first replay the old primary's last checkpoint.
func convert(a state.Assignment, host HostState) (next Action, decided bool) {
	task := a.Upgrade()
	local := host.Upgrade
	stopped := host.Server.State == pg.ServerStopped
	hasOldSystem := host.Data.SystemID == task.From.ID
	stoppedCleanly := local.Progress == pg.UpgradeStopped && local.Attempt == task.Attempt && local.Checkpoint != 0
	switch {
	case local.Progress == "" && hasOldSystem:
		standbyIsBehind := host.Data.Checkpoint < task.Checkpoint && !host.Data.WasPrimary()
		if stopped && a.Detached() && standbyIsBehind {
			return Action{}, false // start it, so that it replays its local WAL
		}
		stillDelays := a.Delay != 0 && a.FinishesReplay() && host.AppliedSerial < a.Serial
		if !stopped && stillDelays {
			return Action{}, false // its configuration must suspend the delay first
		}
		return upgradeAction(ActStopForUpgrade, "the cluster is being upgraded"), true
	case !stopped:
		return upgradeAction(ActStop, "no server may run in this phase of the upgrade"), true
	case !stoppedCleanly:
		// The conversion is complete, has failed or is impossible. It is never repeated, so the leader decides.
	case task.Stage == state.UpgradeConvert:
		return upgradeAction(ActUpgrade, "the primary has shut down cleanly"), true
	case task.Stage == state.UpgradeLink && local.Checkpoint == task.Checkpoint:
		// A standby that stopped at another checkpoint must not be linked: it would replicate without an error, but
		// have wrong data.
		return upgradeAction(ActLink, "it has stopped at the last checkpoint of the old primary"), true
	}
	return Action{}, true
}

// leaveOldSystem returns the next action that removes the old system from a host.
func leaveOldSystem(a state.Assignment, host HostState) Action {
	hasOldSystem := host.Data.State == pg.DirCluster && host.Data.SystemID == a.Upgrade().From.ID
	switch {
	case host.Upgrade.Progress == pg.UpgradeIncomplete:
		return whenStopped(host, ActRevertUpgrade, "the new data directory is incomplete")
	case hasOldSystem && host.Data.Standing == pg.WALUnproven:
		// A server that has run on this directory without ram may have committed (S11).
		return whenStopped(host, ActRetireSystem, state.UnprovenWAL)
	case hasOldSystem:
		return whenStopped(host, ActSetAside, "its data could not be upgraded, so the node is cloned")
	case a.Upgrade().Stage == state.UpgradeCleanUp && host.Upgrade.Progress != "" && host.Server.State == pg.ServerRunning:
		return upgradeAction(ActCleanUpUpgrade, "the upgrade has been finalized")
	}
	return Action{}
}

// leaveNewSystem returns the next action that returns a host to the old system.
func leaveNewSystem(a state.Assignment, host HostState) Action {
	local := host.Upgrade
	upgraded := host.Data.State == pg.DirCluster && host.Data.SystemID != a.Upgrade().From.ID
	switch {
	case local.Started, local.Progress == pg.UpgradeSetAside, upgraded && local.Progress == "":
		// The host has no old directory to which it could return; see pg.LocalUpgrade.Started.
		return whenStopped(host, ActRetireSystem, "the upgrade is rolled back, so the node is cloned")
	case local.Progress != "":
		return whenStopped(host, ActRevertUpgrade, "the upgrade is rolled back")
	}
	return Action{}
}

// whenStopped returns an action of the given kind if the server is stopped, and ActStop otherwise.
func whenStopped(host HostState, kind ActionKind, reason string) Action {
	if host.Server.State != pg.ServerStopped {
		kind = ActStop
	}
	return upgradeAction(kind, reason)
}

func upgradeAction(kind ActionKind, reason string) Action {
	return Action{Kind: kind, Step: state.StepUpgrade, Reason: reason}
}
