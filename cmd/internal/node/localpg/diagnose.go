package localpg

import (
	"cmp"
	"context"
	"errors"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/node/control"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/monitor/contention"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/review/lockout"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const (
	// diagnoseInterval is the time between two checks of a server. shortInterval applies instead until the first
	// result, and while commits wait.
	diagnoseInterval = 10 * time.Second
	shortInterval    = time.Second
	// diagnoseGrace is how long the checks may fail before that is reported.
	diagnoseGrace = time.Minute
	// loggedFaultMemory is how long an error in the server's log is reported.
	loggedFaultMemory = time.Hour
)

// diagnostics is the state of the periodic checks of the local server.
type diagnostics struct {
	// pid is the postmaster that latest describes. latest is nil before its first check, and is never modified.
	pid    int
	latest *pg.Diagnostics
	// due is the time of the next check, and succeededAt that of the last successful one or of the server's start.
	due, succeededAt time.Time
	// loggedFault is the latest fault in the server's log, found at loggedAt while the data directory had the given
	// generation. It survives a server restart.
	loggedFault string
	loggedAt    time.Time
	generation  uint64
	// waits, load and conditions are from the latest sample of the sessions. conditions is never modified.
	waits      contention.History
	load       contention.Load
	conditions []state.Condition
	sampledAt  time.Time
}

// diagnoser runs the periodic checks of the server. It is safe for concurrent use.
type diagnoser struct {
	log     zerolog.Logger
	clients clientMemory
	work    workLog
	// expired makes the next check due at once.
	expired atomic.Bool

	mu          sync.Mutex // guards the fields below
	diagnostics diagnostics
	// writeError is pg.Diagnostics.WriteError, from the latest write probe.
	writeError string
}

// diagnose checks a running server if a check is due. It skips a standby that does not stream, which may be about to be
// promoted, and keeps the previous results in that case. A standby whose replay is stuck is checked regardless. The first
// check is due at once, but briefly yields to the actions of the assignment, for which clients may be waiting.
func (dg *diagnoser) diagnose(
	ctx context.Context, inst *instance.Instance, c *spec.Cluster, a state.Assignment, observed nodeplan.HostState,
) {
	server, now := observed.Server, time.Now()
	mayBePromoted := server.Recovery && !server.Receiver.Streaming() && !server.ReplayStuck()
	if c == nil || server.State != pg.ServerRunning || mayBePromoted {
		return
	}
	dg.mu.Lock()
	d := dg.diagnostics
	dg.mu.Unlock()
	if d.pid != server.PID {
		// The server has been restarted, so the earlier results do not apply.
		d.pid = server.PID
		d.latest = nil
		d.due = now
		d.succeededAt = now
		d.forgetSessions()
	}
	if dg.expired.Swap(false) {
		d.due = now
	}
	yields := d.latest == nil && observed.AppliedSerial < a.Serial && now.Sub(d.succeededAt) < shortInterval
	if !yields && !now.Before(d.due) {
		d.readLog(inst, observed.Data.Generation, now)
		node, _ := c.Node(a.Node)
		cpus := cmp.Or(c.ResourcesOf(node).CPUs, runtime.NumCPU())
		sample := contention.Sample{Node: a.Node, Server: server, CPUs: cpus, At: now}
		if err := d.check(ctx, inst, c, now); err != nil {
			dg.log.Debug().Err(err).Msg("could not check the local PostgreSQL; retrying")
		} else if err := d.checkSessions(ctx, inst, sample, &dg.clients, &dg.work); err != nil {
			dg.log.Debug().Err(err).Msg("could not check the sessions; retrying")
		}
	}
	dg.mu.Lock()
	defer dg.mu.Unlock()
	if dg.diagnostics.pid != d.pid {
		dg.writeError = ""
	}
	dg.diagnostics = d
}

// readLog updates the last fault that the server has logged. A fault is forgotten after loggedFaultMemory, and when the
// data directory is replaced.
func (d *diagnostics) readLog(inst *instance.Instance, generation uint64, now time.Time) {
	if fault := inst.Monitor.NewLoggedFault(); fault != "" {
		d.loggedFault = fault
		d.loggedAt = now
	}
	if d.generation != generation || now.Sub(d.loggedAt) > loggedFaultMemory {
		d.loggedFault = ""
		d.generation = generation
	}
}

// check queries the server, stores the result and sets the time of the next check. A failure becomes part of the result
// only after it has lasted for diagnoseGrace.
func (d *diagnostics) check(ctx context.Context, inst *instance.Instance, c *spec.Cluster, now time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, control.ProbeTimeout)
	defer cancel()
	found, err := inst.Monitor.Diagnose(ctx, instance.RoleSettingFilter{
		Important: pgconf.GuardedSettings(), Other: pgconf.ParameterNames(c), Roles: pgconf.OwnRoles(),
	})
	d.due = now.Add(diagnoseInterval)
	switch {
	case err == nil:
		d.succeededAt = now
	case now.Sub(d.succeededAt) < diagnoseGrace:
		if d.latest == nil {
			d.due = now.Add(shortInterval)
		}
		return err
	default:
		// The previous findings remain, except for the commit wait, which is a momentary value.
		if d.latest != nil {
			found = *d.latest
		}
		found.Error = err.Error()
		found.CommitWait = 0
	}
	if found.CommitWait > 0 {
		d.due = now.Add(shortInterval)
	}
	found.LoggedFault = d.loggedFault
	d.latest = &found
	return err
}

