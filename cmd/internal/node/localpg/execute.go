package localpg

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/adopt"
	"github.com/ramhq/ram/cmd/internal/node/control"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/roles"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/pg/instance/standby"
	"github.com/ramhq/ram/pg/instance/upgrade"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// switchoverStopTimeout is how long the shutdown may make no progress. It is short because no node accepts writes.
const switchoverStopTimeout = 10 * time.Second

// Execute implements agent.Host.
func (m *Manager) Execute(ctx context.Context, a state.Assignment, action nodeplan.Action, progress func(done, total pg.Bytes)) error {
	// Any action may change the WAL, so its cached end is discarded.
	m.walEnd.reset()
	inst, err := m.Server.InstanceFor(ctx, a.Server)
	if err != nil {
		return err
	}
	switch action.Kind {
	case nodeplan.ActStop, nodeplan.ActShutDown, nodeplan.ActKill, nodeplan.ActKillStuck, nodeplan.ActAbandon:
		// While this is set, WAL archiving does not delay the shutdown.
		m.latest.SetStopping(true)
		defer m.latest.SetStopping(false)
	case nodeplan.ActClone, nodeplan.ActRestore, nodeplan.ActRewind, nodeplan.ActDeleteReplaced, nodeplan.ActSetAside,
		nodeplan.ActRetireSystem, nodeplan.ActActivate, nodeplan.ActMoveWAL:
		// These actions create or remove the old data directories and WAL that reports list.
		defer m.kept.list.Refresh(ctx)
	}
	ordinary := func() error { return m.execute(ctx, inst, a, action, progress) }
	if a.Adoption() != nil {
		// The data directory was not created by ram. Some actions then need further steps, or a rollback.
		return adopt.Server{Instance: inst, Host: adoptionHost{m, inst}, Log: m.env.Log}.Execute(ctx, a, action, ordinary)
	}
	return ordinary()
}

func (m *Manager) execute(
	ctx context.Context, inst *instance.Instance, a state.Assignment, action nodeplan.Action, progress func(done, total pg.Bytes),
) error {
	switch action.Kind {
	case nodeplan.ActInit:
		return m.data.Init(ctx, inst, a)
	case nodeplan.ActStepDown:
		// An adopted primary only has to stay stopped, so that a standby can replace it.
		return m.control.Applied.SetApplied(inst, a)
	case nodeplan.ActRelease:
		return m.releaser.Release(ctx, inst, a)
	case nodeplan.ActClone:
		return m.data.Clone(ctx, inst, a, progress)
	case nodeplan.ActRestore:
		return m.restore(ctx, inst, a, progress)
	case nodeplan.ActFence:
		defer reportCheckpoints(ctx, inst, progress)()
		return m.fence(ctx, inst, progress)
	case nodeplan.ActAbandon:
		return abandon(ctx, inst)
	case nodeplan.ActActivate:
		return m.Stager.Activate(ctx, inst, a)
	case nodeplan.ActWrite:
		return m.control.WriteConfig(ctx, inst, a)
	case nodeplan.ActMoveWAL:
		return m.walMover.move(ctx, inst, a)
	case nodeplan.ActStart:
		return m.start(ctx, inst, a)
	case nodeplan.ActStop:
		if action.Step == state.StepRestart {
			return m.control.StopToRestart(ctx, inst, a)
		}
		return m.control.StopWithoutReaders(ctx, inst)
	case nodeplan.ActReload:
		return m.control.ReloadConfig(ctx, inst, a)
	case nodeplan.ActKill:
		return inst.Process.KillTree(ctx)
	case nodeplan.ActKillStuck:
		if err := m.persistCopiesBeforeKill(ctx, inst); err != nil {
			return err
		}
		return m.control.KillStuck(ctx, inst, a)
	case nodeplan.ActShutDown:
		defer reportCheckpoints(ctx, inst, progress)()
		// The consumers of these slots are disconnected, because the shutdown would wait for them.
		return inst.Replication.ShutDownForSwitchover(ctx, switchoverStopTimeout, logicalSlotNames(m.latest.Observation().Server)...)
	case nodeplan.ActDetach:
		return m.control.Detach(ctx, inst, a)
	case nodeplan.ActReplay:
		return control.FinishReplay(ctx, inst)
	case nodeplan.ActPromote:
		if err := m.sync.prepareStandby(ctx, inst.Replication.Checkpoint, a); err != nil {
			return err
		}
		if err := m.persistCopiesBeforePromotion(ctx, inst); err != nil {
			return err
		}
		return promote(ctx, inst, a, action.Admission, m.latest.Observation().Server)
	case nodeplan.ActCarrySlots:
		// pg_upgrade has discarded these logical slots.
		return inst.Slots.CreateLogicalSlots(ctx, a.Upgrade().MissingSlots(m.latest.Observation().Server))
	case nodeplan.ActSkipWAL:
		return inst.Slots.SkipWAL(ctx, a.Grant.ResumeLSN)
	case nodeplan.ActRewind:
		return m.data.Rejoin(ctx, inst, a, progress)
	case nodeplan.ActSlots:
		return changeSlots(ctx, inst, action, m.env.Record())
	case nodeplan.ActFinish:
		return m.finish(ctx, inst, a)
	case nodeplan.ActRetireData:
		return m.retireData(ctx, inst, action.Reason)
	case nodeplan.ActStopForUpgrade, nodeplan.ActUpgrade, nodeplan.ActLink, nodeplan.ActRevertUpgrade, nodeplan.ActSetAside,
		nodeplan.ActRetireSystem, nodeplan.ActCleanUpUpgrade:
		return m.Upgrades.Execute(ctx, inst, a, action.Kind)
	case nodeplan.ActDeleteReplaced:
		return errors.Join(inst.Data.RemoveReplaced(ctx, m.data.WALToKeep(ctx, a)), m.data.RemovePreviousData(inst, a))
	}
	return fmt.Errorf("this version of ramd does not support the action %q: upgrade ramd on this node", action.Kind)
}

