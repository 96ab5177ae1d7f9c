package declared

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/password"
	"github.com/ramhq/ram/cmd/internal/catalog"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/base/secretfile"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/reconcile/config/objects"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const (
	// objectPoll is how often a comparison in progress evaluates its inputs, which are all in memory.
	objectPoll = 250 * time.Millisecond
	// objectRetry is the delay after a failure.
	objectRetry = 5 * time.Second

	// Limits on the number of statements and of manual changes in a report.
	reportedStatements, reportedChanges = 20, 20
)

// Objects reconciles the roles, databases and logical slots of the local server with the spec, while it is the primary.
// It shares no session with the agent, and so never delays a failover. It is safe for concurrent use.
type Objects struct {
	env    local.Environment
	server *local.Server
	latest *local.Latest
	policy *local.Policy

	comparisons  session.VerifierCache
	decrypted    sync.Map   // passwords by their ciphertext
	findingDrift sync.Mutex // held by FindDrift
	// restorePoint is the latest restore point that was written. Only Run uses it.
	restorePoint restorePoint
	// catalogs is used only by Run. An operator's request always reads every database.
	catalogs catalog.Cache

	mu sync.Mutex // guards the fields below
	// leaderRevision is the revision in the leader's latest response.
	leaderRevision uint64
	report         *state.ObjectReport
	kept           []state.Drift
	reverted       []state.RevertedDrift
	// unrecorded is the restore point that was written but is not yet in the cluster state, or nil.
	unrecorded *state.RestorePoint
}

// New returns the reconciler of the declared objects, which changes nothing until Run is called.
func New(env local.Environment, server *local.Server, latest *local.Latest, policy *local.Policy) *Objects {
	return &Objects{env: env, server: server, latest: latest, policy: policy}
}

// AddToReport adds the result of the latest comparison, and any restore point that the leader has yet to record.
func (o *Objects) AddToReport(r *state.Report) {
	o.mu.Lock()
	defer o.mu.Unlock()
	r.Objects, r.KeptDrift = o.report, slices.Concat(r.KeptDrift, o.kept)
	if o.unrecorded != nil {
		report := *cmp.Or(o.report, &state.ObjectReport{})
		report.RestorePoint, r.Objects = o.unrecorded, &report
	}
}

// SetLeaderRevision stores the leader's spec revision. The local cluster state can be older, for example while ramd
// replays its log, and SQL is never executed for an outdated spec.
func (o *Objects) SetLeaderRevision(revision uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.leaderRevision != revision {
		o.leaderRevision = revision
		o.latest.Notify()
	}
}

// objectTask holds the inputs of a comparison between the spec and the server's objects. A change to any of them
// triggers a new comparison immediately. The zero value means that there is no work.
type objectTask struct {
	revision uint64
	paused   bool
	pid      int // of the postmaster
	// A change to run or missingSlots does not cancel a comparison in progress.
	run          uint64
	missingSlots int
}

func (t objectTask) continues(other objectTask) bool {
	return t.revision == other.revision && t.paused == other.paused && t.pid == other.pid
}

// request identifies the latest revision and the latest apply that a server process has received as the primary.
type request struct {
	pid             int
	revision, apply uint64
}

func latestRequest(rec *state.Record, pid int) request {
	return request{pid: pid, revision: rec.Revision, apply: rec.LastApply}
}

// primaryPID returns the PID of the postmaster if the local server runs as the cluster's primary, and zero otherwise.
func (o *Objects) primaryPID(rec *state.Record) int {
	server := o.latest.Observation().Server
	isAssigned := rec.Primary == o.env.Node && o.latest.Assignment().Role() == state.RolePrimary
	if !isAssigned || server.State != pg.ServerRunning || server.Recovery {
		return 0
	}
	return server.PID
}

