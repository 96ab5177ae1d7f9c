package nodeplan

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

// HostState is an agent's observation of its own host.
type HostState struct {
	Data   pg.DataDirectory
	Server pg.Server
	// Refusal is why the running server rejects all of ramd's queries: the login fails, or a setting makes every query
	// fail. Refusal is empty if the server accepts queries. Otherwise LoadedSerial and AppliedSerial are unknown, and
	// so are all fields of Server but State, PID and Guarded.
	Refusal string
	// Failure is why the observation is incomplete; see Partial. It is empty for a complete observation.
	Failure string
	Files   pg.ConfigFiles
	// Drift has the differences between Files and the files that ramd wrote (pgconf.FindDrift). KeptDrift has the
	// differences that the drift policy keeps.
	Drift, KeptDrift []state.Drift
	// FilesOutdated is set if the files have the serial of this assignment, but must be rewritten; see pgconf.Outdated.
	FilesOutdated bool
	// SlowRetry is as in pgconf.HostValues.
	SlowRetry bool
	// SummarizerObstructed is set if the WAL summarizer has failed recently, or lacks a segment.
	SummarizerObstructed bool
	// The following fields are as in state.Report.
	Rejected, RejectedReload *state.RejectedSettings

	WrittenSerial, LoadedSerial, StartedSerial, AppliedSerial uint64

	UsedStartPermit  uint64
	ColdStartID      string
	WALEnd           *state.Position
	UnwatchedRun     pg.UnwatchedRun
	SyncEffectiveLSN pg.LSN
	// Suspended is set while a guard of version 0.2 keeps a primary without a lease from serving. The server is then
	// unresponsive.
	Suspended bool
	// Promoting is set if promotion was requested and the server is still in recovery.
	Promoting bool
	// StuckRestart is as in state.Report.
	StuckRestart *state.StuckRestart
	// NoSpace names the disk that PostgreSQL has filled up. It is empty if there is none.
	NoSpace string
	// WALMoveBlocked is set if the WAL is not in the assigned wal_dir, and cannot move there now.
	WALMoveBlocked bool
	// ManuallyPromoted is as in state.Report.
	ManuallyPromoted *pg.DivergedWAL
	// AdoptionFailed is why the server did not start during its adoption. It is empty if the server started, or if an
	// operator has requested a retry.
	AdoptionFailed string
	// RolledBack is set once the server of a failed adoption has run again with its previous configuration.
	RolledBack bool
	// Unarchived is set if a primary that steps down for a standby stopped before archiving all its WAL. No other
	// server would archive that WAL.
	Unarchived bool
	// ReleasedTo is as in state.Report. ReleaseFailed is why the server did not start without ram; it is empty if an
	// operator has requested a retry.
	ReleasedTo, ReleaseFailed string
	// ReleasePrepared is set once ramd has determined how the server starts without ram.
	ReleasePrepared bool
	// HasReplacedDataDir is set while a data directory that a clone replaced is still on disk.
	HasReplacedDataDir bool
	// Upgrade is as in state.Report.
	Upgrade pg.LocalUpgrade
}

// mustWrite reports whether the configuration files have yet to be written for an assignment.
func (h HostState) mustWrite(a state.Assignment) bool {
	if h.WrittenSerial != a.Serial || h.FilesOutdated {
		return true
	}
	// The admission of a primary can change without a new assignment.
	return pgconf.WrittenAdmission(h.Files) != WantedAdmission(a, h)
}

// mayStart reports whether the assignment has a valid permit to start the server as the primary.
func (h HostState) mayStart(a state.Assignment) bool {
	return a.MayStartAfter(h.UsedStartPermit, h.ColdStartID)
}

// ActionKind is a kind of action that an agent takes on its host. The values appear in logs.
type ActionKind string

