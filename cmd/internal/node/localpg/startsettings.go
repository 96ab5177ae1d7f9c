package localpg

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/google/renameio/v2"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/serverlog"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

// startSettings are kept on disk: a server whose settings keep it from starting must come up
// after a reboot as well.
type startSettings struct {
	// LastStarted are the settings with which the server last started (pgconf.StartSettings).
	// It is nil if that is not known.
	LastStarted map[string]string `json:"last_started,omitempty"`
	// Rejected has the settings with which it did not start, or would not.
	Rejected *pgconf.RejectedSettings `json:"rejected,omitempty"`
	// UnusableSocketDirs are the directories of the spec without a socket, because PostgreSQL could not use them at its last start.
	UnusableSocketDirs []string `json:"unusable_socket_dirs,omitempty"`
}

func (m *Manager) startSettingsFile() string { return filepath.Join(m.stateDir, "start-settings.json") }

// startSettings returns what is known of the settings at the server's starts.
func (m *Manager) startSettings() startSettings {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.startSettingsRead {
		return m.lastStartSettings
	}
	m.startSettingsRead = true
	text, err := os.ReadFile(m.startSettingsFile())
	if err == nil && json.Unmarshal(text, &m.lastStartSettings) != nil {
		m.log.Warn().Str("file", m.startSettingsFile()).Msg("ignored a damaged file; it is written again when PostgreSQL starts next")
		m.lastStartSettings = startSettings{}
	}
	return m.lastStartSettings
}

func (m *Manager) setStartSettings(s startSettings) error {
	text, err := json.Marshal(s)
	if err == nil {
		err = renameio.WriteFile(m.startSettingsFile(), append(text, '\n'), 0o600)
	}
	m.mu.Lock()
	m.lastStartSettings, m.startSettingsRead = s, true
	m.mu.Unlock()
	return err
}

// learnStartSettings records the settings of a server that an earlier version of ramd has
// started, once it is certain that the server runs with them.
func (m *Manager) learnStartSettings(a state.Assignment, observed nodeplan.HostState) {
	s := observed.Server
	// A standby that does not stream may be about to be promoted, and is not asked for them.
	pendingKnown := !s.Recovery || s.Receiver.Streaming()
	if a.Serial == 0 || observed.LoadedSerial != a.Serial || observed.Rejected != nil || !pendingKnown || len(s.PendingRestart) > 0 {
		return
	}
	if known := m.startSettings(); known.LastStarted == nil {
		m.recordStarted(a)
	}
}

// recordStarted records that the server has started with the settings in its files.
func (m *Manager) recordStarted(a state.Assignment) {
	s := m.startSettings()
	started := pgconf.StartSettings(a)
	if s.Rejected.AppliesTo(a) && s.Rejected.Kept != nil {
		started = s.Rejected.Kept
	} else {
		s.Rejected = nil
	}
	if s.Rejected == nil && maps.Equal(s.LastStarted, started) {
		return
	}
	s.LastStarted = started
	if err := m.setStartSettings(s); err != nil {
		m.log.Warn().Err(err).Msg("could not record the settings with which PostgreSQL has started; if later ones keep it from starting, it cannot go back to these after a restart of ramd")
	}
}

// socketDirs returns where a server that is about to start gets a socket for clients. PostgreSQL does not start if it cannot use
// one of these directories, and one in /run is gone after a reboot. So it starts without, and the files say the same.
func (m *Manager) socketDirs(inst *instance.Instance, a state.Assignment) ([]string, error) {
	m.mu.Lock()
	observed := m.lastObserved
	m.mu.Unlock()
	observed.Server = pg.Server{State: pg.ServerStopped}
	host := m.configPaths(inst, a, observed)
	before := host.UnusableSocketDirs
	host.UnusableSocketDirs = nil
	host.UnusableSocketDirs = inst.UnusableSocketDirs(pgconf.SocketDirs(a, host))
	if slices.Equal(before, host.UnusableSocketDirs) {
		return pgconf.SocketDirs(a, host), nil
	}
	if len(host.UnusableSocketDirs) > 0 {
		m.log.Warn().Strs("directories", host.UnusableSocketDirs).Msg("PostgreSQL starts without a socket in directories of unix_socket_directories that it cannot use")
	}
	known := m.startSettings()
	known.UnusableSocketDirs = host.UnusableSocketDirs
	if err := m.setStartSettings(known); err != nil {
		return nil, err
	}
	return pgconf.SocketDirs(a, host), inst.Data.WriteConfig(pgconf.FilesFor(a, host))
}

