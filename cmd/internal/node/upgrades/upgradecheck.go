package upgrades

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/control"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/upgrade"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// upgradeBackground runs the background tasks of a major upgrade, one at a time and concurrently with the agent's
// actions.
type upgradeBackground struct {
	mu sync.Mutex // guards the fields below
	// cancel cancels the latest task, and done is closed when it and all earlier ones have ended. Both are nil before
	// the first task.
	cancel context.CancelFunc
	done   chan struct{}
	// check is the latest check requested by an operator, and required is the latest one requested by the leader.
	check, required *upgradeCheck
	// finishing and finished are the latest upgrade attempts for which upgrade.Finish has started and completed,
	// respectively.
	finishing, finished uint64
	// failed describes the statements that failed in the attempt finished. It is empty if there are none.
	failed string
	// primarySince is when the upgraded primary was first observed running.
	primarySince time.Time
	// cleaned is set if no check has started since the files of earlier checks were removed.
	cleaned bool
}

// upgradeCheck is a check that has begun.
type upgradeCheck struct {
	state.UpgradeCheck
	ended time.Time // zero while it runs
}

func (c *upgradeCheck) isRunning() bool { return c != nil && c.ended.IsZero() }

// startLocked cancels the current task, and runs task once the canceled task has ended. The caller must hold
// background.mu.
func (u *Upgrader) startLocked(task func(context.Context)) {
	b := &u.background
	if b.cancel != nil {
		b.cancel()
	}
	ctx, cancel := context.WithCancel(u.env.Lifetime)
	previous, done := b.done, make(chan struct{})
	b.cancel, b.done = cancel, done
	go func() {
		defer close(done)
		defer cancel()
		if previous != nil {
			<-previous
		}
		task(ctx)
	}()
}

