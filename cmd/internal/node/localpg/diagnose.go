package localpg

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/node/control"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/nodeplan"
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
)

// diagnoser determines state.Report.Diagnostics. Its checks are a part of the observation, because the agent reverts the
// role settings that they find. It is safe for concurrent use.
type diagnoser struct {
	// The subject of server is the PID of the postmaster.
	server *local.Check[int, diagnosis]
	faults faultCheck
	// writeProbe is the result of the latest write probe, or nil.
	writeProbe atomic.Pointer[writeProbeResult]
}

// diagnosis is the result of a check of the server.
type diagnosis struct {
	// found is nil while the first check yields to the agent's actions, which it has done since yieldsSince.
	found       *pg.Diagnostics
	yieldsSince time.Time
}

// writeProbeResult is pg.Diagnostics.WriteError for one postmaster.
type writeProbeResult struct {
	pid     int
	message string
}

func newDiagnoser(log zerolog.Logger) *diagnoser {
	return &diagnoser{
		server: local.NewCheck(local.CheckConfig[int, diagnosis]{
			Name: "PostgreSQL", Log: log, IntervalAfter: diagnoseIntervalAfter,
			Timeout: control.ProbeTimeout, Grace: diagnoseGrace,
		}),
		faults: newFaultCheck(log),
	}
}

// diagnoseIntervalAfter returns the pause before the next check of the server. It is short until there is a first
// result, and while commits wait for standbys.
func diagnoseIntervalAfter(latest local.Result[int, diagnosis]) time.Duration {
	found := latest.Value.found
	switch {
	case latest.Err != nil:
		return diagnoseInterval // the failure has been reported
	case found == nil && latest.Failures > 0:
		return shortInterval // the first result is still missing
	case found == nil:
		return 0 // the check has yielded
	case found.CommitWait > 0 && latest.Failures == 0:
		return shortInterval
	}
	return diagnoseInterval
}

// expire makes the next call of diagnose check the server.
func (dg *diagnoser) expire() {
	dg.server.Expire()
	dg.faults.Expire()
}

// diagnose checks a running server if a check is due. It returns the findings if they are new, and otherwise nil.
func (dg *diagnoser) diagnose(
	ctx context.Context, inst *instance.Instance, c *spec.Cluster, a state.Assignment, observed nodeplan.HostState,
) *pg.Diagnostics {
	if c == nil || !mayDiagnose(observed.Server) {
		return nil // the previous results remain
	}
	before := dg.server.Latest()
	if before.Subject != observed.Server.PID {
		dg.faults.Expire() // the log may show why the server has restarted
	}
	dg.faults.update(ctx, inst, observed.Data.Generation)

	actionsPending := observed.AppliedSerial < a.Serial
	latest := dg.server.Update(ctx, observed.Server.PID, func(ctx context.Context, _ int, previous diagnosis) (diagnosis, error) {
		if previous.found == nil && actionsPending {
			// Clients may be waiting for the actions of the assignment, so the first check yields briefly.
			since := cmp.Or(previous.yieldsSince, time.Now())
			if time.Since(since) < shortInterval {
				return diagnosis{yieldsSince: since}, nil
			}
		}
		found, err := inst.Monitor.Diagnose(ctx, instance.RoleSettingFilter{
			Important: pgconf.GuardedSettings(), Other: pgconf.ParameterNames(c), Roles: pgconf.OwnRoles(),
		})
		return diagnosis{found: &found}, err
	})
	// Each successful check allocates its findings, so the same pointer means that there is no new result.
	if latest.Value.found == before.Value.found {
		return nil
	}
	return latest.Value.found
}

// mayDiagnose reports whether a server can be queried without delaying a failover.
func mayDiagnose(server pg.Server) bool {
	if server.State != pg.ServerRunning {
		return false
	}
	if server.Recovery && !server.Receiver.Streaming() {
		// The standby may be about to be promoted, unless its replay is stuck.
		return server.ReplayStuck()
	}
	return true
}

// addToReport sets state.Report.Diagnostics, with secrets masked, and state.Report.Undiagnosed.
func (dg *diagnoser) addToReport(r *state.Report) {
	latest := dg.server.Latest()
	if latest.Subject != r.Server.PID {
		return // the server has been restarted since
	}
	// The first check has yet to succeed, and has not failed for long enough to be reported.
	if latest.Value.found == nil && latest.Err == nil {
		r.Undiagnosed = r.Server.State == pg.ServerRunning
		return
	}
	d := *cmp.Or(latest.Value.found, &pg.Diagnostics{})
	if latest.Err != nil {
		// The previous findings remain, except for the commit wait, which is a momentary value.
		d.Error = latest.Err.Error()
		d.CommitWait = 0
	}
	d.LoggedFault = dg.faults.Latest().Value.message
	if !r.Server.Recovery {
		d.WriteError = dg.writeErrorOf(r.Server.PID)
	}
	// The stored findings must not be modified, so the secrets are masked in a copy.
	d.RoleSettings = slices.Clone(d.RoleSettings)
	for i, s := range d.RoleSettings {
		if spec.LooksSecret(s.Name, s.Value) {
			d.RoleSettings[i].Value = spec.Mask
		}
	}
	r.Diagnostics = &d
}

// recordWriteProbe stores the result of the latest write probe of a postmaster.
func (dg *diagnoser) recordWriteProbe(pid int, err error) {
	dg.writeProbe.Store(&writeProbeResult{pid, writeError(err)})
}

// writeErrorOf returns pg.Diagnostics.WriteError for a postmaster.
func (dg *diagnoser) writeErrorOf(pid int) string {
	if probe := dg.writeProbe.Load(); probe != nil && probe.pid == pid {
		return probe.message
	}
	return ""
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