// trialTimeout is how long a trial of new settings may take. If it takes longer, the server is
// restarted without one.
const trialTimeout = 10 * time.Second

// stopToRestart stops the server for a restart that an assignment requests, unless PostgreSQL
// would not start again. Then the server keeps running with the settings that it has.
func (m *Manager) stopToRestart(ctx context.Context, inst *instance.Instance, a state.Assignment) error {
	reason := m.whyNotRestart(ctx, inst, a)
	if reason == "" {
		if a.Role != state.RolePrimary {
			return m.stopWithoutReaders(ctx, inst)
		}
		m.holdClients(ctx, inst)
		return inst.Process.Stop(agent.Committed(ctx), guard.Fast, stopTimeout)
	}
	m.log.Error().Str("reason", reason).Msg("did not restart PostgreSQL, because it would not start again; it keeps the settings that it has")
	if err := m.rejectSettings(a, reason); err != nil {
		return err
	}
	return m.writeConfig(ctx, inst, a)
}

// TryStart returns the reason why the server, which may be running, would not start with the
// settings of an assignment, or an empty string. It may be called at any time.
func (m *Manager) TryStart(ctx context.Context, a state.Assignment) (whyNot string) {
	m.mu.Lock()
	inst := m.inst
	m.mu.Unlock()
	if inst == nil {
		return ""
	}
	return m.whyNotRestart(ctx, inst, a)
}

// whyNotRestart returns the reason why the server would not start with the assigned settings,
// or an empty string.
func (m *Manager) whyNotRestart(ctx context.Context, inst *instance.Instance, a state.Assignment) string {
	m.mu.Lock()
	observed, current := m.lastObserved, m.assignment
	m.mu.Unlock()
	server := observed.Server
	// A declared slot is dropped before a server gets settings with which it cannot have the slot.
	server.LogicalSlots = slices.DeleteFunc(slices.Clone(server.LogicalSlots), func(s pg.Slot) bool { return current.Declares(s.Name) })
	if obstacles := pgconf.StartObstacles(a.Settings, server, a.Server.Version); len(obstacles) > 0 {
		return obstacles[0]
	}
	if port, known := observed.Server.Settings[pgconf.PortSetting]; known && port != a.Settings[pgconf.PortSetting] {
		if err := instance.CheckPort(a.Server.Host, a.Server.Port); err != nil {
			return err.Error()
		}
	}
	if a.TLSCAFile == "" && (current.TLS == state.TLSOff || current.TLSCAFile != "") {
		a.TLS = state.TLSOff // the server gets its certificate when the settings are written
	}
	paths := m.configPaths(inst, a, observed)
	paths.Rejected = nil
	ctx, cancel := context.WithTimeout(ctx, trialTimeout)
	defer cancel()
	err := inst.Process.TryStart(ctx, pgconf.FilesFor(a, paths))
	if errors.Is(err, instance.ErrTrialFailed) {
		paths.Rejected = pgconf.RejectSettings(a, m.startSettings().LastStarted, "")
		if inst.Process.TryStart(ctx, pgconf.FilesFor(a, paths)) == nil {
			return err.Error()
		}
	}
	if errors.Is(err, instance.ErrWouldNotStart) {
		return err.Error()
	}
	if err != nil {
		m.log.Warn().Err(err).Msg("could not find out whether PostgreSQL starts with new settings; only its next start shows it")
	}
	return ""
}