// stop cancels the current task and waits for it. It returns an error only if ctx is done first.
func (b *upgradeBackground) stop(ctx context.Context) error {
	b.mu.Lock()
	cancel, done := b.cancel, b.done
	b.mu.Unlock()
	if cancel == nil {
		return nil
	}
	cancel()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// standbyWait limits how long upgrade.Finish is postponed until a standby has connected. Commits wait for a standby, so
// its startup has priority.
const standbyWait = 5 * time.Second

// Update starts the background task that the cluster state requires, if any.
func (u *Upgrader) Update(inst *instance.Instance, rec *state.Record, a state.Assignment, observed nodeplan.HostState) {
	b := &u.background
	b.mu.Lock()
	defer b.mu.Unlock()
	isPrimary := observed.Server.State == pg.ServerRunning && !observed.Server.Recovery
	if !isPrimary || b.primarySince.IsZero() {
		b.primarySince = time.Now()
	}
	// The repairs need the updated extensions, and would compete with ANALYZE for locks.
	awaitsFinish := rec.Upgraded() && b.finished != rec.Upgrade.Attempt
	servesCluster := isPrimary && rec.Primary == u.env.Node && observed.Data.SystemID == rec.SystemID
	u.updateRepairs(inst, rec, servesCluster && !awaitsFinish && rec.Admits(state.ToScheduleJob))
	switch up := rec.Upgrade; {
	case up == nil || up.Halted != "":
		// There is no upgrade, or it was rolled back. The files of earlier checks are removed once.
		b.required = nil
		tasksEnded := !b.check.isRunning() && b.finishing == b.finished
		if !b.cleaned && a.Upgrade() == nil && tasksEnded {
			b.cleaned = true
			u.startLocked(func(ctx context.Context) { u.cleanUp(ctx, inst) })
		}
	case rec.Upgraded():
		// The cluster runs the new version. Its primary updates extensions and statistics once for each attempt.
		isUpgradedPrimary := isPrimary && observed.Data.SystemID == up.To.ID
		if !isUpgradedPrimary || b.finishing == up.Attempt {
			return
		}
		hasStandby := len(observed.Server.Senders) > 0
		if hasStandby || time.Since(b.primarySince) > standbyWait || len(rec.Spec.Nodes) == 1 {
			b.finishing = up.Attempt
			u.startLocked(func(ctx context.Context) { u.finish(ctx, inst, rec.Spec, up.Attempt) })
		}
	case up.Check != "":
		// The leader requires a check before the conversion. The node also prepares for the upgrade.
		begun := b.required != nil && b.required.ID == up.Check
		if !begun && readyForCheck(rec.Primary == u.env.Node, observed) {
			b.required = u.startCheckLocked(up.Check, rec.Spec, true)
		}
	}
}

// readyForCheck reports whether a node can begin the check that the leader has requested. The primary's check includes
// a rehearsal, so it waits for the server to run, for example after a restart of the host.
func readyForCheck(primary bool, observed nodeplan.HostState) bool {
	if observed.Upgrade.Progress != "" {
		return false // an upgrade of this data directory has begun
	}
	if !primary {
		return true
	}
	return observed.Server.State == pg.ServerRunning && !observed.Server.Recovery
}

func (u *Upgrader) cleanUp(ctx context.Context, inst *instance.Instance) {
	if err := upgrade.New(inst.Data).DiscardPrepared(ctx); err != nil && ctx.Err() == nil {
		u.env.Log.Warn().Err(err).Msg("could not remove the files that a check for a major upgrade has left")
	}
}

// finish updates extensions and statistics on the upgraded primary. If it is interrupted, the next update repeats it.
func (u *Upgrader) finish(ctx context.Context, inst *instance.Instance, c *spec.Cluster, attempt uint64) {
	failed, err := upgrade.Finish(ctx, inst.Sessions.ConnectTo, upgrade.Target{Databases: c.Databases}.Pins)
	for _, failure := range failed {
		u.env.Log.Warn().Err(failure).Msg("a statement failed after the major upgrade; run it manually")
	}
	if err != nil {
		u.env.Log.Info().Err(err).
			Msg("the update of extensions and planner statistics was interrupted; it will be repeated")
	} else {
		u.env.Log.Info().Msg("updated the extensions and the planner statistics after the major upgrade")
	}
	b := &u.background
	b.mu.Lock()
	if err == nil {
		b.finished, b.failed = attempt, describeFailed(failed)
	}
	b.finishing = b.finished
	b.mu.Unlock()
	u.reportNow()
}

// describeFailed returns the first errors of upgrade.Finish with the remedy, or an empty string if there are none.
func describeFailed(failed []error) string {
	const maxListed = 5 // the text is stored in the cluster state
	if len(failed) == 0 {
		return ""
	}
	var parts []string
	for _, err := range failed[:min(len(failed), maxListed)] {
		parts = append(parts, err.Error())
	}
	if more := len(failed) - maxListed; more > 0 {
		parts = append(parts, fmt.Sprintf("%d more are in the log of the primary's ramd", more))
	}
	return fmt.Sprintf("%s failed after the upgrade: %s; remove the causes, and run the statements manually",
		state.Count(len(failed), "statement"), strings.Join(parts, "; "))
}

// Check starts a check of whether this node can be upgraded to the version in c, and returns the state of the
// check without waiting. If the check with this ID has already started, it only returns the state. On the primary, the
// check includes a rehearsal.
//
// A new check replaces the one from an earlier call. During an upgrade, no check is started and the result reports a
// problem.
func (u *Upgrader) Check(id string, c *spec.Cluster) state.UpgradeCheck {
	rec := u.env.Record()
	b := &u.background
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.check != nil && b.check.ID == id:
	case b.required.isRunning() || rec.Upgraded() || u.latest.Observation().Upgrade.Progress != "":
		return state.UpgradeCheck{
			ID: id, Version: c.Postgres.Version, Problems: []string{"an upgrade is in progress: wait until it has ended"},
		}
	default:
		b.check = u.startCheckLocked(id, c, false)
	}
	return b.check.UpgradeCheck
}

// startCheckLocked starts a check. If prepare is set and the check succeeds, the node then prepares for the upgrade, to
// shorten the write pause. The caller must hold background.mu.
func (u *Upgrader) startCheckLocked(id string, c *spec.Cluster, prepare bool) *upgradeCheck {
	b := &u.background
	check := &upgradeCheck{UpgradeCheck: state.UpgradeCheck{ID: id, Version: c.Postgres.Version, Running: "checking the host"}}
	set := func(change func()) {
		b.mu.Lock()
		change()
		b.mu.Unlock()
		u.reportNow()
	}
	b.cleaned = false
	u.startLocked(func(ctx context.Context) {
		found, err := u.runCheck(ctx, c, prepare, func(activity string) { set(func() { check.Running = activity }) })
		if ctx.Err() != nil {
			err = errors.New("the check was interrupted: try again")
		}
		if err != nil {
			found.Problems = append(found.Problems, err.Error())
		}
		found.ID, found.Version = id, c.Postgres.Version
		set(func() { check.UpgradeCheck, check.ended = found, time.Now() })
	})
	return check
}

