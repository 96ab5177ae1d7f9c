package localpg

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/cmd/internal/node/adopt"
	"github.com/ramhq/ram/cmd/internal/node/control"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/upgrade"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// Observe implements agent.Host. It returns the state of the server and its files, and publishes that state to the
// other goroutines. With an error, the result still has the facts that do not depend on the data directory. Observe
// also makes a few routine changes to the host; see maintain.
func (m *Manager) Observe(ctx context.Context, a state.Assignment) (nodeplan.HostState, error) {
	observed, err := m.observe(ctx, a)
	if err != nil {
		observed = observed.Partial(err)
	}
	// The disks may come from a snapshot, so the leader checks a node with this ID before it trusts the node's WAL. The ID
	// is set until this ramd has seen its server work.
	observed.ColdStartID = m.coldStart.Observe(a, observed.Server)
	// The leader permits the restart of a stopped primary only when it knows where the WAL ends. That position is read in
	// the background.
	if observed.NeedsWALEnd(a) {
		of := walSubject{data: observed.Data, proof: m.data.Prover.Proof(), isColdStart: observed.ColdStartID != ""}
		observed.WALEnd, observed.UnwatchedRun = m.walEnd.end(m.env.Lifetime, m.Server.Opened(), of)
	} else {
		m.walEnd.reset()
	}
	// The WAL of a stopped server can be judged only with its assignment and its data directory.
	canJudge := observed.Server.State != pg.ServerStopped || (err == nil && a.Serial != 0)
	if canJudge {
		m.Archive.Withhold(nodeplan.WithholdsWAL(a, observed, m.env.Record().Pause != nil))
	}
	// The server has just become available, so the other nodes should repeat their failed checks of it.
	if observed.Server.State == pg.ServerRunning && m.latest.Observation().Server.State != pg.ServerRunning {
		go m.serverAvailable(m.env.Lifetime)
	}
	m.observeLeftovers(a)
	m.latest.SetObservation(observed)
	m.Server.Watch(observed.Server)
	m.warnAboutServer()
	return observed, err
}

// ExpireChecks makes the next Observe repeat the periodic checks of the server. It may be called at any time.
func (m *Manager) ExpireChecks() {
	m.diagnoser.expire()
	m.needs.Expire()
}

// warnAboutServer raises or clears the warnings about problems that only a restart of the server resolves: a missing
// socket, a guard (the postmaster's parent process) of another version, and an unusable watchdog.
func (m *Manager) warnAboutServer() {
	var sockets, watchdog, version error
	if dirs := m.control.Settings.Saved().UnusableSocketDirs; len(dirs) > 0 {
		sockets = fmt.Errorf("it cannot write to %s", strings.Join(dirs, ", "))
	}
	m.env.Warnings.Update(m.env.Log, sockets, "PostgreSQL has no socket in some of unix_socket_directories",
		"create them for PostgreSQL's user or remove them from the spec, and restart the node")
	if inst := m.Server.Opened(); inst != nil {
		watchdog, version = inst.Process.WatchdogError(), inst.Process.GuardVersionError()
	}
	m.env.Warnings.Update(m.env.Log, version, "ramd and the guard of PostgreSQL have different versions",
		"restart the node, which replaces the guard")
	m.env.Warnings.Update(m.env.Log, watchdog,
		"the kernel watchdog cannot be used, so a frozen machine will not be reset",
		"load its driver or free the device, and restart the node")
}

