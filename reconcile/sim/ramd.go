package sim

import (
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// ramd is the in-memory state of a daemon.
type ramd struct {
	stagedSlot stagedSlot

	stopped bool
	started time.Duration
	applied int // the number of applied commands

	// Agent state.
	paused          bool
	leaderContacted bool // set once a leader has replied to this process
	assignment      state.Assignment
	wal             walService
	appliedSerial   uint64
	sync            observedSync
	lsnBeforeDetach pg.LSN // the end of WAL before the agent detached
	stuckRestart    *state.StuckRestart
	failure         nodeplan.Failure
	coldStart       *nodeplan.ColdStart
	walRead         bool // the end of the stopped primary's WAL is known
	running         *runningAction
	lease           lease
	timeouts        liveness.TimeoutTracker
	// observed is the latest observation. lastStep is the step of the action that has completed since then.
	observed                     nodeplan.HostState
	stamp                        nodeplan.Stamp
	hasObserved                  bool
	staging                      *state.StagingReport
	jobs                         assignedJobs
	links                        linkChecks
	paths                        pathProbes
	lastStep                     state.StepKind
	lastStreaming, lastAdvance   time.Duration                 // as in agent.Agent
	leaseRounds                  map[time.Duration]*leaseRound // by the time of the request
	lastLeaseRequest, lastReport time.Duration

	// Voter state: the highest term received, the time of the last heartbeat, and the end of WAL in each node's
	// heartbeats.
	highestTerm   uint64
	lastHeartbeat time.Duration
	heartbeatLSN  map[string]pg.LSN
	// primaryTerm is the latest term in which the applied record had a primary.
	primaryTerm uint64

	leadership *leadership
}

// lease is the permission to run as the primary of a term until a time on the host's clock.
type lease struct {
	term  uint64
	until time.Duration
	// delegable and grace are as in liveness.Lease.
	delegable bool
	grace     time.Duration
}

// observedSync is an agent's observation of the sync set that its primary runs with.
type observedSync struct {
	server       *server
	names        string
	effectiveLSN pg.LSN
}

// runningAction is a long-running action in progress.
type runningAction struct {
	assignment state.Assignment // for which it was begun
	action     nodeplan.Action
	remaining  int
}

// parsedFiles caches the result of parsing the configuration files.
type parsedFiles struct {
	files   pg.ConfigFiles
	serial  uint64
	role    state.Role
	written uint64
	drift   []state.Drift
	kept    []state.Drift
}

// configValues returns the host-specific parts of the configuration.
func (h *host) configValues() pgconf.HostValues {
	return pgconf.HostValues{
		Passfile: "/etc/" + h.name, Certificate: "/etc/" + h.name, CAFile: "/etc/ca.crt", Found: h.disk.files,
		SocketDir:        socketDir,
		OriginalConninfo: h.previousConninfo, OriginalSlot: h.previousSlot(),
		AwaitingPromotion: h.ramd.assignment.Role() == state.RolePrimary && h.disk.files.Standby,
		Admission:         nodeplan.WantedAdmission(h.ramd.assignment, h.ramd.observed),

		StandbyExitsAtCrash: true,
	}
}

// observe returns the agent's view of its host.
func (h *host) observe() nodeplan.HostState {
	l := nodeplan.HostState{
		Data: h.disk.dataDirectory(), Server: h.probeServer(), Files: h.disk.files, HasReplacedDataDir: h.hasReplacedCopy,
		AppliedSerial: h.ramd.appliedSerial, UsedStartPermit: h.usedStartPermit, SyncEffectiveLSN: h.syncEffectiveLSN(),
		ReleasedTo: h.releasedTo(), ReleasePrepared: h.releasePrepared, Upgrade: h.upgrade.LocalUpgrade,
		Promoting: h.server != nil && h.server.promotedAt != 0,
	}
	l.Suspended = h.server != nil && h.server.suspended && l.Server.State == pg.ServerUnresponsive
	if h.disk.state == pg.DirCluster {
		h.parseFiles()
		l.WrittenSerial = h.parsed.written
		l.Drift = h.parsed.drift
		l.KeptDrift = h.parsed.kept
	}
	if h.server != nil && l.Server.State == pg.ServerRunning {
		l.LoadedSerial = parseNumber(h.server.settings[pgconf.SerialSetting])
		l.StartedSerial = parseNumber(h.server.settings[pgconf.StartedSetting])
	}
	h.ramd.stuckRestart = h.ramd.stuckRestart.Remaining(h.ramd.assignment, l.Server)
	l.StuckRestart = h.ramd.stuckRestart
	l = h.withProbeFault(h.prove(l))
	if !h.w.mutation.NoColdStart {
		l.ColdStartID = h.ramd.coldStart.Observe(h.ramd.assignment, l.Server)
	}
	if l.NeedsWALEnd(h.ramd.assignment) {
		l.WALEnd = h.walEnd()
		l.UnwatchedRun = h.unwatchedRun(l.Data)
	} else {
		h.ramd.walRead = false
	}
	return l
}

// parseFiles parses the configuration files again if they or the assignment have changed.
func (h *host) parseFiles() {
	a := h.ramd.assignment
	if h.parsed.files == h.disk.files && h.parsed.serial == a.Serial && h.parsed.role == a.Role() {
		return
	}
	h.parsed = parsedFiles{files: h.disk.files, serial: a.Serial, role: a.Role(), written: pgconf.WrittenSerial(h.disk.files)}
	if h.parsed.written == a.Serial {
		h.parsed.drift, h.parsed.kept = pgconf.FindDrift(a, h.configValues(), h.disk.files)
	}
}

// syncEffectiveLSN returns a WAL position from which the current sync set is certain to apply, or zero. The position is
// the end of WAL at the first observation that meets two conditions: an earlier observation found the same set, and the
// checkpointer has reloaded its configuration.
func (h *host) syncEffectiveLSN() pg.LSN {
	s, seen := h.server, &h.ramd.sync
	if !s.writable() || s.hung || s.suspended {
		return 0
	}
	names := s.settings[pgconf.SyncNamesSetting]
	switch {
	case seen.server != s || seen.names != names:
		*seen = observedSync{server: s, names: names}
	case seen.effectiveLSN == 0 && (!s.reloadPending || h.w.mutation.NoCheckpoint):
		seen.effectiveLSN = lsn(h.disk.flushed)
	}
	return seen.effectiveLSN
}