// reportCheckpoints reports progress whenever the checkpointer advances, so that the leader keeps waiting for a slow
// shutdown. The caller must call stop.
func reportCheckpoints(ctx context.Context, inst *instance.Instance, progress func(done, total pg.Bytes)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	go guard.WatchCheckpointer(ctx, guard.Postmaster(inst.DataDir()), func() { progress(0, 0) })
	return cancel
}

// start starts the server for its assignment, whatever the origin of its data directory.
func (m *Manager) start(ctx context.Context, inst *instance.Instance, a state.Assignment) error {
	if a.Duty.Kind == state.DutyFollow && m.latest.Observation().Data.WasPrimary() {
		// Their owners start again on the new primary, and would never drop them here.
		if err := standby.RemoveTableCopySlots(inst.Data); err != nil {
			return fmt.Errorf("remove the slots of unfinished table copies: %w", err)
		}
	}
	data := m.latest.Observation().Data
	awaitsPromotion := a.Grant.PromoteLSN != 0 && data.Standby && !data.WasPrimary()
	startsAsStandby := a.Role() == state.RoleStandby || awaitsPromotion
	// A directory with a backup label is new or rewound, and has been checked for that.
	if startsAsStandby && !data.BackupLabel {
		if err := m.data.CheckBeforeStart(ctx, inst, a); err != nil {
			return err
		}
	}
	// A standby loads the copies of the primary's logical slots only when it starts.
	m.SlotCopies.Install(inst, a)
	m.data.Prover.AnnounceStart(inst)
	defer m.data.Prover.RecordStart(inst)
	// RecordStart returns the error, and stores it if it is that of a newly upgraded data directory.
	return upgrade.New(inst.Data).RecordStart(m.control.Start(ctx, inst, a))
}