const (
	ActNone           ActionKind = ""
	ActInit           ActionKind = "init"            // initdb
	ActAdopt          ActionKind = "adopt"           // restart an externally started server with ramd's configuration
	ActRollBack       ActionKind = "roll-back"       // roll back a failed adoption
	ActStepDown       ActionKind = "step-down"       // leave an adopted primary stopped, so that a standby is promoted
	ActRelease        ActionKind = "release"         // restart the server without a guard, and stop managing it
	ActClone          ActionKind = "clone"           // copy the upstream's data directory
	ActRestore        ActionKind = "restore"         // restore the data directory from a backup
	ActActivate       ActionKind = "activate"        // replace the data directory with the staged copy of a restore
	ActFence          ActionKind = "fence"           // shut a primary down for a restore, and archive its last WAL
	ActAbandon        ActionKind = "abandon"         // stop a server whose data is discarded, without a checkpoint
	ActWrite          ActionKind = "write"           // write the configuration files, and reload a running server
	ActMoveWAL        ActionKind = "move-wal"        // move the WAL of the stopped server to the assigned wal_dir
	ActStart          ActionKind = "start"           // start PostgreSQL
	ActStop           ActionKind = "stop"            // stop PostgreSQL
	ActReload         ActionKind = "reload"          // reload the configuration
	ActSlots          ActionKind = "slots"           // create and drop replication slots
	ActFinish         ActionKind = "finish"          // set up the replication role; then the assignment is applied
	ActRetireData     ActionKind = "retire-data"     // rename the data directory of a removed node and keep it
	ActDeleteReplaced ActionKind = "delete-replaced" // delete the data directory that a clone replaced
	ActKill           ActionKind = "kill"            // kill all processes of the server immediately
	ActKillStuck      ActionKind = "kill-stuck"      // kill a standby whose replay is stuck, and find the end of its WAL
	ActShutDown       ActionKind = "shut-down"       // shut down cleanly for a switchover, after a checkpoint
	ActDetach         ActionKind = "detach"          // stop replicating from the old primary
	ActReplay         ActionKind = "replay"          // unblock WAL replay, and wait briefly for it
	ActPromote        ActionKind = "promote"         // promote the standby
	ActSkipWAL        ActionKind = "skip-wal"        // switch WAL segments up to state.Grant.ResumeLSN
	ActRewind         ActionKind = "rewind"          // compare the WAL with the primary's, and run pg_rewind if rejoin.Verify admits it
	ActFail           ActionKind = "fail"            // no action is possible; see Reason
)

// Action is a single action of an agent. The zero Action means that there is nothing to do.
type Action struct {
	Kind ActionKind
	// Step is the kind of plan step to which the action belongs. Progress and problems are
	// reported with it.
	Step state.StepKind
	// Reason is logged. With ActFail, it is also reported as the node's problem.
	Reason string
	// Create and Drop are names of replication slots, for ActSlots.
	Create, Drop []string
	// Admission is that of the new primary, for ActPromote. If the primary is to be closed, the action first terminates
	// the sessions of applications. Those sessions could otherwise write as soon as recovery has ended.
	Admission state.Admission
}

// NextAction returns the next action that brings a host closer to its assignment. The agent executes it, observes the
// host, and calls NextAction again. No state is kept between calls, so every action may be interrupted at any point
// (S9). The assignment must have been confirmed by a live leader since the agent's process started (S4).
//
// An assignment is the desired state of the node. The zero Action means that there is nothing to do, or that the node
// must wait.
func NextAction(a state.Assignment, host HostState) Action {
	if host.Failure != "" {
		return actOnPartial(a, host) // the observation of the host is incomplete
	}
	switch a.Role() {
	case state.RoleRetired:
		return retire(a, host)
	case state.RolePrimary, state.RoleStandby:
	default:
		return Action{} // the node has no PostgreSQL, or no assignment yet
	}
	// The first rule that applies decides. An upgrade comes first, because the data directory may belong to the
	// upgrade's other system, and foreignData would reject that directory.
	if action, decided := upgrade(a, host); decided {
		return action
	}
	if reason := foreignData(a, host); reason != "" {
		return Action{Kind: ActFail, Reason: reason}
	}
	if a.Release() != nil {
		return release(a, host) // the server is handed over to another manager
	}
	if action, decided := restoreCluster(a, host); decided {
		return action
	}
	// A late adoption is that of an externally created standby into a cluster that ram already manages.
	late := isLateAdoption(a, host)
	if late && a.Detached() {
		return Action{} // a standby that is not adopted yet does not take part in a failover
	}
	// The leader assigns a late adoption together with DataCatchingUp.
	if late && !a.Data.CatchingUp() {
		return Action{} // the adopted directory was replaced, so the leader decides; see leaveCopied
	}
	if late || a.BeingAdopted() {
		// Once ramd has begun to restart the server under its own control, the ordinary rules below apply.
		if action, begun := adopt(a, host); !begun {
			return action
		}
	}
	// A copied directory is a copy of the cluster's data that an operator has put there.
	if isCopied(a, host) {
		return leaveCopied(a)
	}
	if action := provideData(a, host); action.Kind != ActNone {
		return action
	}

	switch host.Server.State {
	case pg.ServerStopped:
		return startServer(a, host)
	case pg.ServerRunning:
		if host.Refusal != "" {
			return adjustUnqueryable(a, host) // the server rejects ramd's queries
		}
		return adjustServer(a, host)
	case pg.ServerStarting, pg.ServerUnresponsive:
		return adjustUnavailable(a, host)
	}
	return Action{}
}