// checkSessions completes a sample with the server's sessions, derives their conditions, and adds them to clients and
// to history. It must follow a successful check.
func (d *diagnostics) checkSessions(
	ctx context.Context, inst *instance.Instance, sample contention.Sample, clients *clientMemory, history *workLog,
) (err error) {
	ctx, cancel := context.WithTimeout(ctx, control.ProbeTimeout)
	defer cancel()
	sample.Activity, err = inst.Monitor.SampleActivity(ctx)
	if err != nil {
		return err
	}
	d.waits, d.conditions = d.waits.Next(sample)
	sample.Commits = d.latest.Load.Commits
	var work contention.Work
	d.load, work = d.load.Next(sample)
	d.conditions = append(d.conditions, d.load.Conditions()...)
	history.add(work)
	d.sampledAt = sample.At
	clients.add(lockout.SampleOf(sample.Activity))
	return nil
}

func (d *diagnostics) forgetSessions() {
	d.waits = contention.History{}
	d.load = contention.Load{}
	d.conditions = nil
}

// sessionConditions returns the conditions of a server's sessions, or nil if there is no recent sample.
func (dg *diagnoser) sessionConditions(server pg.Server) []state.Condition {
	dg.mu.Lock()
	defer dg.mu.Unlock()
	if dg.diagnostics.pid != server.PID || time.Since(dg.diagnostics.sampledAt) > diagnoseGrace {
		return nil
	}
	return dg.diagnostics.conditions
}

// report returns Report.Diagnostics for a server, with secrets masked, and Report.Undiagnosed.
func (dg *diagnoser) report(server pg.Server) (_ *pg.Diagnostics, pending bool) {
	dg.mu.Lock()
	defer dg.mu.Unlock()
	if dg.diagnostics.latest == nil || dg.diagnostics.pid != server.PID {
		return nil, server.State == pg.ServerRunning && dg.diagnostics.pid == server.PID
	}
	d := *dg.diagnostics.latest
	if !server.Recovery {
		d.WriteError = dg.writeError
	}
	d.RoleSettings = slices.Clone(d.RoleSettings)
	for i, s := range d.RoleSettings {
		if spec.LooksSecret(s.Name, s.Value) {
			d.RoleSettings[i].Value = spec.Mask
		}
	}
	return &d, false
}

// roleSettings returns the role settings from the latest check, or nil. The result must not be modified.
func (dg *diagnoser) roleSettings() []pg.RoleSetting {
	dg.mu.Lock()
	defer dg.mu.Unlock()
	if dg.diagnostics.latest == nil {
		return nil
	}
	return dg.diagnostics.latest.RoleSettings
}

// overrides returns the role settings from the latest check that are relevant to the spec c.
func (dg *diagnoser) overrides(c *spec.Cluster) []pgconf.Override {
	if c == nil {
		return nil
	}
	return pgconf.Overrides(c, dg.roleSettings())
}

// addOverrideDrift adds the role settings that are drift to the observation of a primary. An override is a value from
// ALTER ROLE or ALTER DATABASE that replaces a parameter of the spec. The drift policy determines whether it is
// reverted, or kept and reported.
func (dg *diagnoser) addOverrideDrift(c *spec.Cluster, a state.Assignment, observed *nodeplan.HostState) {
	if s := observed.Server; a.Role() != state.RolePrimary || s.State != pg.ServerRunning || s.Recovery {
		return
	}
	for _, o := range dg.overrides(c) {
		switch {
		case o.Revert:
			observed.Drift = append(observed.Drift, o.Drift())
		case o.Kept:
			observed.KeptDrift = append(observed.KeptDrift, o.Drift())
		}
	}
}

// resetOverrides resets the role settings that are to be reverted, and makes the next observation check the server.
func (dg *diagnoser) resetOverrides(ctx context.Context, inst *instance.Instance, c *spec.Cluster) error {
	for _, o := range dg.overrides(c) {
		if !o.Revert {
			continue
		}
		dg.mu.Lock()
		dg.diagnostics.due = time.Time{}
		dg.mu.Unlock()
		if err := inst.Monitor.ResetRoleSetting(ctx, o.RoleSetting); err != nil {
			return err
		}
	}
	return nil
}

// recordWriteProbe stores the result of the latest write probe.
func (dg *diagnoser) recordWriteProbe(err error) {
	dg.mu.Lock()
	defer dg.mu.Unlock()
	dg.writeError = writeError(err)
}

// writeError returns PostgreSQL's message if the server rejected the transaction of a write probe. A rejected login, a
// shutdown (both FATAL) and a cancellation (class 57) are ignored, because they do not show that writes fail.
func writeError(err error) string {
	var rejected *pgconn.PgError
	if !errors.As(err, &rejected) || rejected.SeverityUnlocalized != "ERROR" || strings.HasPrefix(rejected.Code, "57") {
		return ""
	}
	return rejected.Message
}
