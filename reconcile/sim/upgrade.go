package sim

import (
	"cmp"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// UpgradeFault is a way in which a major upgrade fails on a host.
type UpgradeFault string

const (
	// CheckFails makes the rehearsal find a problem.
	CheckFails UpgradeFault = "check fails"
	// ConversionFails makes pg_upgrade, or the linking of a standby, fail.
	ConversionFails UpgradeFault = "conversion fails"
	// StopsEarly makes a standby stop before the last checkpoint of the old primary.
	StopsEarly UpgradeFault = "stops early"
	// NewVersionFails keeps the new version from starting.
	NewVersionFails UpgradeFault = "new version fails"
)

// RehearsedPause is the write pause that every simulated rehearsal predicts.
const RehearsedPause = 20 * time.Minute

// hostUpgrade is the durable state of a major upgrade on a host.
type hostUpgrade struct {
	pg.LocalUpgrade
	// old is the data directory of the old system, from the beginning of its conversion.
	old disk
	// bundle is the primary's new data directory before its first start. bundleFrom is the WAL of the old data
	// directory when the conversion began.
	bundle     *disk
	bundleFrom []walRecord
}

// FailUpgrade sets the fault of a host; an empty fault repairs it.
func (w *World) FailUpgrade(node string, fault UpgradeFault) { w.byName[node].upgradeFault = fault }

// Versions returns the major versions of the data directories, by node.
func (w *World) Versions() map[string]int {
	versions := map[string]int{}
	for _, h := range w.hosts {
		if h.disk.state == pg.DirCluster {
			versions[h.name] = cmp.Or(h.disk.version, major)
		}
	}
	return versions
}

// Clones returns the number of completed clones.
func (w *World) Clones() int { return w.clones }

// Acknowledged returns the number of acknowledged writes that have not been discarded.
func (w *World) Acknowledged() int { return len(w.acks.all) }

// reportUpgrade adds the results of the host's background tasks to r. In the simulation, they complete immediately.
func (h *host) reportUpgrade(r *state.Report) {
	rec := h.appliedRecord()
	u := rec.Upgrade
	if u == nil {
		return
	}
	if u.Check != "" {
		r.UpgradeCheck = &state.UpgradeCheck{ID: u.Check, Version: rec.Spec.Postgres.Version}
		if h.upgradeFault == CheckFails {
			r.UpgradeCheck.Problems = []string{"a library is missing"}
		} else if rec.Primary == h.name {
			r.UpgradeCheck.Pause = RehearsedPause
		}
	}
	if rec.Upgraded() && h.server.writable() {
		r.UpgradeAnalyzed = u.Attempt
	}
}

// upgrades reports whether the host is assigned to run pg_upgrade.
func (h *host) upgrades() bool {
	return h.lastAssignment.Upgrade() != nil && h.lastAssignment.Upgrade().Stage == state.UpgradeConvert
}

// replicates reports whether the standby of a walsender will receive the WAL that it sends.
func (w *World) replicates(h *host, x *sender) bool {
	standby := w.byName[x.standby]
	storeReceives := standby.storeReceivesFrom(x) && standby.responsive()
	serverReceives := standby.server != nil && standby.server.listens()
	receives := storeReceives || serverReceives
	return standby.isRunning() && w.connected(h.name, x.standby) && receives
}

// stopForUpgrade executes a part of ActStopForUpgrade. The agent repeats it until the result is recorded.
func (h *host) stopForUpgrade(task *state.UpgradeTask) {
	s, d := h.server, &h.disk
	switch {
	case s != nil && !s.recovery:
		s.shuttingDown = true
		return
	case s != nil && (!s.running || !s.postmaster || s.hung):
		return
	case s != nil:
		if lsn(d.flushed) <= task.Checkpoint && s.receiver != nil && !h.w.chance(2) {
			return
		}
		if h.upgradeFault == StopsEarly {
			d.wal = slices.Clip(d.wal[:len(d.wal)-1])
		}
		d.flushed, d.controlState = len(d.wal), "shut down in recovery"
		d.checkpoint = min(task.Checkpoint, lsn(d.flushed-1))
		h.terminateServer()
	}
	h.upgrade.LocalUpgrade = pg.LocalUpgrade{Attempt: task.Attempt, Progress: pg.UpgradeStopped}
	if d.controlState == "shut down" || d.controlState == "shut down in recovery" {
		h.upgrade.Checkpoint = d.checkpoint
	}
}

// beginConversion takes the old data directory out of use. pg_upgrade runs a server on it, which writes WAL.
func (h *host) beginConversion(kind nodeplan.ActionKind) {
	h.upgrade.bundleFrom = slices.Clip(h.disk.wal)
	if kind == nodeplan.ActUpgrade {
		h.w.drainConsumer(&h.disk)
		h.disk.checkpoint = lsn(len(h.disk.wal))
		h.w.appendKind(h, shutdownCheckpoint)
	}
	h.upgrade.Progress, h.upgrade.old, h.disk = pg.UpgradeIncomplete, h.disk, disk{}
}

// awaitsBundle reports whether a standby's link has to wait for pg_upgrade on its source.
func (h *host) awaitsBundle(a state.Assignment, action nodeplan.Action) bool {
	task := a.Upgrade()
	links := action.Kind == nodeplan.ActLink && task != nil && task.Stage == state.UpgradeLink
	return links && task.To.ID == 0 && h.bundleOf(task) == nil
}

// bundleOf returns the upgrade state of the task's source node, or nil if that node cannot provide the bundle now.
func (h *host) bundleOf(task *state.UpgradeTask) *hostUpgrade {
	source := h.w.byName[task.Source]
	if source == nil || !source.responsive() || !h.w.connected(h.name, source.name) {
		return nil
	}
	if source.upgrade.bundle == nil || source.upgrade.Attempt != task.Attempt {
		return nil
	}
	return &source.upgrade
}

// convert completes ActUpgrade or ActLink. It returns an error message on failure.
func (h *host) convert(a state.Assignment, kind nodeplan.ActionKind) (problem string) {
	w, u := h.w, &h.upgrade
	switch {
	case h.upgradeFault == ConversionFails:
		u.Failure = "the conversion has failed"
		return u.Failure
	case kind == nodeplan.ActUpgrade:
		w.writes++
		u.bundle = &disk{
			state: pg.DirCluster, version: a.Upgrade().To.Version, systemID: pg.SystemID(8000 + w.writes),
			wal: slices.Clip(append(u.bundleFrom, walRecord{1, w.writes, w.now, shutdownCheckpoint, h.name})), flushed: len(u.bundleFrom) + 1,
			oldest: len(u.bundleFrom), history: []timelineStart{{1, 0}}, hasReplicationRole: true,
			controlState: "shut down", checkpoint: lsn(len(u.bundleFrom)),
		}
	case h.bundleOf(a.Upgrade()) == nil:
		u.Failure = "the bundle is not available"
		return u.Failure
	default:
		source := h.bundleOf(a.Upgrade())
		if !slices.Equal(u.bundleFrom, source.bundleFrom) {
			w.violation("%s links data files that differ from those of the primary at its last checkpoint", h.name)
		}
		u.bundle = source.bundle
	}
	h.disk, u.Progress = *u.bundle, pg.UpgradeConverted
	h.disk.generation, h.disk.files = u.old.generation, u.old.files
	if kind == nodeplan.ActLink {
		h.disk.controlState = "shut down in recovery"
	}
	w.logf("%s: %s has completed with system %s", h.name, kind, h.disk.systemID)
	return ""
}

// undoUpgrade executes the actions that remove one of the two systems from a host.
func (h *host) undoUpgrade(task *state.UpgradeTask, kind nodeplan.ActionKind) {
	u := h.upgrade
	h.upgrade = hostUpgrade{}
	switch {
	case kind == nodeplan.ActRevertUpgrade && u.Started:
		h.w.violation("%s returns to its old data directory, whose files the new version has changed", h.name)
	case kind == nodeplan.ActRevertUpgrade && u.old.state != "":
		h.disk = u.old
	case kind == nodeplan.ActSetAside:
		h.disk = disk{}
		h.upgrade.Attempt, h.upgrade.Progress = task.Attempt, pg.UpgradeSetAside
	case kind == nodeplan.ActRetireSystem:
		h.disk = disk{}
	}
}

// ownsSystem reports whether ram may modify a data directory with the given system identifier (S6). An agent may act on
// an outdated cluster state, and the primary creates the new system before the cluster state records it.
func (h *host) ownsSystem(id pg.SystemID) bool {
	if b := h.upgrade.bundle; id == h.w.Record.SystemID || b != nil && b.systemID == id {
		return true
	}
	return h.w.Record.Upgrade != nil && h.w.Record.Upgrade.Task(state.UpgradeKeep).Upgrade.Involves(id)
}

// checkSwitch checks a command that moves the cluster to another system. Only an operator's rollback may lose writes.
func (w *World) checkSwitch(before, after *state.Record) {
	if before.SystemID == 0 || before.SystemID == after.SystemID {
		return
	}
	w.acks.chosenByLease, w.acks.lastSet = false, pg.SyncNames{}
	p := w.byName[after.Primary]
	kept := &host{disk: p.disk}
	if p.disk.systemID != after.SystemID {
		kept.disk = p.upgrade.old
	}
	requested := before.Failover != nil
	w.acks.all = slices.DeleteFunc(w.acks.all, func(a ack) bool {
		discarded := requested && lsn(a.at) > before.Upgrade.Checkpoint
		mustBeKept := !discarded && a.guaranteed && kept.disk.state == pg.DirCluster
		if mustBeKept && !kept.has(a) {
			w.violation("S2: system %s lacks write %d at %s, which was acknowledged", after.SystemID, a.id, lsn(a.at))
		}
		return discarded
	})
}

// checkUpgradedAck checks a write that is acknowledged during a major upgrade.
func (w *World) checkUpgradedAck(h *host, a ack) {
	rec := w.Record
	if rec.Upgrade != nil && h.disk.systemID != rec.SystemID {
		w.violation("S2: %s acknowledges write %d in system %s, which the cluster has left", h.name, a.id, h.disk.systemID)
	}
}
