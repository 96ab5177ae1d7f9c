package control

import (
	"context"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/statedir"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/serverlog"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// StartSettings are saved on disk, so that invalid settings can be replaced by the last working ones even after a
// reboot.
type StartSettings struct {
	// LastStarted are the settings with which the server last started (pgconf.StartSettings).
	// It is nil if that is not known.
	LastStarted map[string]string `json:"last_started,omitempty"`
	// OfLibraries names the settings of libraries that LastStarted covers (pg.Server.LibraryStartSettings).
	OfLibraries []string `json:"of_libraries,omitempty" since:"8"`
	// Rejected holds the settings with which the server failed, or would fail, to start.
	Rejected *pgconf.RejectedSettings `json:"rejected,omitempty"`
	// LastLoaded are the reloadable parts that the running server last accepted; nil if that is not known.
	LastLoaded pgconf.Reloadable `json:"last_loaded,omitempty"`
	// RejectedReload holds the reloadable parts that the server has rejected.
	RejectedReload *pgconf.RejectedReload `json:"rejected_reload,omitempty"`
	// UnusableSocketDirs are the spec's socket directories that PostgreSQL could not use at its last start.
	UnusableSocketDirs []string `json:"unusable_socket_dirs,omitempty"`
	// Listen is set if the node's host name could not be resolved at the last start.
	Listen pgconf.ListenFallback `json:"listen,omitzero"`
}

// ofLibrariesFormat is the first state.Record.Format with StartSettings.OfLibraries.
const ofLibrariesFormat = 8

// reject returns the rejection of the assigned settings in favor of those of the last start.
func (s StartSettings) reject(a state.Assignment, reason string) *pgconf.RejectedSettings {
	return pgconf.RejectSettings(a, s.LastStarted, s.OfLibraries, reason)
}

// StartSettingsStore keeps StartSettings in a file. It is safe for concurrent use.
type StartSettingsStore struct {
	env local.Environment

	mu sync.Mutex // guards the fields below
	// lastStartSettings is the content of the file, once startSettingsRead is set.
	lastStartSettings StartSettings
	startSettingsRead bool
}

func (st *StartSettingsStore) startSettingsFile() string {
	return filepath.Join(st.env.StateDir, "start-settings.json")
}

// Saved returns the saved settings, reading the file on first use.
func (st *StartSettingsStore) Saved() StartSettings {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.startSettingsRead {
		return st.lastStartSettings
	}
	st.startSettingsRead = true
	st.lastStartSettings = statedir.ReadCache[StartSettings](st.env.Log, st.startSettingsFile())
	return st.lastStartSettings
}

func (st *StartSettingsStore) setStartSettings(s StartSettings) error {
	err := statedir.WriteJSON(st.startSettingsFile(), s)
	st.mu.Lock()
	st.lastStartSettings, st.startSettingsRead = s, true
	st.mu.Unlock()
	return err
}

// LearnStartSettings records the settings of a running server if none are recorded, once it is certain that the server
// runs with them. None are recorded if the file is lost or damaged, or if ramd was killed during the server's first
// start (S9 in ARCHITECTURE.md). It also adds the settings of libraries, which only a running server can list.
func (st *StartSettingsStore) LearnStartSettings(a state.Assignment, observed nodeplan.HostState) {
	s := observed.Server
	// A standby that is not streaming may be about to be promoted, so its pending settings are not queried.
	pendingKnown := !s.Recovery || s.Receiver.Streaming()
	nonePending := pendingKnown && len(s.PendingRestart) == 0
	loadedAssignment := a.Serial != 0 && observed.LoadedSerial == a.Serial && observed.Rejected == nil
	if !loadedAssignment || !nonePending {
		return
	}
	known := st.Saved()
	hasOtherLibraries := s.State == pg.ServerRunning && !slices.Equal(known.OfLibraries, s.LibraryStartSettings)
	if hasOtherLibraries && st.env.Record().Format >= ofLibrariesFormat {
		known.OfLibraries = s.LibraryStartSettings
		known.LastStarted = pgconf.StartSettings(a, known.OfLibraries)
		st.save(known)
	}
	if known.LastStarted == nil {
		st.recordStarted(a)
	}
}

// RestoreListenName returns the observed settings of a server with the assigned listen_addresses, if it was started
// with a pgconf.ListenFallback. The leader would otherwise conclude that the node has yet to move to its name.
func (st *StartSettingsStore) RestoreListenName(settings map[string]string) map[string]string {
	listens := settings[pgconf.ListenSetting]
	if assigned := st.Saved().Listen.Restore(listens); assigned != listens {
		settings = maps.Clone(settings)
		settings[pgconf.ListenSetting] = assigned
	}
	return settings
}

// recordStarted records that the server has started with the settings in its files.
func (st *StartSettingsStore) recordStarted(a state.Assignment) {
	s := st.Saved()
	started := pgconf.StartSettings(a, s.OfLibraries)
	if s.Rejected.AppliesTo(a) && s.Rejected.Kept != nil {
		// The files have the last working values in place of rejected ones.
		started = s.Rejected.Kept
	} else {
		s.Rejected = nil
	}
	if s.Rejected == nil && maps.Equal(s.LastStarted, started) {
		return
	}
	s.LastStarted = started
	if err := st.setStartSettings(s); err != nil {
		st.env.Log.Warn().Err(err).
			Msg("could not record the settings with which PostgreSQL has started; if later ones keep it from " +
				"starting, ramd cannot revert to these after its own restart")
	}
}

// chooseSockets returns the socket directories for the next start. PostgreSQL does not start if one of them is unusable,
// and a directory in /run disappears at a reboot. Unusable directories are therefore omitted from the result and from
// the configuration files. Likewise, the files get the node's last address if its name cannot be resolved.
func (c *Controller) chooseSockets(ctx context.Context, inst *instance.Instance, a state.Assignment) ([]string, error) {
	observed := c.latest.Observation()
	observed.Server = pg.Server{State: pg.ServerStopped}
	host := c.ConfigPaths(inst, a, observed)
	before := host
	host.UnusableSocketDirs, host.Listen = nil, pgconf.ListenFallback{}
	if addrs, current := c.env.Resolver.Lookup(ctx, a.Server.Host); !current && len(addrs) > 0 {
		host.Listen = pgconf.ListenFallback{Host: a.Server.Host, Address: pg.JoinAddresses(addrs)}
	}
	host.UnusableSocketDirs = inst.UnusableSocketDirs(pgconf.SocketDirs(a, host))
	if slices.Equal(before.UnusableSocketDirs, host.UnusableSocketDirs) && before.Listen == host.Listen {
		return pgconf.SocketDirs(a, host), nil
	}
	known := c.Settings.Saved()
	known.UnusableSocketDirs, known.Listen = host.UnusableSocketDirs, host.Listen
	if err := c.Settings.setStartSettings(known); err != nil {
		return nil, err
	}
	return pgconf.SocketDirs(a, host), inst.Data.Conf.Write(pgconf.FilesFor(a, host))
}

// startWithDefaultSocket calls start with those of PostgreSQL's default socket directories that the server should and
// can use. The spec does not request them, so they never keep the server from starting.
func (c *Controller) startWithDefaultSocket(
	ctx context.Context, inst *instance.Instance, a state.Assignment, start func(defaultDirs []string) error,
) error {
	if !pgconf.WantsDefaultSocket(a, pgconf.HostValues{Rejected: c.Settings.Saved().Rejected}) {
		return start(nil)
	}
	dirs, err := inst.DefaultSocketDirs(ctx)
	if err != nil {
		c.env.Log.Info().Err(err).Msg("could not determine PostgreSQL's default socket directory")
		return start(nil)
	}
	unavailable := func(dir string) bool {
		if inst.CanCreateSocket(dir) {
			return false
		}
		c.env.Log.Info().Str("directory", dir).
			Msg("PostgreSQL gets no socket in its default directory, which is not writable or has that of another server")
		return true
	}
	dirs = slices.DeleteFunc(dirs, unavailable)
	err = start(dirs)
	if failedStart(err) != nil && slices.ContainsFunc(dirs, unavailable) {
		return start(nil) // another server has started at the same time
	}
	return err
}

// dryRunTimeout limits the dry run before a restart. After a timeout the restart itself tests the settings.
const dryRunTimeout = 10 * time.Second

// StopToRestart stops the server for a restart that an assignment requests, unless PostgreSQL would not start again. In
// that case the server keeps running with its current settings. It also keeps running, and StopToRestart returns an
// error, if its WAL could not be moved to the assigned wal_dir.
func (c *Controller) StopToRestart(ctx context.Context, inst *instance.Instance, a state.Assignment) error {
	if err := inst.Data.WALLink.CheckMove(a.Server.WALDir); err != nil {
		return err
	}
	reason := c.RestartBlocker(ctx, inst, a)
	if reason == "" {
		if a.Role() != state.RolePrimary {
			return c.StopWithoutReaders(ctx, inst)
		}
		return inst.Process.Stop(agent.Committed(ctx), guard.Fast, StopTimeout)
	}
	c.env.Log.Error().Str("reason", reason).
		Msg("did not restart PostgreSQL, because it would not start again; it keeps its current settings")
	if err := c.Settings.rejectSettings(a, reason); err != nil {
		return err
	}
	return c.WriteConfig(ctx, inst, a)
}

// RestartBlocker returns the reason why the server would not start with the assigned settings,
// or an empty string. If that cannot be determined, it logs a warning.
func (c *Controller) RestartBlocker(ctx context.Context, inst *instance.Instance, a state.Assignment) string {
	ctx, cancel := context.WithTimeout(ctx, dryRunTimeout)
	defer cancel()
	reason, err := c.TryStart(ctx, inst, a)
	if err != nil {
		c.env.Log.Warn().Err(err).
			Msg("could not test whether PostgreSQL starts with the new settings; they are untested until its next start")
	}
	return reason
}

// TryStart is like RestartBlocker, but has no timeout, and returns an error if the test has no result.
func (c *Controller) TryStart(ctx context.Context, inst *instance.Instance, a state.Assignment) (reason string, err error) {
	observed, current := c.latest.Observation(), c.latest.Assignment()
	server := observed.Server
	// Ignore declared logical slots: they are dropped before the server gets settings that do not support them.
	server.LogicalSlots = slices.DeleteFunc(slices.Clone(server.LogicalSlots), func(s pg.Slot) bool { return current.Declares(s.Name) })
	if blockers := pgconf.StartBlockers(a.Settings, server, a.Server.Version); len(blockers) > 0 {
		return blockers[0], nil
	}
	if err := c.checkNewSockets(server, a); err != nil {
		return err.Error(), nil
	}
	needsOwnCertificate := a.TLSCAFile == "" // no operator's certificate is assigned
	hasOwnCertificate := current.TLS != state.TLSOff && current.TLSCAFile == ""
	if needsOwnCertificate && !hasOwnCertificate {
		a.TLS = state.TLSOff // the server gets its certificate when the settings are written
	}
	paths := c.ConfigPaths(inst, a, observed)
	// Test the assigned settings even if they were rejected before.
	paths.Rejected = nil
	// The dry run uses the installed binaries, which may lack a parameter that the running server has.
	paths.RestrictsPlugins = paths.RestrictsPlugins && inst.Runner().HasSetting(pg.OutputPluginsSetting)
	err = inst.Process.TryStart(ctx, pgconf.FilesFor(a, paths))
	switch {
	case errors.Is(err, instance.ErrWouldNotStart):
		return err.Error(), nil
	case !errors.Is(err, instance.ErrDryRunFailed):
		return "", err
	}
	// The dry run has failed for an unknown reason. The new settings are the cause only if it succeeds with those of
	// the last start, which a rejection puts into the files.
	paths.Rejected = c.Settings.Saved().reject(a, "")
	switch before := inst.Process.TryStart(ctx, pgconf.FilesFor(a, paths)); {
	case before == nil:
		return err.Error(), nil
	case errors.Is(before, instance.ErrDryRunFailed), errors.Is(before, instance.ErrWouldNotStart):
		// The settings are not the cause, and a repetition would not help. The change may even be the remedy.
		c.env.Log.Warn().Err(err).Msg("a dry run of PostgreSQL fails with the new settings and with the present ones")
		return "", nil
	default:
		return "", before
	}
}

// checkNewSockets returns an error if a running server could not bind a new port, or a new wildcard address.
func (c *Controller) checkNewSockets(server pg.Server, a state.Assignment) error {
	changes := func(name string) bool {
		running, known := server.Settings[name]
		return known && running != a.Settings[name]
	}
	newPort := changes(pgconf.PortSetting)
	newSockets := newPort || changes(pgconf.ListenSetting)
	switch {
	case newSockets && pgconf.ListensOnAll(a.Settings[pgconf.ListenSetting]):
		return instance.CheckAllAddresses(a.Server.Port, server.PID)
	case newPort:
		return instance.CheckPort(c.env.Resolver.Address(a.Server.Host), a.Server.Port)
	}
	return nil
}

// rejectSettings records that PostgreSQL does not start with the assigned settings.
func (st *StartSettingsStore) rejectSettings(a state.Assignment, reason string) error {
	s := st.Saved()
	s.Rejected = s.reject(a, reason)
	return st.setStartSettings(s)
}

// startOrDiscardDrift calls start. If the start fails and the configuration may be the cause, it retries without the
// manual changes that the drift policy keeps. They cannot be checked beforehand, because only PostgreSQL can validate a
// value such as a time zone. If the retry fails too, the manual changes are restored.
func (c *Controller) startOrDiscardDrift(ctx context.Context, inst *instance.Instance, a state.Assignment, start func() error) error {
	found, kept := c.latest.Observation().Files, c.latest.Observation().KeptDrift
	failure := start()
	if startErr := failedStart(failure); len(kept) > 0 && startErr != nil && startErr.Reason == nil {
		failure = start() // the postmaster may have been killed
	}
	startErr := failedStart(failure)
	if len(kept) == 0 || startErr == nil {
		return failure
	}
	hasOtherCause := startErr.Reason != nil && !errors.Is(startErr.Reason, serverlog.ErrConfiguration)
	if hasOtherCause {
		return failure
	}
	writeWithDriftOf := func(files pg.ConfigFiles) error {
		observed := c.latest.Observation()
		observed.Files = files
		c.latest.SetObservation(observed)
		return c.WriteConfig(ctx, inst, a)
	}
	c.env.Log.Error().Err(failure).Str("drift", state.DescribeDrift(kept)).
		Msg("PostgreSQL does not start; starting it without the manual changes that the drift policy keeps")
	if err := writeWithDriftOf(pg.ConfigFiles{}); err != nil {
		return errors.Join(failure, err)
	}
	if err := start(); failedStart(err) == nil {
		return err
	}
	return errors.Join(failure, writeWithDriftOf(found))
}

// retryStart handles the result of a start. If the server exited and the assigned settings differ from those of its
// last successful start, the server is started with the settings of that start. If that fails too, the first error is
// returned.
//
// If the cause of the exit is unknown, the assigned settings are first retried once: the postmaster may have been
// killed, for example by the OOM killer.
func (c *Controller) retryStart(
	ctx context.Context, inst *instance.Instance, a state.Assignment, failure error, start func() error,
) error {
	before := c.Settings.Saved()
	rejected := before.reject(a, "")
	startErr := failedStart(failure)
	// There is nothing to revert if the start has already used the previous settings, or if none of them differs.
	if startErr == nil || before.Rejected.AppliesTo(a) || len(rejected.Names(a.Server.Version)) == 0 {
		return failure
	}
	if startErr.Reason == nil {
		c.env.Log.Warn().Err(failure).Msg("PostgreSQL exited during startup for an unknown reason; retrying once")
		if failure = start(); failedStart(failure) == nil {
			return failure
		}
	}
	c.env.Log.Error().Err(failure).Strs("settings", rejected.Names(a.Server.Version)).
		Msg("PostgreSQL does not start with new settings; starting it with those that last worked")
	startWithLast := func() error {
		if err := c.Settings.rejectSettings(a, failure.Error()); err != nil {
			return err
		}
		if err := c.WriteConfig(ctx, inst, a); err != nil {
			return err
		}
		return start()
	}
	err := startWithLast()
	if err == nil {
		return nil
	}
	c.env.Log.Warn().Err(err).Msg("PostgreSQL does not start with its last settings either")
	if err := errors.Join(c.Settings.setStartSettings(before), c.WriteConfig(ctx, inst, a)); err != nil {
		return errors.Join(failure, err)
	}
	return failure
}

// failedStart returns the StartError in err if the server's settings may have caused it, or nil.
func failedStart(err error) *instance.StartError {
	var startErr *instance.StartError
	if !errors.As(err, &startErr) || errors.Is(err, serverlog.ErrHistory) || errors.Is(err, serverlog.ErrPortInUse) {
		return nil
	}
	return startErr
}
