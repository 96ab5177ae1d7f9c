package control

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/adopt"
	"github.com/ramhq/ram/cmd/internal/node/certificates"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/roles"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/serverlog"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// Time limits for the local server.
const (
	ProbeTimeout  = 2 * time.Second
	StopTimeout   = time.Minute // without progress of a checkpoint or a shutdown
	startTimeout  = 10 * time.Minute
	reloadTimeout = 3 * time.Second
)

// Controller writes the server's configuration, and starts and stops it. Except for TryStart, only the agent's
// goroutine calls it.
type Controller struct {
	// Observations update these parts directly. They are never nil.
	Settings *StartSettingsStore
	Applied  *AppliedSerials

	env          local.Environment
	watchdog     string
	latest       *local.Latest
	lease        *local.Lease
	passwords    *roles.PasswordKeeper
	certificates *certificates.Keeper
	stuckRestart *state.StuckRestart
}

// Config is the argument of New. All fields but Watchdog are required.
type Config struct {
	Latest       *local.Latest
	Lease        *local.Lease
	Passwords    *roles.PasswordKeeper
	Certificates *certificates.Keeper
	// Watchdog is the device that resets this host when the guard hangs. It may be empty.
	Watchdog string
}

// New returns the Controller of the local server. It reads the files of an earlier ramd on first use.
func New(env local.Environment, c Config) *Controller {
	return &Controller{
		env: env, latest: c.Latest, lease: c.Lease, passwords: c.Passwords, certificates: c.Certificates,
		watchdog: c.Watchdog,
		Settings: &StartSettingsStore{env: env}, Applied: &AppliedSerials{env: env},
	}
}