// adjustUnavailable returns the next action for a server that is starting or does not respond. The zero Action waits
// for a starting server. A server is suspended if the guard, its supervisor process, keeps it from serving because its
// lease as the primary has expired.
func adjustUnavailable(a state.Assignment, host HostState) Action {
	isStandby := a.Role() == state.RoleStandby
	unresponsive := host.Server.State == pg.ServerUnresponsive
	switch {
	case isStandby && host.Data.State == pg.DirCluster && !host.Data.Standby:
		// The data directory is not marked as a standby's, so the server would accept writes (S1).
		return Action{
			Kind: ActKill, Step: state.StepFailover,
			Reason: "the server is starting as a primary, but this node is a standby now",
		}
	case host.Server.RecoveryAbandoned:
		return Action{Kind: ActKill, Step: state.StepStart, Reason: "its crash recovery has no startup process, and cannot end"}
	case host.Suspended && isStandby:
		// The node was chosen as the primary, but was never promoted. Only a restart ends the server's lease.
		return Action{Kind: ActKill, Step: state.StepFailover, Reason: "the server is suspended, and this node is a standby now"}
	case host.Suspended:
		return Action{
			Kind: ActFail, Step: state.StepStart,
			Reason: "PostgreSQL is suspended until a majority of the voters or its synchronous standbys confirm that it is " +
				"the primary: check the other nodes and the network",
		}
	case unresponsive && !host.Server.Guarded:
		return Action{
			Kind: ActStop, Step: state.StepStart,
			Reason: "PostgreSQL does not respond, and it was not started by ramd's guard",
		}
	case unresponsive:
		return Action{
			Kind: ActFail, Step: state.StepStart,
			Reason: "PostgreSQL accepts connections but does not respond: check its log and the host's disk",
		}
	case host.Server.AwaitsSnapshot():
		// The standby is consistent, but accepts no connections until a transaction on the primary has ended.
		return adjustWithoutSession(a, host)
	}
	// The server is starting. A standby may need WAL from its new upstream to become consistent. With StopReceiver, an
	// operator has stopped its replication, so new files would provide no upstream.
	hasUpstream := a.Duty.Kind == state.DutyFollow && !a.StopReceiver
	if hasUpstream && host.mustWrite(a) {
		return Action{Kind: ActWrite, Step: state.StepConfigure, Reason: "the node has a new assignment"}
	}
	return Action{}
}

// adjustWithoutSession returns the next action for a consistent standby that accepts no connections, possibly for
// hours. Only a session could show that such a standby has stopped replicating, so the standby is detached by a
// restart.
func adjustWithoutSession(a state.Assignment, host HostState) Action {
	if action := stopConflicting(a, host); action.Kind != ActNone {
		return action
	}
	switch {
	case host.mustWrite(a):
		return Action{Kind: ActWrite, Step: state.StepConfigure, Reason: "the node has a new assignment"}
	case a.Isolated() && !host.StuckRestart.Detaches(a):
		// A failover requires that the standby receives no more WAL, and no kill has achieved that yet. The previous
		// case has removed the upstream from the files, so the server does not reconnect after the restart.
		return Action{Kind: ActKillStuck, Step: state.StepStart, Reason: "the cluster is choosing a new primary"}
	case awaitsPromotion(a, host) && host.Server.ReplayLSN >= a.Grant.PromoteLSN:
		// The server has replayed the WAL with which it was chosen.
		return promote(a, host)
	}
	return Action{}
}