// restore restores the data directory from a backup, and tracks whether that stalls.
func (m *Manager) restore(
	ctx context.Context, inst *instance.Instance, a state.Assignment, progress func(done, total pg.Bytes),
) error {
	defer m.data.RestoreStalls.End()
	return m.data.Restore(ctx, inst, a, func(done, total pg.Bytes) {
		m.data.RestoreStalls.RecordBytes(recovery.PhaseFetch, done, total)
		progress(done, total)
	})
}

// retireData renames the data directory, and logs its new path.
func (m *Manager) retireData(ctx context.Context, inst *instance.Instance, reason string) error {
	keptAs, err := inst.Data.Kept.Retire(ctx, time.Now().UTC(), reason)
	if err != nil || keptAs == "" {
		return err
	}
	m.env.Log.Info().Str("kept", keptAs).
		Msg("renamed the data directory of PostgreSQL; delete it when it is no longer needed")
	return nil
}

// abandonTimeout limits an immediate shutdown. A startup process ignores SIGQUIT while it runs restore_command, and the
// postmaster would kill it only after 5 s.
const abandonTimeout = 200 * time.Millisecond

// abandon stops a server whose data is discarded. It tries a shutdown first, because that frees the shared memory.
func abandon(ctx context.Context, inst *instance.Instance) error {
	shutdown, cancel := context.WithTimeout(ctx, abandonTimeout)
	defer cancel()
	if inst.Process.Stop(shutdown, guard.Immediate, switchoverStopTimeout) == nil {
		return nil
	}
	return inst.Process.KillTree(ctx)
}

// These timeouts limit the time without progress. They are short because a primary that is to be restored may be broken.
const (
	finalCheckpointTimeout = 30 * time.Second
	finalCommitTimeout     = 3 * time.Second
	finalFlushTimeout      = 10 * time.Second
)

// fence shuts a primary down for a restore. Unlike other shutdowns, it waits for the archiver, because no other server
// will have this WAL.
func (m *Manager) fence(ctx context.Context, inst *instance.Instance, progress func(done, total pg.Bytes)) error {
	if m.latest.Observation().Server.State == pg.ServerRunning {
		if err := inst.Replication.PrepareShutdown(ctx, finalCheckpointTimeout); err != nil {
			m.env.Log.Warn().Err(err).Msg("could not perform a checkpoint before the shutdown, which may take longer")
		}
		m.commitBeforeRestore(ctx, inst)
	}
	if err := inst.Process.Stop(ctx, guard.Fast, control.StopTimeout); err != nil {
		return err
	}
	// PostgreSQL restarts its archiver at most every ten seconds, so it may have had none, as just after a promotion.
	if err := m.Archive.Flush(ctx, finalFlushTimeout, func() { progress(0, 0) }); err != nil {
		m.env.Log.Warn().Err(err).Msg("could not archive the last WAL before the restore; only the old data directory has it")
	}
	return nil
}

// commitBeforeRestore commits a small transaction on a primary that is about to be restored to an earlier time.
// Recovery to a time stops at the first commit after that time, and fails if there is none.
func (m *Manager) commitBeforeRestore(ctx context.Context, inst *instance.Instance) {
	ctx, cancel := context.WithTimeout(ctx, finalCommitTimeout)
	defer cancel()
	if err := inst.Monitor.Commit(ctx); err != nil {
		m.env.Log.Debug().Err(err).
			Msg("could not commit a last transaction before the restore; recovery to a time shortly before now may " +
				"not find its target")
	}
}

// promote promotes the standby. If the new primary is to be closed to applications, their sessions are terminated
// first. A standby that awaits its snapshot accepts no connections yet, and is promoted by a signal.
func promote(
	ctx context.Context, inst *instance.Instance, a state.Assignment, admission state.Admission, server pg.Server,
) error {
	if admission == state.AdmissionClosed && !server.AwaitsSnapshot() { // without a snapshot it has had no sessions
		// The poolers are disconnected too, which makes them move their readers to another server at once.
		if err := inst.Clients.Disconnect(ctx, []string{pg.OwnSuperuser, state.ReplicationRole}); err != nil {
			return err
		}
	}
	// The leader permits one start or promotion at a time, so its use is recorded first (S4).
	if err := inst.History.RecordStart(a.Serial, a.Grant.Timeline); err != nil {
		return err
	}
	// PostgreSQL must not choose a timeline below the one that the leader has granted.
	if err := inst.History.ReserveTimelines(a.Grant.Timeline); err != nil {
		return err
	}
	if server.AwaitsSnapshot() {
		return inst.Replication.PromoteBySignal(ctx)
	}
	return inst.Replication.Promote(ctx)
}

