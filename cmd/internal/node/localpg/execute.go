package localpg

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/adopt"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/clock"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/serverlog"
	"github.com/ramhq/ram/pg/instance/standby"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/pgconf"
	"github.com/ramhq/ram/reconcile/pooling"
	"github.com/ramhq/ram/reconcile/state"
)

var errNoSecrets = errors.New("the passwords of the cluster have not arrived on this node yet")

// Execute implements agent.Host.
func (m *Manager) Execute(ctx context.Context, a state.Assignment, action nodeplan.Action, progress func(done, total pg.Bytes)) error {
	inst, err := m.instance(ctx, a.Server)
	if err != nil {
		return err
	}
	if a.Role != state.RolePrimary {
		if err := inst.Clients.AdmitClients(ctx); err != nil {
			m.log.Warn().Err(err).Msg("clients may wait for PostgreSQL on this node, although it is not the primary any more")
		}
	}
	m.setStopping(action.Kind == nodeplan.ActStop || action.Kind == nodeplan.ActShutDown || action.Kind == nodeplan.ActKill)
	defer m.setStopping(false)
	switch action.Kind {
	case nodeplan.ActClone, nodeplan.ActRestore, nodeplan.ActRewind, nodeplan.ActDeleteReplaced:
		defer m.keptFiles.forget()
	}
	if a.KeepOldCopy && (action.Kind == nodeplan.ActStop || action.Kind == nodeplan.ActShutDown) {
		m.commitBeforeRestore(ctx, inst)
	}
	ordinary := func() error { return m.execute(ctx, inst, a, action, progress) }
	if a.Adoption != nil {
		return adopt.Server{Instance: inst, Host: adoptionHost{m, inst}, Log: m.log}.Execute(ctx, a, action, ordinary)
	}
	return ordinary()
}

func (m *Manager) execute(
	ctx context.Context, inst *instance.Instance, a state.Assignment, action nodeplan.Action, progress func(done, total pg.Bytes),
) error {
	switch action.Kind {
	case nodeplan.ActInit:
		return inst.Init(ctx, datadir.InitOptions{Generation: a.Generation, Files: m.initialConfig(inst, a)})
	case nodeplan.ActMakeWay:
		return m.setApplied(ctx, inst, a)
	case nodeplan.ActRelease:
		return m.release(ctx, inst, a)
	case nodeplan.ActClone:
		return m.clone(ctx, inst, a, progress)
	case nodeplan.ActUseCopy:
		return m.useCopy(ctx, inst, a)
	case nodeplan.ActRestore:
		return m.restore(ctx, inst, a, progress)
	case nodeplan.ActWrite:
		return m.writeConfig(ctx, inst, a)
	case nodeplan.ActStart:
		return m.start(ctx, inst, a, true)
	case nodeplan.ActStop:
		if action.Step == state.StepRestart {
			return m.stopToRestart(ctx, inst, a)
		}
		return m.stopWithoutReaders(ctx, inst)
	case nodeplan.ActReload:
		return reload(ctx, inst, a)
	case nodeplan.ActKill:
		return inst.Process.KillTree(ctx)
	case nodeplan.ActShutDown:
		return inst.Replication.ShutDownForSwitchover(ctx, switchoverStopTimeout)
	case nodeplan.ActDetach:
		return m.detach(ctx, inst, a)
	case nodeplan.ActReplay:
		return finishReplay(ctx, inst)
	case nodeplan.ActPromote:
		return promote(ctx, inst, a)
	case nodeplan.ActRewind:
		return m.rewind(ctx, inst, a, progress)
	case nodeplan.ActSlots:
		return changeSlots(ctx, inst, action, m.repositories.Record())
	case nodeplan.ActFinish:
		return m.finish(ctx, inst, a)
	case nodeplan.ActRetireData:
		keptAs, err := inst.Data.Retire(ctx, time.Now().UTC(), action.Reason)
		if err == nil && keptAs != "" {
			m.log.Info().Str("kept", keptAs).Msg("renamed the data directory of PostgreSQL; delete it when its data are not needed any more")
		}
		return err
	case nodeplan.ActDeleteReplaced:
		return errors.Join(inst.Data.RemoveReplaced(ctx, m.walToKeep(ctx, a)), m.removeFormerData(inst, a))
	}
	return fmt.Errorf("this version of ramd does not know the action %q: upgrade ramd on this node", action.Kind)
}

// initialConfig returns the configuration of a data directory that is about to be made.
func (m *Manager) initialConfig(inst *instance.Instance, a state.Assignment) pg.ConfigFiles {
	return pgconf.FilesFor(a, m.fixedConfigPaths(inst))
}

// finalCommitTimeout is short because a primary that is to be restored may be broken.
const finalCommitTimeout = 3 * time.Second