// foreignData returns the reason why the agent must not touch the data directory (S6), or an empty string. Such a
// directory has other files, another major version, or the data of another cluster.
func foreignData(a state.Assignment, host HostState) string {
	isNewCluster := a.SystemID == 0 && a.Adoption() == nil
	switch {
	case host.Data.State == pg.DirForeign:
		return "the data directory is not empty and is not a PostgreSQL data directory: empty it, or choose another data_dir"
	case host.Data.State != pg.DirCluster:
		return "" // the directory has no PostgreSQL data to protect
	case a.Server.Version != 0 && host.Data.Version != a.Server.Version:
		return fmt.Sprintf("the data directory was created by PostgreSQL %d, but this node runs version %d: "+
			"move it away, or choose another data_dir", host.Data.Version, a.Server.Version)
	case a.SystemID != 0 && host.Data.SystemID != a.SystemID:
		return fmt.Sprintf("the data directory belongs to another PostgreSQL cluster (system identifier %s, this "+
			"cluster has %s): move it away", host.Data.SystemID, a.SystemID)
	case a.Adoption() != nil && host.Data.SystemID != a.Adoption().SystemID:
		// The node is to adopt an existing server, but has the data of another one.
		return fmt.Sprintf("the data directory has the system identifier %s, but the spec expects %s: "+
			"choose another data_dir, or correct bootstrap.existing", host.Data.SystemID, a.Adoption().SystemID)
	case isNewCluster && host.Data.Generation != a.Data.Generation:
		// A new cluster has no identifier yet, so only the generation shows that this ramd has created the directory.
		return fmt.Sprintf("the data directory already holds a PostgreSQL cluster (system identifier %s): "+
			"move it away, or choose another data_dir", host.Data.SystemID)
	}
	return ""
}

// provideData returns the next action to create the assigned generation of the data directory, by initdb, a restore or
// a clone. The generation is a version number, which the leader raises to have a directory replaced. provideData
// returns ActNone if that generation exists, and for a standby without an upstream, as in a failover. The node must be
// a primary or a standby.
func provideData(a state.Assignment, host HostState) Action {
	if host.Data.State == pg.DirCluster && host.Data.Generation >= a.Data.Generation {
		return Action{}
	}
	if a.Detached() {
		return Action{} // there is no upstream to clone, and the failover may need the old directory
	}
	if a.Role() == state.RolePrimary && a.SystemID != 0 {
		// The cluster has data already, so the primary's directory is never created again. After initdb the primary
		// would be empty, and a standby has newer data than a backup.
		if host.Data.State == pg.DirCluster {
			return Action{Kind: ActFail, Reason: state.DataPredateRestore + ": run ramctrl backup restore again"}
		}
		return Action{
			Kind: ActFail,
			Reason: "the data directory of the primary is missing: " +
				"put it back, or run ramctrl failover or ramctrl backup restore",
		}
	}
	// From here on, the node is a standby, or the primary of a cluster that has no data yet.
	if a.Restore() != nil {
		if host.Server.State != pg.ServerStopped {
			return Action{Kind: ActStop, Step: state.StepRestore, Reason: "its data is replaced from a backup"}
		}
		return Action{
			Kind: ActRestore, Step: state.StepRestore,
			Reason: "the node is restored from backup " + a.Restore().Backup,
		}
	}
	if a.Role() == state.RolePrimary {
		if host.Server.State != pg.ServerStopped {
			return Action{Kind: ActStop, Step: state.StepInit, Reason: "data_dir changed before the cluster was initialized"}
		}
		return Action{Kind: ActInit, Step: state.StepInit, Reason: "the cluster has no data yet"}
	}
	if host.Server.State != pg.ServerStopped {
		return Action{Kind: ActStop, Step: state.StepClone, Reason: "its data is replaced by a new clone"}
	}
	return Action{Kind: ActClone, Step: state.StepClone, Reason: "the node must be cloned"}
}