// task returns the current task and the cluster state that it is for.
func (o *Objects) task() (objectTask, *state.Record) {
	rec := o.env.Record()
	a := o.latest.Assignment()
	observed := o.latest.Observation()
	opened := o.server.Opened() != nil
	server := observed.Server
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case rec.Spec == nil, !rec.Spec.HasObjects() && !rec.Spec.HasLogicalSlots():
		return objectTask{}, rec // nothing is declared
	case rec.Revision != o.leaderRevision, !o.env.CatchUp.Done():
		return objectTask{}, rec // the local spec or the versions of its password files may be outdated
	case rec.SystemID == 0, !rec.Admits(state.ToPlan):
		// The cluster has no data yet, or a failover or an operation forbids changes.
		return objectTask{}, rec
	case rec.Primary != o.env.Node, a.Role() != state.RolePrimary:
		return objectTask{}, rec
	case !opened, server.State != pg.ServerRunning, server.Recovery:
		return objectTask{}, rec
	}
	task := objectTask{revision: rec.Revision, paused: rec.Pause != nil, pid: server.PID, run: rec.LastRun}
	// converge creates slots only after the agent has applied the assignment.
	if observed.AppliedSerial >= a.Serial {
		task.missingSlots = len(a.SlotsToCreate(server, rec.Slots))
	}
	return task, rec
}

// Run periodically reconciles the server's objects with the spec until ctx is done. It always returns nil.
func (o *Objects) Run(ctx context.Context) error {
	defer o.catalogs.Reset()
	var last objectTask
	var due, filesDue time.Time
	var files string
	var filesVersion uint64 // of the cluster state from which files was computed
	var handled request
	for o.env.AwaitChange(ctx, o.latest) {
		task, rec := o.task()
		if pid := o.primaryPID(rec); pid != 0 && pid != handled.pid {
			// Earlier requests were made while the clients were connected to another server.
			handled = latestRequest(rec, pid)
		}
		if task == (objectTask{}) {
			// There is no work, so the cached catalogs and the reported result no longer apply.
			last = task
			o.catalogs.Reset()
			o.setReport(nil, objects.Plan{})
			continue
		}
		// A changed password file, or another current version of it, makes a comparison due at once.
		if time.Now().After(filesDue) || rec.Version != filesVersion {
			if now := passwordFileStamps(rec); now != files {
				files, due = now, time.Time{}
			}
			filesDue = time.Now().Add(objectRetry)
			filesVersion = rec.Version
		}
		if task != last || time.Now().After(due) {
			latest := latestRequest(rec, task.pid)
			// Only the first comparison after a new revision or an apply counts as requested by an operator.
			requested := latest.pid == handled.pid && latest != handled
			handled = latest
			delay := o.converge(ctx, task, rec, requested)
			last, due = task, time.Now().Add(delay)
		}
	}
	return nil
}

// setReport stores the result of a comparison.
func (o *Objects) setReport(r *state.ObjectReport, plan objects.Plan) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if r != nil {
		r.Reverted = o.reverted
	}
	o.report = r
	o.kept = plan.Kept
}

// passwordFileStamps returns a string that changes whenever a password file or its current version changes.
func passwordFileStamps(rec *state.Record) string {
	var stamps strings.Builder
	for _, r := range rec.Spec.Roles {
		if info, err := os.Stat(r.PasswordFile); err == nil {
			fmt.Fprintln(&stamps, r.Name, info.ModTime(), info.Size(), info.Mode(), rec.PasswordFiles[r.PasswordFile].Current)
		}
	}
	return stamps.String()
}

