package sim

import (
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// copiesData reports whether an action is long-running and replaces the data directory on completion.
func copiesData(action nodeplan.Action) bool {
	switch action.Kind {
	case nodeplan.ActInit, nodeplan.ActClone, nodeplan.ActRewind, nodeplan.ActRestore, nodeplan.ActActivate,
		nodeplan.ActUpgrade, nodeplan.ActLink:
		return true
	}
	return false
}

// begin checks an action that an agent is about to execute. It returns an error message if the action cannot run now.
func (h *host) begin(a state.Assignment, action nodeplan.Action) (problem string) {
	h.w.checkAction(h, a, action)
	needsLease := nodeplan.NeedsLease(a, nodeplan.HostState{Server: h.probeServer()}, action)
	switch {
	case needsLease && !h.hasLease(a.Term):
		return "there is no lease"
	case needsLease && action.Kind != nodeplan.ActWrite && h.diskFull:
		return "no space left on device"
	case action.Kind == nodeplan.ActWrite && h.ioErrors && h.w.chance(50):
		return "input/output error"
	case action.Kind == nodeplan.ActStart && h.upgradeFault == NewVersionFails && h.disk.version != 0:
		return "invalid value for a parameter"
	case (action.Kind == nodeplan.ActSkipWAL || action.Kind == nodeplan.ActCarrySlots) && h.slotsFail:
		return "timeout"
	case action.Kind == nodeplan.ActUpgrade, action.Kind == nodeplan.ActLink:
		h.beginConversion(action.Kind)
	case action.Kind == nodeplan.ActRewind:
		if problem := h.beginRejoin(a); problem != "" {
			return problem
		}
	}
	// These actions repeat until the server has finished, so they are not logged.
	repeated := action.Kind == nodeplan.ActReplay
	if s := h.server; s != nil && !repeated {
		detachesStuck := action.Kind == nodeplan.ActDetach && s.stuckSince != 0
		repeated = action.Kind == nodeplan.ActStopForUpgrade || detachesStuck || s.promotedAt != 0
	}
	if !repeated {
		h.w.logf("%s: %s for assignment %d (%s)", h.name, action.Kind, a.Serial, action.Reason)
	}
	return ""
}

// hasLease reports whether the agent holds a lease for a term.
func (h *host) hasLease(term uint64) bool {
	l := h.ramd.lease
	return l.term == term && h.clock() < l.until
}

// execute performs an action that completes immediately or continues without the agent.
func (h *host) execute(a state.Assignment, action nodeplan.Action) {
	r, w, s := h.ramd, h.w, h.server
	switch action.Kind {
	case nodeplan.ActWrite:
		h.disk.files = pgconf.FilesFor(a, h.configValues())
		if h.awaitsSnapshot() {
			s.reload(h.disk.files)
		}
	case nodeplan.ActMoveWAL:
		h.disk.walLink = ""
		if a.Server.WALDir != "" {
			h.disk.walLink = a.Server.WALDir + "/" + pg.WALDirPrefix + h.name
		}
	case nodeplan.ActStart:
		h.executeStart(a)
	case nodeplan.ActStopForUpgrade:
		h.stopForUpgrade(a.Upgrade())
	case nodeplan.ActRevertUpgrade, nodeplan.ActSetAside, nodeplan.ActRetireSystem, nodeplan.ActCleanUpUpgrade:
		h.undoUpgrade(a.Upgrade(), action.Kind)
	case nodeplan.ActStop:
		s.stoppedAt = w.now + w.delay(1, 5)
	case nodeplan.ActFence, nodeplan.ActAbandon:
		if action.Kind == nodeplan.ActFence && s.listens() && !s.recovery {
			s.shuttingDown = true
		} else if s.stoppedAt == 0 {
			s.stoppedAt = w.now + w.delay(1, 5)
		}
	case nodeplan.ActAdopt:
		h.adopt(a)
	case nodeplan.ActRelease:
		h.release(a)
	case nodeplan.ActKill:
		// Killed sessions acknowledge nothing, but linger briefly.
		s.stoppedAt = w.now + w.delay(1, 3)
		s.senders = nil
		s.waiting = nil
	case nodeplan.ActKillStuck:
		h.terminateServer()
		r.stuckRestart = state.NewStuckRestart(a, h.disk.timeline(), lsn(max(len(h.disk.wal), h.disk.beyondDamage)))
	case nodeplan.ActShutDown:
		s.shuttingDown = true
	case nodeplan.ActReload:
		s.reload(h.disk.files)
	case nodeplan.ActReplay:
		s.paused = false
	case nodeplan.ActDetach:
		h.executeDetach(a)
	case nodeplan.ActPromote:
		if action.Admission == state.AdmissionClosed && !w.mutation.KeepSessions {
			s.hasApplications = s.admitsApplications() // they reconnect if they can
		}
		h.executePromote(a)
	case nodeplan.ActCarrySlots:
		h.carrySlot()
	case nodeplan.ActSkipWAL:
		h.skipWAL(a)
	case nodeplan.ActSlots:
		h.disk.changeSlots(action.Drop, action.Create)
	case nodeplan.ActFinish:
		r.appliedSerial = a.Serial
		h.disk.hasReplicationRole = h.disk.hasReplicationRole || a.Role() == state.RolePrimary
	case nodeplan.ActRetireData:
		h.disk = disk{}
	case nodeplan.ActDeleteReplaced:
		h.hasReplacedCopy = false
	}
}

func (h *host) executeStart(a state.Assignment) {
	h.guard = &guard{suspends: h.olderRamd}
	if a.Role() == state.RolePrimary {
		h.usedStartPermit, h.guard.lease = a.Serial, h.ramd.lease
		h.proofFiles.granted = h.disk.generation
	}
	h.w.checkStart(h, a)
	// A starting server reads and flushes all WAL in its directory, including WAL that a killed walreceiver had
	// written but not flushed.
	h.disk.flushed = len(h.disk.wal)
	h.upgrade.Started = h.upgrade.Progress == pg.UpgradeConverted
	h.installSlotCopy(a)
	h.startServer(a)
}

// executeDetach makes one attempt to stop the WAL receiver.
func (h *host) executeDetach(a state.Assignment) {
	r, w, s := h.ramd, h.w, h.server
	s.paused = s.paused && !a.FinishesReplay()
	canCatchUp := lsn(h.disk.flushed) <= a.Duty.Replay.CatchUpTo && s.receiver != nil
	if canCatchUp && (!w.chance(2) || w.alwaysCatchesUp) {
		return // it has yet to receive the last WAL record
	}
	if s.stuckSince != 0 && s.receiver == nil && !r.stuckRestart.Detaches(a) {
		return // nothing proves that the startup process cannot start another walreceiver
	}
	r.lsnBeforeDetach = lsn(h.disk.flushed / 2)
	s.reload(h.disk.files)
	h.terminateReceiver()
	r.appliedSerial = a.Serial
}

func (h *host) executePromote(a state.Assignment) {
	r, w, s := h.ramd, h.w, h.server
	h.usedStartPermit, h.guard.lease = a.Serial, r.lease
	h.proofFiles.granted = h.disk.generation
	h.disk.hasStrayWAL = false // an operator has made it the cluster's history
	// ramd first requests a checkpoint if the standby has run without synchronous_standby_names.
	s.syncDefined = s.syncDefined || s.syncNames().K > 0
	if s.promotedAt == 0 {
		s.nextTimeline = a.Grant.Timeline
		s.promotedAt = w.now + w.delay(1, 5)
		if !w.sequential && w.chance(10) { // a large replay backlog
			s.promotedAt += tick * time.Duration(w.random.IntN(100))
		}
	}
}

// copyData completes initdb, pg_rewind, a restore or a clone. It returns an error message on failure.
func (h *host) copyData(a state.Assignment, action nodeplan.Action) (problem string) {
	w, d := h.w, &h.disk
	if action.Kind == nodeplan.ActInit {
		w.initdbs++
		*d = disk{
			state: pg.DirCluster, systemID: pg.SystemID(7000 + w.initdbs), generation: a.Data.Generation,
			history: []timelineStart{{1, 0}}, controlState: "shut down",
		}
		w.append(h)
		return ""
	}
	if action.Kind == nodeplan.ActUpgrade || action.Kind == nodeplan.ActLink {
		return h.convert(a, action.Kind)
	}
	if action.Kind == nodeplan.ActActivate {
		return h.activate(a)
	}
	if action.Kind == nodeplan.ActRestore {
		h.restoreBackup(a)
		return ""
	}
	if action.Kind == nodeplan.ActRewind && d.state != pg.DirCluster {
		return "the data directory is gone" // a fault has deleted it during the rewind
	}
	up, problem := w.copySource(h, a, action.Kind)
	if problem != "" {
		if action.Kind == nodeplan.ActRewind {
			d.rewinding = false // pg_rewind had not begun to write
		}
		return problem
	}
	if problem := h.storageProblem(up, action.Kind == nodeplan.ActClone); problem != "" {
		return problem
	}
	if action.Kind == nodeplan.ActRewind {
		return h.completeRejoin(a, up)
	}
	from := &up.disk
	w.clones++
	h.hasReplacedCopy = h.hasReplacedCopy || d.state == pg.DirCluster
	*d = disk{generation: a.Data.Generation, backupLabel: true}
	from.slots[a.Upstream().Slot].keeps = from.flushed
	d.copyFrom(from)
	w.logf("%s: %s has completed at %s of timeline %d", h.name, action.Kind, lsn(d.flushed), d.timeline())
	return ""
}

// copySource returns the upstream from which a host can be cloned or rewound now, or an error message.
func (w *World) copySource(h *host, a state.Assignment, kind nodeplan.ActionKind) (up *host, problem string) {
	source := a.Primary()
	if kind == nodeplan.ActClone {
		source = a.Upstream()
	}
	up = w.byAddress[source.Host]
	switch {
	case up == nil, up.server == nil, !h.connectsTo(up), source == a.Primary() && !up.server.writable(),
		parseNumber(up.server.settings[pgconf.PortSetting]) != uint64(source.Port):
		return nil, "the upstream does not respond"
	case !up.disk.hasReplicationRole, !up.server.accepts(h.addr, a.TLS >= state.TLSVerified):
		return nil, "the upstream does not accept the replication role"
	}
	if slot := up.disk.slots[a.Upstream().Slot]; slot == nil || slot.lost {
		return nil, "the slot is gone"
	}
	return up, ""
}