// startServer returns the next action for a stopped server: the first preparation that is still needed, such as a
// rewind or new configuration files, and finally the start. The zero Action leaves the server stopped until the leader
// sends another assignment.
func startServer(a state.Assignment, host HostState) Action {
	if host.Data.State != pg.DirCluster {
		return Action{}
	}
	// An adopted primary may stay stopped in favor of a standby. A primary with unarchived WAL starts again instead,
	// because no other server would archive that WAL.
	if a.StepsDown() && !host.Unarchived {
		if host.AppliedSerial < a.Serial {
			// The action records once that the primary has stepped down.
			return Action{Kind: ActStepDown, Step: state.StepAdopt, Reason: "a standby becomes the primary"}
		}
		return Action{}
	}
	isNewCluster := a.SystemID == 0
	if isNewCluster && a.HasPlainDefaults() && host.Data.OldDefaults {
		// No client of the restored cluster may see other defaults than its backup had. The leader corrects the
		// assignment.
		return Action{}
	}
	// A permit is the leader's permission for one start as the primary. A new cluster cannot fail over, so its primary
	// needs none.
	needsPermit := a.Role() == state.RolePrimary && !isNewCluster
	if needsPermit && !host.mayStart(a) {
		// The server may already have been started as a primary with this permit. Only the leader decides whether it
		// may start again (S4).
		return Action{}
	}
	isStandby := a.Role() == state.RoleStandby
	if isStandby && host.Data.Rewinding {
		return Action{
			Kind: ActFail, Step: state.StepRewind,
			Reason: "pg_rewind was interrupted, which leaves the data unusable: ramd re-clones the node",
		}
	}
	// The WAL stays in place during a failover (Detached), which must not wait for a copy, and while it cannot move to
	// the assigned wal_dir. The server then starts without the move.
	mayMoveWAL := !a.Detached() && !host.WALMoveBlocked
	if state.MustMoveWAL(a, host.Data) && mayMoveWAL {
		// The move precedes the check of free space, because it may be the remedy for a full disk.
		return Action{Kind: ActMoveWAL, Step: state.StepStart, Reason: "its WAL is not in the assigned wal_dir"}
	}
	if a.Duty.Kind == state.DutyFollow && host.NoSpace != "" {
		// PostgreSQL would exit at the first WAL record that needs space, and pg_rewind would leave the data unusable.
		// During a failover the node is started regardless.
		return Action{
			Kind: ActFail, Step: state.StepStart,
			Reason: "no space is left on " + host.NoSpace + ": free some, and PostgreSQL starts automatically",
		}
	}
	if isStandby && state.NeedsRewind(a, host.Data) {
		return rewind(a, host)
	}
	// Writing the files also marks the data directory as a standby's.
	wouldStartAsPrimary := isStandby && !host.Data.Standby
	if host.mustWrite(a) || len(host.Drift) > 0 || wouldStartAsPrimary {
		return Action{Kind: ActWrite, Step: state.StepConfigure, Reason: "the server is about to start"}
	}
	return Action{Kind: ActStart, Step: state.StepStart, Reason: "the server is stopped and should run"}
}

// rewind returns the next action for a stopped standby whose WAL must be compared with the primary's before it starts.
// ActRewind makes that comparison, and runs pg_rewind only if it is needed and safe.
func rewind(a state.Assignment, host HostState) Action {
	if a.Detached() {
		return Action{} // there is no new primary yet from which the node could replicate
	}
	if host.ManuallyPromoted != nil {
		// A rewind would discard writes that only this node has (S7).
		const paused = false // selects the advice for a cluster that is not paused
		return Action{
			Kind: ActFail, Step: state.StepRewind,
			Reason: state.DescribeManualPromotion(a.Node, a.Primary().Node, *host.ManuallyPromoted, paused),
		}
	}
	return Action{
		Kind: ActRewind, Step: state.StepRewind,
		Reason: "its data may have writes that node " + a.Primary().Node + " does not have",
	}
}