// observe implements Observe. On error it returns a partial observation.
func (m *Manager) observe(ctx context.Context, a state.Assignment) (nodeplan.HostState, error) {
	var observed nodeplan.HostState
	m.Server.SetUpgradeTask(a.Upgrade())
	inst, err := m.Server.InstanceFor(ctx, a.Server)
	if err != nil {
		return observed, err
	}
	observed.Upgrade, err = upgrade.New(inst.Data).State()
	if err != nil {
		return observed, err
	}
	if observed.Upgrade.Progress == pg.UpgradeIncomplete {
		// The directory cannot be read. Only a server started by pg_upgrade can be running on it, and reverting the
		// upgrade stops that server.
		observed.Server.State, observed.Data.State = pg.ServerStopped, pg.DirAbsent
		observed.UsedStartPermit, _, err = inst.History.LastStart()
		return observed, err
	}
	probe, cancel := context.WithTimeout(ctx, control.ProbeTimeout)
	defer cancel()
	observed.Server, err = inst.Monitor.Probe(probe, pgconf.WatchedSettings())
	// Only a guard of version 0.2 suspends a primary whose lease has expired. That server then seems to hang.
	observed.Suspended = observed.Server.State == pg.ServerUnresponsive && inst.Process.Suspended(probe)
	m.listens.update(ctx, observed.Server, a.Server.Host)
	observed.Server.Settings = m.control.Settings.RestoreListenName(observed.Server.Settings)
	switch {
	case err == nil:
	case observed.Server.State == pg.ServerRunning:
		// The server rejects ramd's login or queries. Its files are still observed, because a rewrite may repair that.
		observed.Refusal = err.Error()
	case observed.Server.State == pg.ServerUnresponsive && !observed.Server.Guarded:
		// The server's guard and socket were deleted, for example by rm -r. No more can be observed, but the agent must
		// see that the server exists.
	default:
		return nodeplan.HostState{}, err
	}
	if a.Release() != nil {
		// The server is being handed over to the host or to Patroni, so most periodic work does not apply.
		err := m.observeReleased(ctx, inst, a, &observed)
		return observed, err
	}
	observed.SlowRetry = m.stream.update(ctx, inst.Monitor, a, observed.Server, m.upstreamState())
	promotedPID, err := m.observeFiles(ctx, inst, a, &observed)
	if err != nil {
		return observed, err
	}
	if err := m.data.Prover.Observe(ctx, inst, a, &observed); err != nil {
		return observed, err
	}
	// The remaining facts need queries, which the server rejects.
	if observed.Refusal != "" {
		return observed, nil
	}
	observed.Promoting = isPromoting(observed, promotedPID)
	observed.ManuallyPromoted = m.promotions.Detect(ctx, inst, a, observed)
	m.control.Applied.RestoreAppliedSerial(observed)
	m.sync.resume(m.control.Applied.Serial())
	observed.SyncEffectiveLSN = m.sync.syncEffectiveLSN(ctx, inst.Replication.EffectiveSyncNames, observed.Server)
	observed.StuckRestart = m.control.UpdateStuckRestart(a, observed.Server)
	observed.HasReplacedDataDir = inst.Data.HasReplaced() || m.data.HasPreviousData(inst, a)
	observed.AppliedSerial, observed.NoSpace = m.control.Applied.Serial(), m.disks.Full()
	rec := m.env.Record()
	m.maintain(ctx, inst, rec, a, observed) // before the checks, which would take a pending password for drift
	observed.Drift = append(observed.Drift, m.needs.Drift(ctx, inst, rec.Secrets, a, observed)...)
	// The sessions are sampled only together with a new diagnosis, which supplies the count of commits.
	if found := m.diagnoser.diagnose(ctx, inst, rec.Spec, a, observed); found != nil {
		m.sessions.sample(ctx, inst, observed.Server, found.Load)
	}
	m.diagnoser.addOverrideDrift(rec.Spec, a, &observed)
	m.Archive.Update(a, observed)
	m.Upgrades.Update(inst, rec, a, observed)
	m.control.Settings.LearnStartSettings(a, observed)
	return observed, nil
}

// isPromoting reports whether the server was asked to promote, and is still in recovery. promotedPID is the postmaster
// that was last started or promoted as a primary.
func isPromoting(observed nodeplan.HostState, promotedPID int) bool {
	if !observed.Server.Recovery || observed.Server.PID != promotedPID {
		return false
	}
	// After a reboot, another server may have the same PID. Such a server was started for a later assignment than the
	// one that permitted the last promotion. Both values are serial numbers of assignments.
	return observed.StartedSerial <= observed.UsedStartPermit
}

// maintain advances the slots, changes the passwords and renews the certificate, if any of that is due. These changes
// are not actions of the agent, because they are not a part of any assignment: they must continue while the cluster is
// paused or has no leader. They are not background work either, because they must not overlap with an action.
func (m *Manager) maintain(
	ctx context.Context, inst *instance.Instance, rec *state.Record, a state.Assignment, observed nodeplan.HostState,
) {
	m.PrimaryWAL.advanceSlots(ctx, inst, a, observed)
	m.passwords.Update(ctx, inst, rec, a, observed)
	m.certificates.Update(inst, rec, a, observed)
}

// Ping implements agent.Host.
func (m *Manager) Ping(ctx context.Context) pg.ServerState {
	inst := m.Server.Opened()
	if inst == nil {
		return pg.ServerUnknown
	}
	return inst.Monitor.Ping(ctx)
}

