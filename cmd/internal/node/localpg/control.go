package localpg

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/ramhq/ram/cmd/internal/node/adopt"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/serverlog"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/pgconf"
	"github.com/ramhq/ram/reconcile/pooling"
	"github.com/ramhq/ram/reconcile/state"
)

// controller writes the server's configuration, and starts and stops it. Except for restartBlocker, only the agent's
// goroutine calls it.
type controller struct {
	environment
	watchdog     string
	latest       *latest
	lease        *Lease
	clients      *clientHolder
	passwords    *passwordKeeper
	certificates *certificateKeeper
	settings     *startSettingsStore
	applied      *appliedSerials
	stuckRestart *state.StuckRestart
}

// configPaths returns the host-specific parts of the configuration for a server in the observed state.
func (c *controller) configPaths(inst *instance.Instance, a state.Assignment, observed nodeplan.HostState) pgconf.HostValues {
	runsAsPrimary := observed.Server.State == pg.ServerRunning && observed.Refusal == "" && !observed.Server.Recovery
	wasPromoted := runsAsPrimary || observed.Data.WasPrimary()
	paths := c.fixedConfigPaths(inst)
	paths.Found = observed.Files
	known := c.settings.startSettings()
	paths.Rejected, paths.UnusableSocketDirs = known.Rejected, known.UnusableSocketDirs
	paths.Listen = known.Listen
	if a.KeepsOriginalUpstream() {
		previous, _, err := adopt.ReadOriginal(inst)
		if err != nil {
			c.log.Warn().Err(err).Msg("could not read the replication settings that this standby had before its adoption")
		}
		paths.OriginalConninfo, paths.OriginalSlot = previous.Conninfo, previous.Slot
	}
	paths.AwaitingPromotion = a.Role() == state.RolePrimary && observed.Data.Standby && !wasPromoted
	if _, assigned := a.Settings[pg.OutputPluginsSetting]; assigned {
		paths.RestrictsPlugins = restrictsPlugins(inst, observed)
	}
	return paths
}

// restrictsPlugins returns pgconf.HostValues.RestrictsPlugins. The running server can be of another minor release than
// the installed one, which reads the files at the next start.
func restrictsPlugins(inst *instance.Instance, observed nodeplan.HostState) bool {
	switch server := observed.Server; {
	case server.State == pg.ServerStopped:
		return inst.Runner().HasSetting(pg.OutputPluginsSetting)
	case len(server.Settings) == 0: // it cannot be queried, but has accepted the present files
		return pgconf.RestrictsPlugins(observed.Files)
	default:
		_, has := server.Settings[pg.OutputPluginsSetting]
		return has
	}
}

// writeSecretFiles writes the server's certificate, and the password file for connections to the upstream. The
// configuration refers to both files, but they are outside the data directory and may be stale or missing.
func (c *controller) writeSecretFiles(inst *instance.Instance, a state.Assignment) error {
	secrets, ok := c.passwords.secrets()
	if !ok {
		return errNoSecrets
	}
	err := writePasswordFile(inst, secrets)
	if err != nil || a.TLS == state.TLSOff {
		return err
	}
	current, _, err := c.certificates.ensureCertificate(inst, a, true)
	if err != nil && len(current.PEM) > 0 { // a failover must not fail because a certificate cannot be renewed
		c.log.Warn().Err(err).Msg("could not renew the certificate of PostgreSQL; keeping the current one")
		return nil
	}
	return err
}

// writeConfig writes the configuration files and reloads a running server immediately, because a failover waits until
// the standbys follow the new primary. If the assignment detaches the server, writeConfig calls detach.
func (c *controller) writeConfig(ctx context.Context, inst *instance.Instance, a state.Assignment) error {
	observed := c.latest.observation()
	if err := c.writeSecretFiles(inst, a); err != nil {
		return err
	}
	if err := inst.Data.Conf.Write(pgconf.FilesFor(a, c.configPaths(inst, a, observed))); err != nil {
		return err
	}
	switch {
	case observed.Server.State == pg.ServerStarting:
		return inst.Process.Reload()
	case observed.Server.State != pg.ServerRunning:
		return nil
	case observed.Refusal != "":
	case a.Detached():
		return c.detach(ctx, inst, a)
	case observed.Server.Recovery && !observed.Server.Receiver.Streaming():
		if err := inst.Replication.ReconnectUpstream(ctx); err != nil {
			c.log.Debug().Err(err).
				Msg("could not connect PostgreSQL to its new upstream immediately; it connects after it has reloaded its " +
					"configuration")
		}
	}
	return reload(ctx, inst, a)
}