// finish performs the steps that need a running server, and then marks the assignment as applied.
func (m *Manager) finish(ctx context.Context, inst *instance.Instance, a state.Assignment) error {
	rec := m.env.Record()
	if !rec.Formed() {
		return roles.ErrNoSecrets
	}
	if a.Role() == state.RolePrimary {
		// This creates or repairs the roles and the database that ram requires.
		if err := roles.EnsureNeeds(ctx, inst, rec); err != nil {
			return err
		}
		// Overrides are values from ALTER ROLE or ALTER DATABASE that replace parameters of the spec.
		if err := m.diagnoser.resetOverrides(ctx, inst, rec.Spec); err != nil {
			return err
		}
		m.needs.Expire()
	}
	if err := m.sync.prepareStandby(ctx, inst.Replication.Checkpoint, a); err != nil {
		return err
	}
	if err := m.control.CheckConfig(ctx, inst, a); err != nil {
		return err
	}
	return m.control.Applied.SetApplied(inst, a)
}

// StopServer stops PostgreSQL when the operator stops the whole node. A server that has not been adopted yet, or has
// been released, keeps running. It returns an error if the server cannot be opened or stopped.
func (m *Manager) StopServer(ctx context.Context) (stopped bool, _ error) {
	inst, err := m.Server.Instance(ctx)
	if errors.As(err, new(local.NotAllowedError)) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	released, known, err := m.releaser.ReadState(inst)
	if err != nil {
		return false, err
	}
	_, isOutside := inst.Sessions.ExternalServer()
	isReleased := isOutside && known && released.Failed == ""
	if !inst.Process.IsManaged() || isReleased {
		m.env.Log.Info().Msg("leaving PostgreSQL running, because ram does not manage it")
		return false, nil
	}
	stopRejecting := m.Archive.RejectRequests(ctx, inst.SystemUser())
	defer stopRejecting()
	// The successor waits until the server has exited, so a stuck shutdown is killed. That loses nothing, because the
	// successor has every acknowledged write.
	if rec := m.env.Record(); liveness.HandsOverAtShutdown(rec, m.env.Node) && liveness.MayRunWithoutLease(rec, m.env.Node) {
		watch, cancel := context.WithCancel(ctx)
		defer cancel()
		go m.killIfStuck(watch, inst, rec.Timeouts().Lease)
	}
	// The poolers first move their read-only clients to other servers.
	if err := m.control.StopWithoutReaders(ctx, inst); err != nil {
		return false, err
	}
	m.data.Prover.RecordShutdown(ctx)
	return true, nil
}

// killIfStuck kills a server whose shutdown makes no progress for limit, unless ctx is done first.
func (m *Manager) killIfStuck(ctx context.Context, inst *instance.Instance, limit time.Duration) {
	if !guard.AwaitStuckShutdown(ctx, inst.SystemUser(), inst.DataDir(), limit) {
		return
	}
	m.env.Log.Warn().Msg("the shutdown of PostgreSQL makes no progress; killing it, so that a standby can be promoted")
	if err := inst.Process.KillTree(ctx); err != nil && ctx.Err() == nil {
		m.env.Log.Warn().Err(err).Msg("could not kill PostgreSQL")
	}
}

// KillServer kills all processes of PostgreSQL, if there are any. It returns an error if the server cannot be opened or
// killed.
func (m *Manager) KillServer(ctx context.Context) error {
	inst, err := m.Server.Instance(ctx)
	if err != nil {
		return err
	}
	return inst.Process.KillTree(ctx)
}