// rejectSettings records that PostgreSQL does not start with the assigned settings.
func (m *Manager) rejectSettings(a state.Assignment, reason string) error {
	s := m.startSettings()
	s.Rejected = pgconf.RejectSettings(a, s.LastStarted, reason)
	return m.setStartSettings(s)
}

// startOrDiscardDrift calls start. If the configuration may be why that fails, it tries again without the manual changes
// that the drift policy keeps: only PostgreSQL can check a value such as a time zone. They are restored if that fails
// too.
func (m *Manager) startOrDiscardDrift(ctx context.Context, inst *instance.Instance, a state.Assignment, start func() error) error {
	m.mu.Lock()
	found, kept := m.lastObserved.Files, m.lastObserved.KeptDrift
	m.mu.Unlock()
	failure := start()
	if ended := failedStart(failure); len(kept) > 0 && ended != nil && ended.Reason == nil {
		failure = start() // the postmaster may have been killed
	}
	ended := failedStart(failure)
	if len(kept) == 0 || ended == nil || ended.Reason != nil && !errors.Is(ended.Reason, serverlog.ErrConfiguration) {
		return failure
	}
	writeWithDriftOf := func(files pg.ConfigFiles) error {
		m.mu.Lock()
		m.lastObserved.Files = files
		m.mu.Unlock()
		return m.writeConfig(ctx, inst, a)
	}
	m.log.Error().Err(failure).Str("drift", state.DescribeDrift(kept)).
		Msg("PostgreSQL does not start; starting it without the manual changes that the drift policy keeps")
	if err := writeWithDriftOf(pg.ConfigFiles{}); err != nil {
		return errors.Join(failure, err)
	}
	if err := start(); failedStart(err) == nil {
		return err
	}
	return errors.Join(failure, writeWithDriftOf(found))
}

// startAgain handles the result of a start. If the server has ended, and the assigned settings
// differ from those with which it last started, it is started with these. It returns the first
// error if that does not help either.
//
// If PostgreSQL gave no reason that is known, the assigned settings are tried once more before:
// the postmaster may have been killed, for example by the kernel when memory was short.
func (m *Manager) startAgain(ctx context.Context, inst *instance.Instance, a state.Assignment, failure error, start func() error) error {
	before := m.startSettings()
	rejected := pgconf.RejectSettings(a, before.LastStarted, "")
	ended := failedStart(failure)
	if ended == nil || before.Rejected.AppliesTo(a) || len(rejected.Names(a.Server.Version)) == 0 {
		return failure
	}
	if ended.Reason == nil {
		m.log.Warn().Err(failure).Msg("PostgreSQL ended during its start for an unknown reason; starting it once more")
		if failure = start(); failedStart(failure) == nil {
			return failure
		}
	}
	m.log.Error().Err(failure).Strs("settings", rejected.Names(a.Server.Version)).Msg("PostgreSQL does not start with new settings; starting it with those that last worked")
	err := m.rejectSettings(a, failure.Error())
	if err == nil {
		err = m.writeConfig(ctx, inst, a)
	}
	if err == nil {
		err = start()
	}
	if err == nil {
		return nil
	}
	m.log.Warn().Err(err).Msg("PostgreSQL does not start with its last settings either")
	if err := errors.Join(m.setStartSettings(before), m.writeConfig(ctx, inst, a)); err != nil {
		return errors.Join(failure, err)
	}
	return failure
}

// failedStart returns the failure of a start if the server's settings may be its reason, or nil.
func failedStart(err error) *instance.StartError {
	var ended *instance.StartError
	if !errors.As(err, &ended) || errors.Is(err, serverlog.ErrHistory) || errors.Is(err, serverlog.ErrPortInUse) {
		return nil
	}
	return ended
}