// converge performs one task, and returns the delay until it should be repeated. It is canceled when the spec, the
// pause or the server changes. While the cluster is paused, it only compares. requested is set for the first comparison
// after this primary has received a new revision or an apply; objects.Plan.Hold uses it to decide whether databases may
// be renamed or dropped.
func (o *Objects) converge(ctx context.Context, task objectTask, rec *state.Record, requested bool) time.Duration {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		defer cancel()
		for clock.Sleep(ctx, objectPoll) {
			if now, _ := o.task(); !now.continues(task) {
				return
			}
		}
	}()
	c := *rec.RunningSpec(rec.Spec)
	a := o.latest.Assignment()
	applied := o.latest.Observation().AppliedSerial
	// A slot that is not assigned yet could be dropped again as undeclared.
	c.Slots = slices.DeleteFunc(slices.Clone(c.Slots), func(s spec.Slot) bool {
		_, existed := rec.Slots.Named(s.Name)
		return existed || applied < a.Serial || !slices.Contains(a.LogicalSlots, s)
	})
	// A new session for each comparison would fill the server's log.
	o.catalogs.KeepSession = pgconf.LogsConnections(a)
	inst := o.server.Opened()
	server := o.catalogOf(inst)
	server.Cache = &o.catalogs
	server.Waiting = rec.WaitingObjects
	server.Requested = requested
	// With a WAL archive, the cluster can be restored to a restore point that precedes the drops.
	if c.Archive != nil {
		server.BeforeDrop = func(ctx context.Context) error {
			point, err := o.writeRestorePoint(ctx, task, rec, inst.Replication.RestorePoint)
			if err != nil {
				return err
			}
			return o.awaitRecorded(ctx, point)
		}
	}
	var plan objects.Plan
	var done []objects.Statement
	var err error
	if task.paused {
		plan, err = server.Plan(ctx, &c, rec.PendingWithResets())
		plan = plan.Hold(rec.WaitingObjects, false)
	} else {
		plan, done, err = server.Converge(ctx, &c, rec.PendingWithResets())
	}
	o.recordStatements(done)
	failed := err != nil || len(plan.Problems) > 0
	if ctx.Err() != nil {
		return 0
	}
	if failed && o.wasInterrupted(ctx, task, err) {
		return 0 // the failure is not one of the objects, so it is not reported
	}
	waiting := plan.Waiting()
	if err != nil {
		waiting = rec.WaitingObjects // a failed comparison must not release a held statement
		plan = objects.Plan{
			Problems: []string{"compare roles and databases with the spec: " + err.Error()}, Unfinished: rec.PendingObjects,
		}
	}
	report := plan.ShortReport(reportedStatements)
	report.Revision = task.revision
	report.Run = task.run
	report.Drift = objects.ManualChanges(plan.Statements)
	report.Drift = report.Drift[:min(len(report.Drift), reportedChanges)]
	report.Waiting = waiting
	o.setReport(&report, plan)
	if len(plan.Problems)+len(plan.Conflicts)+len(plan.Held)+len(done) > 0 {
		return min(objectRetry, c.Drift.CheckInterval())
	}
	return c.Drift.CheckInterval()
}

// wasInterrupted reports whether a shutdown or a change of the task explains a failed comparison. Its report would
// otherwise fail the apply that has restarted the server.
func (o *Objects) wasInterrupted(ctx context.Context, task objectTask, err error) bool {
	const cannotConnectNow = "57P03"
	if session.HasCode(err, cannotConnectNow) {
		return true
	}
	clock.Sleep(ctx, objectPoll) // sessions end before the agent observes a shutdown
	now, _ := o.task()
	return !now.continues(task)
}

// FindDrift compares the local server with a spec now, and changes nothing. It returns an error if the server's
// catalogs cannot be read. Concurrent calls run one at a time, because any viewer can make them.
func (o *Objects) FindDrift(ctx context.Context, q state.DriftQuery) (state.ObjectDrift, error) {
	inst := o.server.Opened()
	if inst == nil {
		return state.ObjectDrift{}, errors.New("PostgreSQL is not running")
	}
	o.findingDrift.Lock()
	defer o.findingDrift.Unlock()
	plan, err := o.catalogOf(inst).Plan(ctx, q.Spec, q.Pending)
	err = cmp.Or(err, ctx.Err()) // the databases that were not read in time are merely among the plan's problems
	pending := objects.ManualChanges(plan.Statements)
	return state.ObjectDrift{Pending: pending, Kept: plan.Kept, NotCompared: plan.NotCompared}, err
}