// PrimaryOnly returns the state that the local primary has and its standbys lack. A failure is reported in the Problem
// field. PrimaryOnly may be called at any time.
func (m *Manager) PrimaryOnly(ctx context.Context) pg.PrimaryOnly {
	inst, err := m.Server.Instance(ctx)
	if err != nil {
		return pg.PrimaryOnly{Problem: err.Error()}
	}
	found, err := inst.Monitor.PrimaryOnly(ctx)
	if err != nil {
		return pg.PrimaryOnly{Problem: err.Error()}
	}
	return found
}

// Statistics returns the local server's statistics, or nil unless it is a running primary or a streaming standby. It
// may be called at any time.
func (m *Manager) Statistics(ctx context.Context) []instance.Statistic {
	inst, server := m.Server.Opened(), m.latest.Observation().Server
	if inst == nil || server.State != pg.ServerRunning {
		return nil
	}
	// A standby without an upstream may be about to be promoted.
	if server.Recovery && !server.Receiver.Streaming() {
		return nil
	}
	statistics, err := inst.Monitor.Statistics(ctx)
	if err != nil {
		m.env.Log.Debug().Err(err).Msg("could not read the statistics of PostgreSQL")
	}
	return statistics
}

// observeFiles adds the state of the data directory and the configuration to observed. promotedPID is the postmaster
// that was last started or promoted as a primary.
func (m *Manager) observeFiles(
	ctx context.Context, inst *instance.Instance, a state.Assignment, observed *nodeplan.HostState,
) (promotedPID int, err error) {
	// ramd writes the serial number of an assignment into the configuration. The server's settings thus show which
	// assignment it has loaded, and for which one it was started.
	observed.LoadedSerial = control.SerialIn(observed.Server, pgconf.SerialSetting)
	observed.StartedSerial = control.SerialIn(observed.Server, pgconf.StartedSetting)
	observed.UsedStartPermit, promotedPID, err = inst.History.LastStart()
	if err != nil {
		return 0, err
	}
	observed.Data, err = inst.Data.Inspect(ctx)
	if err != nil {
		observed.Data = pg.DataDirectory{Generation: inst.Data.OwnGeneration()}
		return 0, err
	}
	if observed.Data.State == pg.DirCluster {
		observed.Files, err = inst.Data.Conf.Read()
		if err != nil {
			return 0, err
		}
	}
	observed.SummarizerObstructed = m.summarizer.Obstructed(inst, a, observed.Data)
	observed.WrittenSerial = pgconf.WrittenSerial(observed.Files)
	if observed.Refusal != "" {
		// The server's settings cannot be queried.
		observed.StartedSerial = startedSerialOnDisk(inst)
	}
	// If the server has loaded the assignment's configuration, ramd has written it. Files that then lack the
	// assignment's serial were changed externally.
	wasWritten := observed.WrittenSerial == a.Serial || observed.LoadedSerial == a.Serial
	if a.Serial > 0 && wasWritten {
		paths := m.control.ConfigPaths(inst, a, *observed)
		observed.Drift, observed.KeptDrift = pgconf.FindDrift(a, paths, observed.Files)
		observed.FilesOutdated = pgconf.Outdated(a, paths, observed.Files)
	}
	saved := m.control.Settings.Saved()
	observed.Rejected, observed.RejectedReload = saved.Rejected.Report(a), saved.RejectedReload.Report(a)
	m.walMover.observe(inst, a, observed)
	// ram is adopting a server that it has not created, so the observation includes the state of that adoption.
	if a.Adoption() != nil {
		return promotedPID, adopt.Observe(inst, a, observed)
	}
	return promotedPID, nil
}

// observeReleased completes the observation of a server that is being released, that is, handed over from ram to
// systemd, Patroni or a plain command. Once the release is done, ramd only inspects the data directory.
func (m *Manager) observeReleased(
	ctx context.Context, inst *instance.Instance, a state.Assignment, observed *nodeplan.HostState,
) (err error) {
	r, known, err := m.releaser.ReadState(inst)
	if err != nil {
		return err
	}
	if r.Done {
		observed.ReleasedTo = r.RunsAs()
		observed.Data, err = inst.Data.Inspect(ctx)
	} else {
		_, err = m.observeFiles(ctx, inst, a, observed)
		m.Archive.Update(a, *observed) // the server archives until it is restarted without ram
		// The server may stay under the guard for days if its release has failed.
		if observed.Server.Guarded {
			m.PrimaryWAL.advanceSlots(ctx, inst, a, *observed)
			m.certificates.Update(inst, m.env.Record(), a, *observed)
		}
	}
	observed.ReleasePrepared = known && r.Failed == ""
	// A later run is an operator's retry, to which the earlier failure does not apply.
	if r.Run >= a.Release().Run {
		observed.ReleaseFailed = r.Failed
	}
	return err
}