// adjustServer returns the next action for a running server. The first case that applies decides. In general, a
// conflicting server is stopped, the configuration is written and loaded, a chosen standby is promoted, and a requested
// restart follows.
//
// The admission is whether a primary is open to applications. A new primary stays closed while a logical replication
// consumer could miss its commits. A serial is the version of an assignment.
func adjustServer(a state.Assignment, host HostState) Action {
	if action := stopConflicting(a, host); action.Kind != ActNone {
		return action
	}
	admission := WantedAdmission(a, host)
	mustPromote := awaitsPromotion(a, host)
	closedPrimary := a.Role() == state.RolePrimary && host.Admission() == state.AdmissionClosed
	notOpenYet := mustPromote || closedPrimary
	hasSyncSet := host.Server.Settings[pgconf.SyncNamesSetting] == a.Settings[pgconf.SyncNamesSetting]
	switch {
	// A server is promoted only once it has replayed the WAL with which it was chosen (S2).
	case mustPromote && a.MissesPromoteLSN(host.Server):
		return Action{Kind: ActFail, Step: state.StepFailover, Reason: fmt.Sprintf(
			"WAL replay ends at %s, but the node was chosen at %s: its WAL is damaged, so it is not promoted",
			host.Server.ReplayLSN, a.Grant.PromoteLSN)}
	case mustPromote && host.Server.ReplayLSN < a.Grant.PromoteLSN:
		return Action{Kind: ActReplay, Step: state.StepFailover, Reason: "the server was restarted after it was chosen"}

	case notOpenYet && len(a.UnwantedLogicalSlots(host.Server)) > 0:
		// Discarded slots are dropped before the first commit, because their consumers would silently miss changes.
		return Action{
			Kind: ActSlots, Step: state.StepFailover, Reason: "their consumers must not continue",
			Drop: a.UnwantedLogicalSlots(host.Server),
		}
	case mustPromote && admission == state.AdmissionOpen && hasSyncSet:
		// The server already has the synchronous_standby_names that its first commit needs. Clients are waiting, so the
		// promotion comes before the configuration files are written.
		return promote(a, host)
	case host.mustWrite(a):
		return Action{Kind: ActWrite, Step: state.StepConfigure, Reason: "the node has a new assignment"}
	case a.Isolated() && host.AppliedSerial < a.Serial:
		// A failover needs the standby's promise to accept no more WAL from the old primary. The files, which have no
		// upstream, were written first, because they make the promise durable.
		return Action{Kind: ActDetach, Step: state.StepFailover, Reason: "the cluster is choosing a new primary"}
	case host.LoadedSerial != a.Serial, host.Admission() != admission:
		return Action{Kind: ActReload, Step: state.StepConfigure, Reason: "the configuration files have changed"}
	case mustPromote:
		// The server has now loaded the sync set and the admission that its first commit needs.
		return promote(a, host)
	case admission == state.AdmissionClosed && !host.Server.Recovery:
		// The new primary admits applications once it has prepared its logical slots.
		return prepareSlots(a, host)
	case restartIsDue(a, host):
		return Action{Kind: ActStop, Step: state.StepRestart, Reason: "the server has to be restarted"}
	case host.AppliedSerial < a.Serial:
		return finish(a, host)
	}
	return maintainServer(a, host)
}

// restartIsDue reports whether a requested restart is carried out now.
func restartIsDue(a state.Assignment, host HostState) bool {
	if host.Rejected != nil {
		return false // PostgreSQL would reject the settings, and so would not start again
	}
	if a.Detached() {
		return false // the failover may need the server
	}
	return host.StartedSerial < a.Restart
}