// ConfigPaths returns the host-specific parts of the configuration for a server in the observed state.
func (c *Controller) ConfigPaths(
	inst *instance.Instance, a state.Assignment, observed nodeplan.HostState,
) pgconf.HostValues {
	runsAsPrimary := observed.Server.State == pg.ServerRunning && observed.Refusal == "" && !observed.Server.Recovery
	wasPromoted := runsAsPrimary || observed.Data.WasPrimary()
	paths := c.env.FixedConfigPaths(inst)
	paths.Found = observed.Files
	known := c.Settings.Saved()
	paths.Rejected, paths.UnusableSocketDirs = known.Rejected, known.UnusableSocketDirs
	paths.Listen, paths.SlowRetry = known.Listen, observed.SlowRetry
	paths.RejectedReload = known.RejectedReload
	if a.KeepsOriginalUpstream() {
		// An adopted standby still replicates with the connection and the slot that it had before ram.
		previous, _, err := adopt.ReadOriginal(inst)
		if err != nil {
			c.env.Log.Warn().Err(err).
				Msg("could not read the replication settings that this standby had before its adoption")
		}
		paths.OriginalConninfo, paths.OriginalSlot = previous.Conninfo, previous.Slot
	}
	// Such a server keeps standby.signal, so that it does not continue the old timeline after a crash.
	paths.AwaitingPromotion = a.Role() == state.RolePrimary && observed.Data.Standby && !wasPromoted
	// A promotion waits for the summarizer, and any detached standby may be promoted without another reload.
	paths.PausesSummarizer = observed.SummarizerObstructed || a.Detached() || paths.AwaitingPromotion
	paths.Admission = nodeplan.WantedAdmission(a, observed)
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

// WriteSecretFiles writes the server's certificate, and the password file for connections to the upstream. The
// configuration refers to both files, but they are outside the data directory and may be stale or missing.
func (c *Controller) WriteSecretFiles(inst *instance.Instance, a state.Assignment) error {
	secrets, ok := c.passwords.Secrets()
	if !ok {
		return roles.ErrNoSecrets
	}
	err := roles.WritePasswordFile(inst, secrets)
	if err != nil || a.TLS == state.TLSOff {
		return err
	}
	// The file is read again even if it is cached, because it may have been deleted.
	current, _, err := c.certificates.Ensure(inst, a, true)
	if err != nil && len(current.PEM) > 0 { // a failover must not fail because a certificate cannot be renewed
		c.env.Log.Warn().Err(err).Msg("could not renew the certificate of PostgreSQL; keeping the current one")
		return nil
	}
	return err
}

// WriteConfig writes the configuration files and reloads a running server immediately, because a failover waits until
// the standbys follow the new primary. If the assignment detaches the server, WriteConfig calls Detach.
func (c *Controller) WriteConfig(ctx context.Context, inst *instance.Instance, a state.Assignment) error {
	observed := c.latest.Observation()
	if err := c.WriteSecretFiles(inst, a); err != nil {
		return err
	}
	c.Settings.retryRejectedReload(a, observed.Server)
	if err := inst.Data.Conf.Write(pgconf.FilesFor(a, c.ConfigPaths(inst, a, observed))); err != nil {
		return err
	}
	switch {
	case observed.Server.State == pg.ServerStarting:
		return inst.Process.Reload()
	case observed.Server.State != pg.ServerRunning:
		return nil
	case observed.Refusal != "":
		// The server rejects ramd's queries, which the next two cases need. It can still be reloaded.
	case a.Isolated():
		// The standby must receive no more WAL from any source, because a new primary is being chosen.
		return c.Detach(ctx, inst, a)
	case observed.Server.Recovery && !observed.Server.Receiver.Streaming():
		// The reload would connect the standby too, but later.
		if err := inst.Replication.ReconnectUpstream(ctx); err != nil {
			c.env.Log.Debug().Err(err).
				Msg("could not connect PostgreSQL to its new upstream immediately; it connects after it has reloaded its " +
					"configuration")
		}
	}
	return c.reload(ctx, inst, a)
}

// Detach stops replication from the upstream. From then on the standby acknowledges no write of
// the old primary. If replay is stuck, Detach leaves the assignment unapplied, and the agent kills the server next.
func (c *Controller) Detach(ctx context.Context, inst *instance.Instance, a state.Assignment) error {
	paused := c.latest.Observation().Server.ReplayPaused
	if paused && a.FinishesReplay() {
		// Resume the replay, but terminate no sessions.
		if err := inst.Replication.UnblockReplay(ctx, false); err != nil {
			return err
		}
	}
	if a.Duty.Replay.CatchUpTo != 0 {
		// The primary has stopped cleanly. The standby receives its last record before it disconnects.
		if err := inst.Replication.CatchUpTo(ctx, a.Duty.Replay.CatchUpTo); err != nil {
			return err
		}
	}
	detached, err := inst.Replication.Detach(ctx)
	switch {
	case errors.Is(err, instance.ErrReplayStuck):
		if c.stuckRestart.Detaches(a) { // the server was started without an upstream
			c.Applied.setAppliedSerial(a)
		}
		return nil
	case err != nil:
		return err
	}
	c.env.Log.Info().Stringer("lsn", detached.LSN).Uint32("timeline", uint32(detached.Timeline)).
		Bool("complete", detached.AllWALRead).Uint64("term", a.Term).
		Msg("PostgreSQL on this node has stopped replicating from the old primary")
	c.Applied.setAppliedSerial(a)
	return nil
}

// Start starts the server. A primary starts only with a lease. If the server rejects its configuration, Start retries
// with the values that last worked, and without manual changes. The error matches agent.ErrImpossible if a standby must
// be cloned.
func (c *Controller) Start(ctx context.Context, inst *instance.Instance, a state.Assignment) (err error) {
	if err = c.WriteSecretFiles(inst, a); err != nil {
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
	if cluster := c.env.Record().Spec; cluster != nil {
		options.Timeout += cluster.Failover.RestartLimit() // the leader applies its own limit only while this action runs
	}
	if previous, _, err := adopt.ReadOriginal(inst); err == nil && previous.PIDFile != "" {
		options.Args["external_pid_file"] = previous.PIDFile
	}
	startWith := func(defaultDirs []string) (err error) {
		options.SocketDirs, err = c.chooseSockets(ctx, inst, a)
		if err != nil {
			return err
		}
		options.SocketDirs = append(options.SocketDirs, defaultDirs...)
		if a.Role() == state.RolePrimary {
			// Read the lease just before the start, because the preceding steps have used part of it.
			options.Lease, err = c.lease.RemainingFor(a.Term)
			if err != nil {
				return err
			}
			options.Term = a.Term
		}
		return inst.Process.Start(ctx, options)
	}
	start := func() error { return c.startWithDefaultSocket(ctx, inst, a, startWith) }
	if a.Role() == state.RolePrimary {
		if _, err = c.lease.RemainingFor(a.Term); err != nil {
			return err
		}
		// The leader permits one start as a primary at a time, so its use is recorded before the start (S4).
		if err = inst.History.RecordStart(a.Serial, a.Grant.Timeline); err != nil {
			return err
		}
	}
	err = c.startOrRevertReloadable(ctx, inst, a, func() error {
		return c.startOrDiscardDrift(ctx, inst, a, func() error { return c.retryStart(ctx, inst, a, start(), start) })
	})
	// A standby that still replays or waits for WAL counts as started.
	if a.Role() == state.RoleStandby && errors.Is(err, instance.ErrStillStarting) && ctx.Err() == nil {
		err = nil
	}
	if a.Role() == state.RoleStandby && errors.Is(err, serverlog.ErrHistory) {
		return fmt.Errorf("%w: %w", agent.ErrImpossible, err)
	}
	if err != nil {
		return err
	}
	c.Settings.recordStarted(a)
	return nil
}

// StopWithoutReaders stops a server after the poolers have moved their read-only clients to other servers.
func (c *Controller) StopWithoutReaders(ctx context.Context, inst *instance.Instance) error {
	if err := inst.Clients.DrainReaders(ctx, state.PoolerRole); err != nil {
		c.env.Log.Debug().Err(err).Msg("clients that read through poolers may notice that PostgreSQL stops")
	}
	return inst.Process.Stop(agent.Committed(ctx), guard.Fast, StopTimeout)
}

// reload makes the server read its configuration files, and waits until a session shows the new
// configuration.
func (c *Controller) reload(ctx context.Context, inst *instance.Instance, a state.Assignment) error {
	if err := inst.Process.Reload(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, reloadTimeout)
	defer cancel()
	// The admission is whether applications may log in. It can change without a new serial.
	admission := nodeplan.WantedAdmission(a, c.latest.Observation())
	var rejection error
	loaded := clock.Poll(ctx, 10*time.Millisecond, func() bool {
		server, err := inst.Monitor.Probe(ctx, pgconf.WatchedSettings())
		if ctx.Err() == nil { // a probe that the timeout interrupts shows nothing about the server
			rejection = err
		}
		return err == nil && SerialIn(server, pgconf.SerialSetting) == a.Serial && pgconf.LoadedAdmission(server) == admission
	})
	switch {
	case loaded:
		return nil
	case rejection != nil:
		return fmt.Errorf("PostgreSQL rejects ramd's queries, and a reload of its configuration has not helped: %w", rejection)
	}
	return fmt.Errorf("PostgreSQL did not load its new configuration within %s: see %s", reloadTimeout, inst.LogFile())
}

// SerialIn returns the assignment serial in a setting of the server, or zero.
func SerialIn(s pg.Server, setting string) uint64 {
	n, err := strconv.ParseUint(s.Settings[setting], 10, 64)
	if err != nil {
		return 0
	}
	return n
}
