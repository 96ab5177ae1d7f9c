package localpg

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/node/adopt"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

// Observe implements agent.Host. Besides observing, it does the small regular work that needs no
// action of its own: it moves the slots of a standby forward, and tells the archive in which state the server is.
func (m *Manager) Observe(ctx context.Context, a state.Assignment) (nodeplan.HostState, error) {
	observed, err := m.observe(ctx, a)
	if err != nil {
		observed = observed.Partial(err)
	}
	m.latest.setObservation(observed)
	m.clients.recordSenderAddrs(observed.Server.Senders)
	m.Server.watch(observed.Server)
	return observed, err
}

// observe does the work of Observe. With an error it returns what it has found so far.
func (m *Manager) observe(ctx context.Context, a state.Assignment) (nodeplan.HostState, error) {
	var observed nodeplan.HostState
	inst, err := m.Server.instance(ctx, a.Server)
	if err != nil {
		return observed, err
	}
	probe, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	observed.Server, err = inst.Monitor.Probe(probe, pgconf.WatchedSettings())
	switch {
	case err == nil:
	case observed.Server.State == pg.ServerRunning:
		observed.Refusal = err.Error()
	case observed.Server.State == pg.ServerUnresponsive && !observed.Server.Guarded:
		// A server whose guard and socket were deleted, for example by rm -r, cannot tell more.
		// The agent has to know of it.
	default:
		return nodeplan.HostState{}, err
	}
	if a.Release != nil {
		err := m.observeReleased(ctx, inst, a, &observed)
		return observed, err
	}
	promotedPID, err := m.observeFiles(ctx, inst, a, &observed)
	if err != nil || observed.Refusal != "" {
		return observed, err
	}
	observed.SyncEffectiveLSN = m.sync.syncEffectiveLSN(ctx, inst, observed.Server)
	// The PID alone proves nothing: after a reboot another server may have the same one.
	observed.Promoting = observed.Server.Recovery && observed.Server.PID == promotedPID && observed.StartedSerial <= observed.UsedStartPermit
	observed.PromotedByHand = m.promotions.promotedByHand(ctx, inst, a, observed)
	m.applied.restoreAppliedSerial(observed)
	observed.HasReplacedCopy = inst.Data.HasReplaced() || m.data.hasFormerData(a)
	observed.AppliedSerial, observed.NoSpace = m.applied.serial(), m.Disks.full()
	m.PrimaryWAL.advanceSlots(ctx, inst, a, observed)
	rec := m.repositories.Record()
	m.passwords.update(ctx, inst, rec, a, observed)
	m.certificates.update(inst, rec, a, observed)
	observed.Drift = append(observed.Drift, m.needs.drift(ctx, inst, rec.Secrets, a, observed)...)
	m.diagnoser.diagnose(ctx, inst, rec.Spec, observed)
	m.diagnoser.addOverrideDrift(rec.Spec, a, &observed)
	m.Archive.update(a, observed)
	m.settings.learnStartSettings(a, observed)
	return observed, nil
}

// Ping implements agent.Host.
func (m *Manager) Ping(ctx context.Context) pg.ServerState {
	inst := m.Server.opened()
	if inst == nil {
		return pg.ServerUnknown
	}
	return inst.Monitor.Ping(ctx)
}

// PrimaryOnly returns what the local server, which is the primary, has and its standbys have not. It
// may be called at any time.
func (m *Manager) PrimaryOnly(ctx context.Context) pg.PrimaryOnly {
	inst, err := m.Server.instance(ctx, state.Server{})
	if err != nil {
		return pg.PrimaryOnly{Problem: err.Error()}
	}
	found, err := inst.Monitor.PrimaryOnly(ctx)
	if err != nil {
		return pg.PrimaryOnly{Problem: err.Error()}
	}
	return found
}

// Statistics returns what the local server counts; nothing while it has more urgent things to do. It may be called at any time.
func (m *Manager) Statistics(ctx context.Context) []instance.Statistic {
	inst, server := m.Server.opened(), m.latest.observation().Server
	// A standby without an upstream may be about to be promoted.
	if inst == nil || server.State != pg.ServerRunning || server.Recovery && !server.Receiver.Streaming() {
		return nil
	}
	statistics, err := inst.Monitor.Statistics(ctx)
	if err != nil {
		m.log.Debug().Err(err).Msg("there are no statistics of PostgreSQL")
	}
	return statistics
}