// commitBeforeRestore commits a small transaction on a primary that is about to be restored to
// an earlier time. Recovery to a time ends at the first commit after it, and fails if there is
// none.
func (m *Manager) commitBeforeRestore(ctx context.Context, inst *instance.Instance) {
	ctx, cancel := context.WithTimeout(ctx, finalCommitTimeout)
	defer cancel()
	if err := inst.Monitor.WriteProbe(ctx); err != nil {
		m.log.Debug().Err(err).Msg("could not commit a last transaction before the restore; recovery to a time shortly before now may not find its target")
	}
}

func (m *Manager) clone(ctx context.Context, inst *instance.Instance, a state.Assignment, progress func(done, total pg.Bytes)) error {
	secrets, ok := m.secrets()
	if !ok {
		return errNoSecrets
	}
	if err := m.writeSecretFiles(inst, a); err != nil {
		return err
	}
	retain, diverged := m.whyRetain(a)
	return inst.Clone(ctx, standby.CloneOptions{
		Generation: a.Generation, SystemID: a.SystemID,
		Source:   pgconf.UpstreamConninfo(a, state.ReplicationRole, m.authoritiesFile()),
		Password: secrets.Replication, Slot: a.Upstream.Slot, Files: m.initialConfig(inst, a), Progress: progress,
		Retain: retain, Diverged: diverged,
	})
}

// start starts the server. If holdsClients is set, new clients of a primary wait until it accepts them, which takes those a second
// that come too early.
func (m *Manager) start(ctx context.Context, inst *instance.Instance, a state.Assignment, holdsClients bool) (err error) {
	if err = m.writeSecretFiles(inst, a); err != nil {
		return err
	}
	options := instance.StartOptions{
		Args:     map[string]string{pgconf.StartedSetting: strconv.FormatUint(a.Serial, 10)},
		Timeout:  startTimeout,
		Watchdog: m.watchdog,
		// The agent has to see that state: the WAL may be in the archive, and another node may become the primary.
		LeaveWaiting: a.Role == state.RoleStandby,
	}
	if cluster := m.repositories.Record().Spec; cluster != nil {
		options.Timeout += cluster.Failover.RestartLimit() // the leader times a start only while this action lasts
	}
	if former, _, err := adopt.ReadFormer(inst); err == nil && former.PIDFile != "" {
		options.Args["external_pid_file"] = former.PIDFile
	}
	start := func() (err error) {
		if options.SocketDirs, err = m.socketDirs(inst, a); err != nil {
			return err
		}
		if a.Role == state.RolePrimary {
			if holdsClients {
				options.Hold = m.hold(ctx) // may ask a name server
			}
			// Ask when the server is about to start: whatever came before has taken a part of the
			// lease.
			if options.Lease, err = m.remainingLease(a.Term); err != nil {
				return err
			}
			options.Term = a.Term
		}
		return inst.Process.Start(ctx, options)
	}
	if a.Role == state.RolePrimary {
		if _, err = m.remainingLease(a.Term); err != nil {
			return err
		}
		if err = inst.History.RecordStart(a.Serial, a.Timeline); err != nil {
			return err
		}
	}
	err = m.startOrDiscardDrift(ctx, inst, a, func() error { return m.startAgain(ctx, inst, a, start(), start) })
	if a.Role == state.RoleStandby && errors.Is(err, instance.ErrStillStarting) && ctx.Err() == nil {
		err = nil
	}
	if err == nil {
		m.recordStarted(a)
	}
	if a.Role == state.RoleStandby && errors.Is(err, serverlog.ErrHistory) {
		return fmt.Errorf("%w: %w", agent.ErrImpossible, err)
	}
	return err
}

func writePasswordFile(inst *instance.Instance, secrets state.Secrets) error {
	return inst.WritePasswordFile(pg.PassfileEntry{User: state.ReplicationRole, Password: secrets.Replication})
}

// writeConfig writes the configuration files and makes a running server use them at once,
// because a failover waits until the standbys follow the new primary. If the assignment
// detaches the server, it is detached when writeConfig returns.
func (m *Manager) writeConfig(ctx context.Context, inst *instance.Instance, a state.Assignment) error {
	m.mu.Lock()
	observed := m.lastObserved
	m.mu.Unlock()
	if err := m.writeSecretFiles(inst, a); err != nil {
		return err
	}
	if err := inst.Data.WriteConfig(pgconf.FilesFor(a, m.configPaths(inst, a, observed))); err != nil {
		return err
	}
	switch {
	case observed.Server.State == pg.ServerStarting:
		return inst.Process.Reload()
	case observed.Server.State != pg.ServerRunning:
		return nil
	case observed.Refusal != "":
	case a.Detached():
		return m.detach(ctx, inst, a)
	case observed.Server.Recovery && !observed.Server.Receiver.Streaming():
		if err := inst.Replication.ReconnectUpstream(ctx); err != nil {
			m.log.Debug().Err(err).Msg("could not connect PostgreSQL to its new upstream at once; it connects after it has reloaded its configuration")
		}
	}
	return reload(ctx, inst, a)
}