// runCheck checks the host and, on the primary, rehearses the upgrade on a copy of the schema. prepare is as in
// startCheckLocked. found is valid even together with an error.
func (u *Upgrader) runCheck(
	ctx context.Context, c *spec.Cluster, prepare bool, progress func(string),
) (found state.UpgradeCheck, err error) {
	inst, to, err := u.target(ctx, c)
	if err != nil {
		return found, err
	}
	host, connect := upgrade.New(inst.Data), connectorFor(ctx, inst)
	findings := host.Check(ctx, to, connect)
	found.Problems, found.Warnings = findings.Problems, findings.Warnings
	if len(found.Problems) > 0 {
		return found, nil
	}
	if u.latest.Assignment().Role() == state.RolePrimary {
		if connect == nil {
			return found, errors.New("a rehearsal needs a running primary: try again when it runs")
		}
		rehearsal, err := host.Rehearse(ctx, to, connect, progress)
		if err != nil {
			return found, fmt.Errorf("the rehearsal on a copy of the schema failed: %w; correct that and try again", err)
		}
		// The updates are not abridged, because the plan must show every change.
		found.Warnings = slices.Concat(found.Warnings, rehearsal.Updates, u.abridge(rehearsal.Warnings))
		if len(rehearsal.Problems) > 0 {
			found.Problems = u.abridge(rehearsal.Problems)
			return found, nil
		}
		found.Pause = rehearsal.Pause
		addSuspects(&found, rehearsal.Suspects, u.env.Record().Format)
		for _, s := range rehearsal.Suspects {
			u.env.Log.Info().Stringer("finding", s).Str("remedy", s.Remedy()).Msg("an object may need a repair after the upgrade")
		}
		if prepare {
			progress("creating the new data directory")
			if err := host.Prepare(ctx, to, connect); err != nil {
				return found, err
			}
		}
	}
	if prepare && connect != nil {
		_ = inst.Replication.PrepareShutdown(ctx, control.StopTimeout) // only an optimization
	}
	return found, nil
}

// target returns the local server, and the version and settings that a spec has for it.
func (u *Upgrader) target(ctx context.Context, c *spec.Cluster) (*instance.Instance, upgrade.Target, error) {
	n, known := c.Node(u.env.Node)
	if !known {
		return nil, upgrade.Target{}, errors.New("this node is not in the spec: remove it before the upgrade")
	}
	inst, err := u.server.Instance(ctx)
	if err != nil {
		return nil, upgrade.Target{}, err
	}
	if running := inst.Binaries().Major; c.Postgres.Version <= running {
		return nil, upgrade.Target{}, fmt.Errorf("this node runs PostgreSQL %d: choose a later version", running)
	}
	system := state.System{Version: c.Postgres.Version, BinDir: c.Postgres.BinDir}
	rec := u.env.Record()
	libraries := spec.ExtensionLibraries(rec.Spec, c, rec.Libraries, rec.PendingObjects)
	hba := pgconf.HBAFor(c, u.latest.Assignment().TLS, state.PoolerAdmissionFor(c))
	to := upgrade.Target{Settings: pgconf.SettingsFor(c, n, libraries...), HBA: hba}
	if rec.PlainDefaults {
		pgconf.SetPlainDefaults(to.Settings, c.Postgres)
	}
	to.Databases = c.Databases
	for _, slot := range rec.Slots.Protected() {
		to.Slots = append(to.Slots, slot.Name)
	}
	to.Binaries, err = u.findPrograms(u.server.Address(), system, inst.SystemUser())
	return inst, to, err
}

// connectorFor returns a connector for the server, or nil if the server does not accept connections.
func connectorFor(ctx context.Context, inst *instance.Instance) upgrade.Connector {
	if state := inst.Monitor.Ping(ctx); state == pg.ServerStopped || state == pg.ServerStarting {
		return nil
	}
	return inst.Sessions.ConnectTo
}

// preflightTimeout limits the check that a plan request waits for. The upgrade itself repeats the check without a
// timeout.
const preflightTimeout = 4 * time.Second

// Preflight checks for a plan whether this node can be upgraded to the version of a spec. It does not rehearse.
func (u *Upgrader) Preflight(ctx context.Context, c *spec.Cluster) upgrade.Findings {
	ctx, cancel := context.WithTimeout(ctx, preflightTimeout)
	defer cancel()
	inst, to, err := u.target(ctx, c)
	if err != nil {
		return upgrade.Findings{Problems: []string{err.Error()}}
	}
	return upgrade.New(inst.Data).Check(ctx, to, connectorFor(ctx, inst))
}

// checkLifetime is how long the result of a check that an operator requested stays in reports.
const checkLifetime = 5 * time.Minute

// AddToReport adds the state of the latest check, and of the statements that follow an upgrade.
func (u *Upgrader) AddToReport(r *state.Report) {
	b := &u.background
	b.mu.Lock()
	defer b.mu.Unlock()
	r.UpgradeAnalyzed, r.UpgradeUnfinished = b.finished, b.failed
	r.Repairs = u.repairer.reports()
	check := b.required
	if check == nil && b.check != nil {
		if b.check.isRunning() || time.Since(b.check.ended) < checkLifetime {
			check = b.check
		}
	}
	if check != nil {
		r.UpgradeCheck = new(check.UpgradeCheck)
	}
}