// stopConflicting returns the next action to stop a running server that conflicts with its assignment, or the zero
// Action if the server may keep running. The guard is the parent process with which ramd starts PostgreSQL. The guard
// stops a primary whose lease has expired.
func stopConflicting(a state.Assignment, host HostState) Action {
	switch {
	case a.Draining() && !host.Server.Recovery:
		// The old primary of a switchover shuts down cleanly, so that its standbys receive all of its WAL.
		return Action{Kind: ActShutDown, Step: state.StepFailover, Reason: "a switchover to another node has begun"}
	case a.Role() == state.RoleStandby && !host.Server.Recovery:
		// The node has lost the primary role, or was promoted manually. It must accept no more writes (S1).
		return Action{Kind: ActKill, Step: state.StepFailover, Reason: "the server runs as a primary, but this node is a standby now"}
	case a.Role() == state.RoleStandby && host.Promoting:
		// PostgreSQL cannot withdraw a request for promotion.
		return Action{Kind: ActKill, Step: state.StepFailover, Reason: "the server is being promoted, but this node is a standby now"}
	case !host.Server.Guarded:
		// Without a guard, nothing would enforce the server's lease.
		return Action{Kind: ActStop, Step: state.StepStart, Reason: "the server was not started by ramd's guard"}
	case host.Data.Standing == pg.WALUnproven:
		// A standby must not confirm commits or serve reads with WAL that may not be the cluster's (S11).
		return Action{Kind: ActStop, Step: state.StepRewind, Reason: state.UnprovenWAL}
	case a.Duty.Follow.Rewind && host.Data.RewoundForTerm != a.Term:
		// The leader has assigned a rewind, which needs a stopped server.
		return Action{
			Kind: ActStop, Step: state.StepRewind,
			Reason: "it has received WAL that node " + a.Primary().Node + " does not have",
		}
	case restartsStuck(a, host) && host.mustWrite(a):
		// The files are written before the kill, so that the server does not start again with its previous upstream.
		return Action{Kind: ActWrite, Step: state.StepConfigure, Reason: "the node has a new assignment"}
	case restartsStuck(a, host):
		return Action{
			Kind: ActKillStuck, Step: state.StepStart,
			Reason: "WAL replay is stuck: " + host.Server.ReplayWait.Cause(),
		}
	}
	return Action{}
}

// maintainServer returns the next action for a running server that has applied its assignment. It unblocks a replay
// that the cluster waits for, restarts a standby with damaged WAL, and then removes a replaced data directory and
// undeclared slots.
func maintainServer(a state.Assignment, host HostState) Action {
	if a.FinishesReplay() && host.Server.Replaying() {
		// A promotion or the primary's commits wait for this replay, so pauses and conflicting sessions must end.
		return Action{Kind: ActReplay, Step: state.StepFailover, Reason: "the cluster needs this standby"}
	}
	// After a restart the server no longer reports how much WAL it had acknowledged. A restart that repairs damaged WAL
	// therefore waits until the leader has set DataCatchingUp, with which failovers do not rely on the node. The
	// comparison of the serials permits one restart per assignment.
	restartsForDamage := a.Data.CatchingUp() && a.Upstream() != nil && host.Server.StuckAtDamage()
	if restartsForDamage && host.StartedSerial < a.Serial {
		return Action{Kind: ActStop, Step: state.StepStart, Reason: "its WAL is damaged, and is received again after a restart"}
	}
	if host.HasReplacedDataDir && newDataWorks(a, host) {
		return Action{
			Kind: ActDeleteReplaced, Step: state.StepClone,
			Reason: "the new data directory works, so the old one is no longer needed",
		}
	}
	return dropUndeclared(a, host)
}

// newDataWorks reports whether the data directory of a running server makes the one that it has replaced unnecessary.
func newDataWorks(a state.Assignment, host HostState) bool {
	if a.Role() == state.RolePrimary {
		return true
	}
	if a.Data.CatchingUp() {
		// A WAL receiver briefly reports streaming even if the WAL that it requests is gone, so a standby from a backup
		// may never catch up. Until it has, its old directory may have commits that the new one lacks (S7).
		return false
	}
	return host.Server.Receiver.Streaming()
}

// adjustUnqueryable returns the next action for a running server that rejects ramd's queries. The usual cause is the
// server's configuration, so the assigned configuration is written and reloaded unconditionally. The control file shows
// whether the server is a primary. As in stopConflicting, a primary that has lost its role is stopped first, and so is
// a server without ramd's guard process, which enforces the lease.
func adjustUnqueryable(a state.Assignment, host HostState) Action {
	switch {
	case a.Draining() && host.Data.WasPrimary():
		return Action{Kind: ActShutDown, Step: state.StepFailover, Reason: "a switchover to another node has begun"}
	case a.Role() == state.RoleStandby && host.Data.WasPrimary():
		return Action{Kind: ActKill, Step: state.StepFailover, Reason: "the server runs as a primary, but this node is a standby now"}
	case !host.Server.Guarded:
		return Action{Kind: ActStop, Step: state.StepStart, Reason: "the server was not started by ramd's guard"}
	case host.mustWrite(a) || len(host.Drift) > 0:
		return Action{
			Kind: ActWrite, Step: state.StepConfigure,
			Reason: "the server rejects ramd's queries, and its configuration files are not as assigned",
		}
	case host.StartedSerial != 0 && host.StartedSerial < a.Restart:
		// A StartedSerial of zero is unknown, and so does not show that a restart is due.
		return Action{Kind: ActStop, Step: state.StepRestart, Reason: "the server has to be restarted"}
	}
	return Action{Kind: ActReload, Step: state.StepConfigure, Reason: "the server rejects ramd's queries: " + host.Refusal}
}