var startedOption = regexp.MustCompile(regexp.QuoteMeta(pgconf.StartedSetting) + `=(\d+)`)

// startedSerialOnDisk returns the serial of the assignment for which the running server was started, according to
// postmaster.opts, or zero.
func startedSerialOnDisk(inst *instance.Instance) uint64 {
	text, _, err := inst.SystemUser().ReadFile(filepath.Join(inst.DataDir(), "postmaster.opts"))
	match := startedOption.FindSubmatch(text)
	if err != nil || match == nil {
		return 0
	}
	n, _ := strconv.ParseUint(string(match[1]), 10, 64)
	return n
}

// AddToReport adds the facts that Observe and the agent's actions have collected. r must already describe the server, the
// current action and the jobs. The Workers add their own results.
func (m *Manager) AddToReport(r *state.Report) {
	r.SuperuserRole = m.needs.SuperuserRole()
	m.diagnoser.addToReport(r)
	m.sessions.check.AddToReport(r)
	r.LoginFailure = m.logins.report(r.Server)
	m.listens.check.AddToReport(r)
	m.stream.check.AddToReport(r)
	m.Upgrades.AddToReport(r)
	m.reportIsolation(r)
	// A restore or a job that makes no progress reports its stall.
	if r.Activity != nil {
		r.Activity.Stall = m.data.RestoreStalls.Stall()
	}
	for i := range r.Jobs {
		r.Jobs[i].Stall = m.Jobs.Stall(r.Jobs[i].ID)
	}
	// The node is leaving the cluster. The leader shows the operator which directories remain on its host.
	if r.Retired {
		r.Leftovers = m.leftovers.Load()
	}
}

// reportIsolation adds the condition of a cluster that was created from a backup. Such a cluster suspends its
// archive_command, endpoint and notifications until an operator ends that isolation.
func (m *Manager) reportIsolation(r *state.Report) {
	rec := m.env.Record()
	if !rec.UnconfirmedCopy || rec.Primary != m.env.Node {
		return
	}
	// A spec without any of those has nothing to suspend, and needs no warning.
	if state.ActsOnOutside(rec.Spec) {
		r.Conditions = append(r.Conditions, state.Condition{
			Code: state.IsolatedCopy, Severity: state.Warning, Message: state.IsolationReason, Remedy: state.IsolationRemedy,
		})
	}
}

// Probe implements agent.Host by attempting a write. A rejection of the login or the write matches agent.ErrRejected. A
// failure of the connection matches agent.ErrNoConnection, unless ctx is done.
func (m *Manager) Probe(ctx context.Context) error {
	inst := m.Server.Opened()
	if inst == nil {
		return nil
	}
	pid := m.latest.Observation().Server.PID
	err := inst.Monitor.WriteProbe(ctx)
	if errors.Is(err, instance.ErrSuspended) {
		// A suspended server must not be reported as hung. After a hang, the agent stops renewing the lease.
		return fmt.Errorf("%w: %w", agent.ErrNoConnection, err)
	}
	if errors.Is(ctx.Err(), context.Canceled) {
		return err // a concurrent call may have recorded a result, which this one must not replace
	}
	m.diagnoser.recordWriteProbe(pid, err)
	m.logins.record(pid, err, time.Now())
	switch {
	case err == nil, ctx.Err() != nil:
		return err
	case errors.As(err, new(*pgconn.PgError)):
		return fmt.Errorf("%w: %w", agent.ErrRejected, err)
	}
	return fmt.Errorf("%w: %w", agent.ErrNoConnection, err)
}

// FlushDisks is instance.Monitor.FlushDisks. It returns an error if no server has been opened.
func (m *Manager) FlushDisks(ctx context.Context) error {
	inst := m.Server.Opened()
	if inst == nil {
		return errors.New("this node has no server yet")
	}
	return inst.Monitor.FlushDisks(ctx)
}