// detach stops replication from the upstream. From then on the standby acknowledges no write of
// the old primary. If replay is stuck, detach leaves the assignment unapplied, and the agent kills the server next.
func (c *controller) detach(ctx context.Context, inst *instance.Instance, a state.Assignment) error {
	paused := c.latest.observation().Server.ReplayPaused
	if paused && a.FinishesReplay() {
		if err := inst.Replication.UnblockReplay(ctx, false); err != nil {
			return err
		}
	}
	if a.Duty.Replay.CatchUpTo != 0 {
		if err := inst.Replication.CatchUpTo(ctx, a.Duty.Replay.CatchUpTo); err != nil {
			return err
		}
	}
	detached, err := inst.Replication.Detach(ctx)
	switch {
	case errors.Is(err, instance.ErrReplayStuck):
		if c.stuckRestart.Detaches(a) { // the server was started without an upstream
			c.applied.setAppliedSerial(a)
		}
		return nil
	case err != nil:
		return err
	}
	c.log.Info().Stringer("lsn", detached.LSN).Uint32("timeline", uint32(detached.Timeline)).Bool("complete", detached.AllWALRead).
		Uint64("term", a.Term).Msg("PostgreSQL on this node has stopped replicating from the old primary")
	c.applied.setAppliedSerial(a)
	return nil
}

// start starts the server. If holdsClients is set, new clients of a primary wait until it accepts connections. A client
// that connects too early is then delayed by a second, until TCP retransmits its SYN.
func (c *controller) start(ctx context.Context, inst *instance.Instance, a state.Assignment, holdsClients bool) (err error) {
	if err = c.writeSecretFiles(inst, a); err != nil {
		return err
	}
	options := instance.StartOptions{
		Args:     map[string]string{pgconf.StartedSetting: strconv.FormatUint(a.Serial, 10)},
		Timeout:  startTimeout,
		Watchdog: c.watchdog,
		// The agent must observe a standby that waits for WAL: the WAL may be in the archive, or another node may
		// become the primary.
		ReturnOnWALWait: a.Role() == state.RoleStandby,
	}
	if cluster := c.repositories.Record().Spec; cluster != nil {
		options.Timeout += cluster.Failover.RestartLimit() // the leader applies its own limit only while this action runs
	}
	if previous, _, err := adopt.ReadOriginal(inst); err == nil && previous.PIDFile != "" {
		options.Args["external_pid_file"] = previous.PIDFile
	}
	start := func() (err error) {
		if options.SocketDirs, err = c.chooseSockets(ctx, inst, a); err != nil {
			return err
		}
		if a.Role() == state.RolePrimary {
			if holdsClients {
				options.Hold = c.clients.hold(ctx) // may perform a DNS lookup
			}
			// Read the lease just before the start, because the preceding steps have used part of it.
			if options.Lease, err = c.lease.remaining(a.Term); err != nil {
				return err
			}
			options.Term = a.Term
		}
		return inst.Process.Start(ctx, options)
	}
	if a.Role() == state.RolePrimary {
		if _, err = c.lease.remaining(a.Term); err != nil {
			return err
		}
		if err = inst.History.RecordStart(a.Serial, a.Grant.Timeline); err != nil {
			return err
		}
	}
	err = c.startOrDiscardDrift(ctx, inst, a, func() error { return c.retryStart(ctx, inst, a, start(), start) })
	if a.Role() == state.RoleStandby && errors.Is(err, instance.ErrStillStarting) && ctx.Err() == nil {
		err = nil
	}
	if err == nil {
		c.settings.recordStarted(a)
	}
	if a.Role() == state.RoleStandby && errors.Is(err, serverlog.ErrHistory) {
		return fmt.Errorf("%w: %w", agent.ErrImpossible, err)
	}
	return err
}

// stopWithoutReaders stops a server after the poolers have moved their read-only clients to other servers.
func (c *controller) stopWithoutReaders(ctx context.Context, inst *instance.Instance) error {
	if err := inst.Clients.DrainReaders(ctx, pooling.LoginRole); err != nil {
		c.log.Debug().Err(err).Msg("clients that read through poolers may notice that PostgreSQL stops")
	}
	return inst.Process.Stop(agent.Committed(ctx), guard.Fast, stopTimeout)
}