// recordStatements logs committed statements, and remembers the drift that they have reverted.
func (o *Objects) recordStatements(done []objects.Statement) {
	for _, s := range done {
		o.env.Log.Info().Str("object", s.Path).Str("database", s.Database).Str("sql", fmt.Sprintf("%.1000s", s.SQL)).
			Msg("executed SQL for the spec")
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, d := range objects.ManualChanges(done) {
		list := slices.DeleteFunc(slices.Clone(o.reverted), func(e state.RevertedDrift) bool { return e.Drift.Path == d.Path })
		list = append(list, state.RevertedDrift{Node: o.env.Node, At: time.Now().UTC(), Drift: d})
		o.reverted = list[max(len(list)-reportedChanges, 0):]
	}
}

func (o *Objects) catalogOf(inst *instance.Instance) catalog.Server {
	return catalog.Server{Connect: inst.Sessions.ConnectTo, Password: o.RolePassword, Verifies: o.comparisons.Verifies}
}

// restorePoint is the restore point that a server process has written before the drops of a revision.
type restorePoint struct {
	state.RestorePoint
	revision uint64
	pid      int
}

// writeRestorePoint calls write once for a revision and server process. Each restore point switches to a new WAL
// segment, so a drop that keeps failing must not write one for every retry.
func (o *Objects) writeRestorePoint(ctx context.Context, task objectTask, rec *state.Record,
	write func(context.Context, string) (pg.Timeline, pg.LSN, error),
) (point state.RestorePoint, err error) {
	if last := o.restorePoint; last.revision == task.revision && last.pid == task.pid {
		return last.RestorePoint, nil
	}
	point = state.RestorePoint{Name: rec.NextDropRestorePoint(), SystemID: rec.SystemID}
	point.Timeline, point.LSN, err = write(ctx, point.Name)
	if err != nil {
		return point, err
	}
	o.restorePoint = restorePoint{point, task.revision, task.pid}
	return point, nil
}

// awaitRecorded includes a restore point in reports until the point appears in the cluster state. A restore looks up
// the point in the cluster state, so it must be recorded before anything is dropped.
func (o *Objects) awaitRecorded(ctx context.Context, point state.RestorePoint) error {
	report := func(p *state.RestorePoint) {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.unrecorded = p
	}
	report(&point)
	defer report(nil)
	for !o.env.Record().HasRestorePoint(point) {
		if !clock.Sleep(ctx, objectPoll) {
			return ctx.Err()
		}
	}
	return nil
}

// RolePassword returns the declared password of a role. It returns an error for one of ram's own secrets, and one that
// wraps catalog.ErrOutdatedPassword for a version of a file that is not current.
func (o *Objects) RolePassword(r spec.Role) (string, error) {
	if r.PasswordFile != "" {
		return o.readPassword(r.PasswordFile)
	}
	plain, err := o.decrypt(r.Password)
	if err != nil {
		return "", err
	}
	if o.policy.Host.IsOwnSecret(plain) {
		return "", errors.New("the password is one of ram's own secrets, which a spec cannot use: encrypt another one")
	}
	return plain, nil
}

func (o *Objects) decrypt(ciphertext string) (string, error) {
	if known, ok := o.decrypted.Load(ciphertext); ok {
		return known.(string), nil
	}
	plain, err := password.Decrypt(o.env.Record().Secrets.PasswordKeys(), ciphertext)
	if err != nil {
		return "", err
	}
	o.decrypted.Store(ciphertext, plain)
	return plain, nil
}

func (o *Objects) readPassword(file string) (string, error) {
	if err := o.policy.Host.CheckKeyFile(file); err != nil {
		return "", err
	}
	text, err := secretfile.Read(file)
	if err != nil {
		return "", fmt.Errorf("password_file %s: %w", file, err)
	}
	if err := o.policy.Host.CheckContent(file, text); err != nil {
		return "", fmt.Errorf("password_file %w", err)
	}
	plain, err := password.Parse(text)
	if err != nil {
		return "", fmt.Errorf("password_file %s: %w", file, err)
	}
	if rec := o.env.Record(); !rec.PasswordFiles.Permits(file, rec.Secrets.FileVersion(file, text)) {
		return "", fmt.Errorf("password_file %s: %w", file, catalog.ErrOutdatedPassword)
	}
	return plain, nil
}

// Plan compares the local server with a spec. It returns nil if the server is not a primary that may be running, and an
// error if the comparison fails or takes longer than state.ComparisonTimeout.
func (o *Objects) Plan(ctx context.Context, c *spec.Cluster) (*objects.Plan, error) {
	rec := o.env.Record()
	inst, server := o.server.Opened(), o.latest.Observation().Server
	isPrimary := rec.Primary == o.env.Node && rec.SystemID != 0 && !server.Recovery
	if inst == nil || !isPrimary || rec.Releasing() {
		return nil, nil
	}
	if server.State != pg.ServerRunning && server.State != pg.ServerUnresponsive {
		return nil, nil
	}
	if server.State == pg.ServerUnresponsive { // the plan may be for the remedy, and must not wait for the timeout
		return nil, errors.New("PostgreSQL is not responding")
	}
	ctx, cancel := context.WithTimeoutCause(ctx, state.ComparisonTimeout,
		fmt.Errorf("the comparison did not finish within %s", spec.Duration(state.ComparisonTimeout)))
	defer cancel()
	plan, err := o.catalogOf(inst).Check(ctx, rec.RunningSpec(c), spec.PendingObjects(rec.Spec, c, rec.PendingObjects))
	// The databases that were not read in time are merely among the plan's problems.
	if err = cmp.Or(context.Cause(ctx), err); err != nil {
		return nil, err
	}
	return &plan, nil
}