// reload makes the server read its configuration files, and waits until a session shows the new
// configuration.
func reload(ctx context.Context, inst *instance.Instance, a state.Assignment) error {
	if err := inst.Process.Reload(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, reloadTimeout)
	defer cancel()
	var refusal error
	for {
		server, err := inst.Monitor.Probe(ctx, pgconf.WatchedSettings())
		if err == nil && serialIn(server, pgconf.SerialSetting) == a.Serial {
			return nil
		}
		if ctx.Err() == nil {
			refusal = err
		}
		if !clock.Sleep(ctx, 10*time.Millisecond) {
			if refusal != nil {
				return fmt.Errorf("PostgreSQL refuses ramd's queries, also after it was told to load its configuration: %w", refusal)
			}
			return fmt.Errorf("PostgreSQL did not load its new configuration within %s: see %s", reloadTimeout, inst.LogFile())
		}
	}
}

// detach stops replication from the upstream. From then on the standby acknowledges no write of
// the old primary.
func (m *Manager) detach(ctx context.Context, inst *instance.Instance, a state.Assignment) error {
	m.mu.Lock()
	paused := m.lastObserved.Server.ReplayPaused
	m.mu.Unlock()
	if paused && a.FinishReplay {
		if err := inst.Replication.UnblockReplay(ctx, false); err != nil {
			return err
		}
	}
	if a.CatchUpTo != 0 {
		if err := inst.Replication.CatchUpTo(ctx, a.CatchUpTo); err != nil {
			return err
		}
	}
	detached, err := inst.Replication.Detach(ctx)
	if err != nil {
		return err
	}
	m.log.Info().Stringer("lsn", detached.LSN).Uint32("timeline", uint32(detached.Timeline)).Bool("complete", detached.AllWALRead).
		Uint64("term", a.Term).Msg("PostgreSQL on this node has stopped replicating from the old primary")
	m.setAppliedSerial(a)
	return nil
}

func promote(ctx context.Context, inst *instance.Instance, a state.Assignment) error {
	if err := inst.History.RecordStart(a.Serial, a.Timeline); err != nil {
		return err
	}
	if err := inst.History.ReserveTimelines(a.Timeline); err != nil {
		return err
	}
	return inst.Replication.Promote(ctx)
}

// finish does what needs a running server, and then the assignment counts as applied.
func (m *Manager) finish(ctx context.Context, inst *instance.Instance, a state.Assignment) error {
	rec := m.repositories.Record()
	if !rec.Formed() {
		return errNoSecrets
	}
	if a.Role == state.RolePrimary {
		if err := ensureNeeds(ctx, inst, rec); err != nil {
			return err
		}
		if err := m.resetOverrides(ctx, inst, rec.Spec); err != nil {
			return err
		}
		m.mu.Lock()
		m.needs.drift, m.needs.checkedAt = nil, time.Time{}
		m.mu.Unlock()
	}
	return m.setApplied(ctx, inst, a)
}

func (m *Manager) setStopping(stopping bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stopping = stopping
}

// StopServer stops PostgreSQL because the operator stops the whole node. One that is not ram's yet, or not any more, goes on.
func (m *Manager) StopServer(ctx context.Context) error {
	inst, err := m.instance(ctx, state.Server{})
	if errors.As(err, new(notAllowedError)) {
		return nil
	}
	if err != nil {
		return err
	}
	released, known, err := m.readReleased(inst)
	if err != nil {
		return err
	}
	_, isOutside := inst.Sessions.Outside()
	if !inst.Process.BelongsToRam() || isOutside && known && released.Failed == "" {
		m.log.Info().Msg("PostgreSQL goes on, because it does not belong to ram")
		return nil
	}
	return m.stopWithoutReaders(ctx, inst)
}

// stopWithoutReaders stops a server when the clients that read there through poolers have gone to others.
func (m *Manager) stopWithoutReaders(ctx context.Context, inst *instance.Instance) error {
	if err := inst.Clients.SendReadersAway(ctx, pooling.LoginRole); err != nil {
		m.log.Debug().Err(err).Msg("clients that read through poolers may notice that PostgreSQL stops")
	}
	return inst.Process.Stop(agent.Committed(ctx), guard.Fast, stopTimeout)
}

// hasFormerData reports whether the data directory is left from which this node's data has moved.
func (m *Manager) hasFormerData(a state.Assignment) bool {
	if a.MovedFrom == nil {
		return false
	}
	as, err := m.postgresUser()
	if err != nil {
		return false
	}
	found, err := datadir.StateOf(as, m.formerDataDir(a))
	return err == nil && found == pg.DirCluster
}

func (m *Manager) formerDataDir(a state.Assignment) string {
	return m.dataDirOf(state.Server{DataDir: *a.MovedFrom})
}

func (m *Manager) removeFormerData(inst *instance.Instance, a state.Assignment) error {
	if a.MovedFrom == nil {
		return nil
	}
	return inst.Data.RemoveFormer(m.formerDataDir(a))
}