// observeFiles adds what the files on this host tell, and what can be said about the configuration.
// promotedPID is the postmaster that was last started or promoted as a primary.
func (m *Manager) observeFiles(ctx context.Context, inst *instance.Instance, a state.Assignment, observed *nodeplan.HostState) (promotedPID int, err error) {
	observed.LoadedSerial = serialIn(observed.Server, pgconf.SerialSetting)
	observed.StartedSerial = serialIn(observed.Server, pgconf.StartedSetting)
	if observed.UsedStartPermit, promotedPID, err = inst.History.LastStart(); err != nil {
		return 0, err
	}
	if observed.Data, err = inst.Data.Inspect(ctx); err != nil {
		observed.Data = pg.DataDirectory{Generation: inst.Data.OwnGeneration()}
		return 0, err
	}
	if observed.Data.State == pg.DirCluster {
		if observed.Files, err = inst.Data.ReadConfig(); err != nil {
			return 0, err
		}
	}
	observed.WrittenSerial = pgconf.WrittenSerial(observed.Files)
	if observed.Refusal != "" {
		observed.StartedSerial = startedSerialOnDisk(inst)
	}
	// A configuration that the server has loaded was once written: if the files do not show its
	// serial, somebody changed them.
	if a.Serial > 0 && (observed.WrittenSerial == a.Serial || observed.LoadedSerial == a.Serial) {
		paths := m.control.configPaths(inst, a, *observed)
		observed.Drift, observed.KeptDrift = pgconf.FindDrift(a, paths, observed.Files)
		observed.FilesOutdated = pgconf.Outdated(a, paths, observed.Files)
	}
	observed.Rejected = m.settings.startSettings().Rejected.Report(a)
	if a.Adoption != nil {
		return promotedPID, adopt.Observe(inst, a, observed)
	}
	return promotedPID, nil
}

var startedOption = regexp.MustCompile(regexp.QuoteMeta(pgconf.StartedSetting) + `=(\d+)`)

// startedSerialOnDisk returns the assignment for which the running server was started, from the
// file in which the postmaster notes its command line, or zero.
func startedSerialOnDisk(inst *instance.Instance) uint64 {
	text, _, err := inst.SystemUser().ReadFile(filepath.Join(inst.DataDir(), "postmaster.opts"))
	match := startedOption.FindSubmatch(text)
	if err != nil || match == nil {
		return 0
	}
	n, _ := strconv.ParseUint(string(match[1]), 10, 64)
	return n
}

// serialIn returns the assignment number that a setting of the server holds, or zero.
func serialIn(s pg.Server, setting string) uint64 {
	n, err := strconv.ParseUint(s.Settings[setting], 10, 64)
	if err != nil {
		return 0
	}
	return n
}

const syncNamesSetting = "synchronous_standby_names"

// syncNames is what was last observed of synchronous_standby_names.
type syncNames struct {
	observed bool
	value    string
	// effectiveLSN is zero while the value was not seen to be in force.
	effectiveLSN pg.LSN
}

// syncWatcher detects when synchronous_standby_names takes effect. Only Observe calls it.
type syncWatcher struct {
	log       zerolog.Logger
	syncNames syncNames
}

// syncEffectiveLSN returns the end of WAL at the time when a new session first showed the
// current synchronous_standby_names of a primary, or zero. By then every walsender uses that
// value, so commits beyond that position have waited for these standbys.
func (w *syncWatcher) syncEffectiveLSN(ctx context.Context, inst *instance.Instance, server pg.Server) pg.LSN {
	names := server.Settings[syncNamesSetting]
	isPrimary := server.State == pg.ServerRunning && !server.Recovery
	last := w.syncNames
	if isPrimary && last.value == names && last.effectiveLSN != 0 {
		return last.effectiveLSN
	}
	var effective pg.LSN
	if isPrimary {
		firstNames := last.observed && last.value == "" && names != ""
		shown, end, err := inst.Replication.EffectiveSyncNames(ctx, firstNames)
		if err != nil {
			w.log.Debug().Err(err).Msg("could not see whether synchronous_standby_names is in force; trying again")
		}
		if err == nil && shown == names {
			effective = end
		}
	}
	if server.State != pg.ServerRunning {
		names = "" // a server that starts begins to wait for standbys anew
	}
	w.syncNames.observed = true
	if effective != 0 || !isPrimary {
		w.syncNames.value, w.syncNames.effectiveLSN = names, effective
	}
	return effective
}

// AddToReport adds to a report the state of the archive, backups that cannot be restored, the disk space, what is kept on disk, the
// superuser role for people, and what a removed node leaves.
func (m *Manager) AddToReport(r *state.Report) {
	m.Objects.addToReport(r)
	r.SuperuserRole, r.FileSystems, r.UnusableBackups = m.needs.superuserRole(), m.Disks.latest(), m.Backups.unusable()
	r.Diagnostics = m.diagnoser.report(r.Server)
	m.certificates.addToReport(r)
	m.Archive.addToReport(r)
	r.FreeSpace, r.Kept = freeSpace(m.Server.dataDir()), m.kept()
	if r.Retired {
		remains := m.Remains()
		r.Remains = &remains
	}
}

// Probe implements agent.Host. A server that refuses the write has answered.
func (m *Manager) Probe(ctx context.Context) error {
	inst := m.Server.opened()
	if inst == nil {
		return nil
	}
	err := inst.Monitor.WriteProbe(ctx)
	m.diagnoser.recordWriteProbe(err)
	switch {
	case ctx.Err() != nil:
		return err
	case err == nil, errors.As(err, new(*pgconn.PgError)):
		return nil
	}
	return fmt.Errorf("%w: %w", agent.ErrNoConnection, err)
}