// restartsStuck reports whether a standby is killed and started again because its replay is stuck. The restart ends all
// sessions and may not help, so it is done only once, and only if the assignment depends on the startup process.
func restartsStuck(a state.Assignment, host HostState) bool {
	switch {
	case !host.Server.ReplayStuck():
		return false
	case host.StuckRestart != nil:
		return false // the agent has restarted the server already
	case a.Detached() && host.AppliedSerial < a.Serial:
		return true // a failover waits for the standby to disconnect, which only the startup process can show
	case restartIsDue(a, host):
		return true // an ordinary shutdown would hang
	case a.FinishesReplay() && host.Server.Replaying():
		return true // a promotion or the primary's commits wait for the replay
	}
	return awaitsPromotion(a, host)
}

// awaitsPromotion reports whether the server has to be promoted.
func awaitsPromotion(a state.Assignment, host HostState) bool {
	return a.Role() == state.RolePrimary && host.Server.Recovery && host.Data.Standby
}

// finish returns the last actions for an assignment, which need a running server. They set up the replication slots
// and, on the primary, the replication role. ActFinish follows once the slots are as assigned, and marks the assignment
// as applied.
func finish(a state.Assignment, host HostState) Action {
	action := Action{
		Kind: ActSlots, Step: state.StepConfigure,
		Reason: "the replication slots are not as assigned", Drop: a.UnwantedSlots(host.Server),
	}
	for _, name := range a.Slots {
		// A slot that has lost its WAL is created again.
		isUsable := func(s pg.Slot) bool { return s.Name == name && s.WALStatus != "lost" }
		if !slices.ContainsFunc(host.Server.Slots, isUsable) {
			action.Create = append(action.Create, name)
		}
	}
	if len(action.Create)+len(action.Drop) > 0 {
		return action
	}
	return Action{Kind: ActFinish, Step: state.StepConfigure}
}

// dropUndeclared returns the action that drops the inactive slots of a standby that the spec does not declare. It
// returns the zero Action if there are none, on a primary, and unless DropUndeclaredSlots is set.
func dropUndeclared(a state.Assignment, host HostState) Action {
	if !a.DropUndeclaredSlots || !host.Server.Recovery {
		return Action{}
	}
	action := Action{Kind: ActSlots, Step: state.StepConfigure, Reason: "the spec does not declare these replication slots"}
	for _, slot := range a.UndeclaredSlots(host.Server) {
		if !slot.Active {
			action.Drop = append(action.Drop, slot.Name)
		}
	}
	if len(action.Drop) == 0 {
		return Action{}
	}
	return action
}

// retire returns the next action on a node that was removed from the spec: stop PostgreSQL,
// then rename the data directory.
func retire(a state.Assignment, host HostState) Action {
	// During a major upgrade, the cluster has two system identifiers.
	ownSystem := host.Data.SystemID == a.SystemID || a.Upgrade().Involves(host.Data.SystemID)
	ofAnotherCluster := host.Data.State == pg.DirCluster && !ownSystem
	if host.Data.State == pg.DirForeign || ofAnotherCluster {
		return Action{} // the data is not this cluster's (S6)
	}
	if host.Data.NotAdopted(host.Server) {
		return Action{} // ram has never managed this server
	}
	return stopAndRename(host)
}

// stopAndRename is retire for a data directory that belongs to the node.
func stopAndRename(host HostState) Action {
	if host.Server.State != pg.ServerStopped {
		return Action{Kind: ActStop, Step: state.StepRetire, Reason: "the node was removed from the spec"}
	}
	if host.Data.State != pg.DirAbsent {
		return Action{Kind: ActRetireData, Step: state.StepRetire, Reason: "the node was removed from the spec"}
	}
	return Action{}
}
