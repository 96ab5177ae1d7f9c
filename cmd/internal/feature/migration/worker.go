package migration

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/node/disks"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/backoff"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/logical"
	"github.com/ramhq/ram/reconcile/feature/migration"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const (
	// maintainInterval is the time between two rounds of supervision.
	maintainInterval = 2 * time.Second
	// A failed attempt is repeated with exponential backoff. The first delay is short, because applications may be waiting.
	firstRetry, maxRetry = 100 * time.Millisecond, 5 * time.Second
	// copyAttempts limits the consecutive attempts at a copy that fail without adding to it.
	copyAttempts = 3
	// maxJobs is the default limit on the sessions that copy rows or build indexes.
	maxJobs = 4
	// assistDelay is how long the other nodes leave it to the primary to open the origin.
	assistDelay = time.Second
	// removalTimeout is how long a removal tries to reach the origin, which may have been deleted.
	removalTimeout = 20 * time.Second
	// maxProblem limits the text of an error in a report, in bytes.
	maxProblem = 4000
)

// worker does the work of one task.
type worker struct {
	*Migrator
	task task
	// migration is as it was when the task began. Only its Origin can change without a new serial; see current.
	migration state.Migration
	log       zerolog.Logger
}

// run does the work of the migration's stage. A task without a pid is on a node that runs no primary, and only opens
// the origin.
func (w *worker) run(ctx context.Context) {
	if w.task.pid == 0 {
		// The primary may be lost, and the applications must not wait for its successor. The fencing token makes this safe.
		if clock.Sleep(ctx, assistDelay) {
			w.retry(ctx, w.open)
		}
		return
	}
	// Create the task's report.
	w.update(func(*state.MigrationReport) {})
	switch w.migration.Stage {
	case state.MigrationCopy:
		w.copy(ctx)
	case state.MigrationFollow:
		w.follow(ctx)
	case state.MigrationCompare:
		w.compare(ctx)
	case state.MigrationGate:
		w.finish(ctx, w.gate(ctx))
	case state.MigrationOpen:
		w.retry(ctx, w.open)
		w.finish(ctx, nil)
	case state.MigrationDetach:
		w.retry(ctx, func(ctx context.Context) error { return errors.Join(w.detach(ctx)) })
		w.finish(ctx, nil)
	case state.MigrationRemove:
		w.remove(ctx)
	}
}

// update changes the task's report. A result is final, because the leader may already have acted on it.
func (w *worker) update(change func(*state.MigrationReport)) {
	if w.task.pid == 0 {
		return
	}
	w.mu.Lock()
	report := w.reports[w.task.id]
	before := report
	report.ID = w.task.id
	report.Serial = w.task.serial
	report.Term = w.task.term
	if report.Result == "" {
		change(&report)
	}
	w.reports[w.task.id] = report
	isSameWork := report.Serial == before.Serial && report.Activity == before.Activity
	if !isSameWork || report.Done != before.Done || report.Total != before.Total {
		w.progressed[w.task.id] = time.Now()
	}
	w.mu.Unlock()
	if report.Result != before.Result || report.Problem != before.Problem {
		w.cfg.ReportNow()
	}
	if report.Problem != before.Problem && report.Problem != "" {
		w.log.Warn().Str("reason", report.Problem).Msg("the work of a migration has failed; retrying")
	}
}

// text returns an error, which may be nil, as one line for a report.
func text(err error) string {
	if err == nil {
		return ""
	}
	line := strings.Join(strings.Fields(strings.ReplaceAll(err.Error(), "\n", "; ")), " ")
	return strings.ToValidUTF8(line[:min(len(line), maxProblem)], "")
}

func (w *worker) setProblem(ctx context.Context, err error) {
	if ctx.Err() == nil {
		w.update(func(r *state.MigrationReport) { r.Problem = text(err) })
	}
}

// finish reports the result of the stage, unless the task was canceled.
func (w *worker) finish(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	result := state.MigrationDone
	switch {
	case errors.Is(err, logical.ErrBroken):
		result = state.MigrationBroken
	case err != nil:
		result = state.MigrationFailed
	}
	w.report(result, err)
}

func (w *worker) report(result state.MigrationResult, reason error) {
	w.update(func(r *state.MigrationReport) {
		r.Result = result
		r.Reason = text(reason)
		r.Problem = ""
	})
	w.log.Info().Str("result", string(result)).Str("reason", text(reason)).Msg("a stage of a migration has ended")
}

// retry calls attempt until it succeeds or ctx is done.
func (w *worker) retry(ctx context.Context, attempt func(context.Context) error) {
	for failures := 0; ; failures++ {
		err := attempt(ctx)
		w.setProblem(ctx, err)
		if err == nil || !clock.Sleep(ctx, backoff.Delay(firstRetry, maxRetry, failures)) {
			return
		}
	}
}

// current describes the migration with the latest origin block and secrets. If those cannot be read, it returns an
// error together with a description that is valid for the cluster's side.
func (w *worker) current() (*logical.Migration, error) {
	rec := w.env.Record()
	m := w.migration
	m.Origin = w.latestOrigin()
	described, err := w.describe(rec, rec.Spec, m)
	described.Term = w.task.term
	described.Progress = func(activity string, done, total pg.Bytes) {
		w.update(func(r *state.MigrationReport) {
			r.Activity = activity
			r.Done = done
			r.Total = total
			if m.Stage == state.MigrationCopy { // a new attempt is under way
				r.Problem = ""
			}
		})
	}
	described.OnCopyRetains = func(retained pg.Bytes) pg.Bytes {
		w.update(func(r *state.MigrationReport) { r.RetainedWAL = retained })
		return w.latestOrigin().WALLimit()
	}
	return described, err
}

// latestOrigin returns the origin block of the migration, which can change during a stage.
func (w *worker) latestOrigin() spec.Origin {
	if latest, found := w.env.Record().MigrationOf(w.migration.Database); found && latest.ID == w.migration.ID {
		return latest.Origin
	}
	return w.migration.Origin
}

// awaitedForCopy returns what the cluster must do before it can copy, or an empty string.
func (w *worker) awaitedForCopy() string {
	rec := w.env.Record()
	isRole := func(path string) bool { return strings.HasPrefix(path, spec.RolePath("")) }
	switch {
	case slices.ContainsFunc(rec.PendingObjects, isRole):
		return "waiting for the declared roles"
	case rec.Spec.ReversesMigrations() && w.cfg.Latest.Observation().Server.Settings["wal_level"] != "logical":
		return "waiting for the restart that sets wal_level" // it would interrupt the copy
	}
	return ""
}

// copy copies the origin into a new database, and reports the result. Each attempt resumes the previous one. It gives up
// after copyAttempts that make no progress, or after a failure that a retry cannot fix.
func (w *worker) copy(ctx context.Context) {
	showActivity := func(activity string) { w.update(func(r *state.MigrationReport) { r.Activity = activity }) }
	clock.Poll(ctx, observeInterval, func() bool {
		awaited := w.awaitedForCopy()
		showActivity(awaited)
		return awaited == ""
	})
	failures := 0
	isCopied := false
	w.retry(ctx, func(ctx context.Context) error {
		showActivity(migration.AwaitsOtherCopy)
		select {
		case w.copying <- struct{}{}:
			defer func() { <-w.copying }()
		case <-ctx.Done():
			return nil
		}
		showActivity("checking the origin")
		err := w.copyOnce(ctx)
		isCopied = err == nil
		if isCopied || ctx.Err() != nil {
			w.finish(ctx, nil)
			return nil
		}
		if errors.Is(err, logical.ErrNotBegun) {
			// Nothing has changed on either side, so there is nothing to clean up, and the attempt does not count.
			return err
		}
		failures++
		if errors.Is(err, logical.ErrInterrupted) {
			failures = 0
		}
		isHopeless := errors.Is(err, logical.ErrBroken) || errors.Is(err, disks.ErrNearlyFull)
		if isHopeless || failures == copyAttempts {
			// The stage detach repeats this if it fails.
			_, _ = w.detach(ctx)
			w.report(state.MigrationBroken, fmt.Errorf("the copy failed: %w", err))
			return nil
		}
		// The next attempt may have to wait, and nothing watches the origin's publication until then.
		m, _ := w.current()
		_ = m.ReleaseOrigin(ctx)
		return err
	})
	// The next stage normally begins at once. During a pause it does not, and the slot must still be limited.
	if isCopied && clock.Sleep(ctx, maintainInterval) {
		w.follow(ctx)
	}
}

func (w *worker) copyOnce(ctx context.Context) error {
	m, err := w.current()
	if err != nil {
		return fmt.Errorf("%w: %w", logical.ErrNotBegun, err)
	}
	c := w.env.Record().Spec
	db, isDeclared := c.MigratedDatabase(w.migration.Database)
	if !isDeclared {
		return fmt.Errorf("%w: the origin block was removed", logical.ErrNotBegun)
	}
	jobs := w.env.Workers()
	if jobs == 0 {
		jobs = min(runtime.NumCPU(), maxJobs)
	}
	dirs := func() []string { return []string{m.Cluster.DataDir, w.cfg.Server.WALDir()} }
	return disks.WhileSpare(ctx, dirs, func(ctx context.Context) error { return m.Copy(ctx, targetOf(c, db), jobs) })
}

// sameLogins reports whether two descriptions of a migration need the same sessions and subscriptions.
func sameLogins(a, b *logical.Migration) bool {
	sameReverse := a.Cluster.Reader == b.Cluster.Reader && reflect.DeepEqual(a.Cluster.Publisher, b.Cluster.Publisher)
	sameLimits := a.WALLimit == b.WALLimit && slices.Equal(a.LeaveBehind, b.LeaveBehind)
	return sameReverse && sameLimits && reflect.DeepEqual(a.Origin, b.Origin)
}

// follow supervises replication until it breaks or ctx is done.
func (w *worker) follow(ctx context.Context) {
	var linked *logical.Migration
	var link *logical.Link
	defer func() {
		if link != nil {
			link.Close()
		}
	}()
	for ok := true; ok; ok = clock.Sleep(ctx, maintainInterval) {
		m, secretErr := w.current()
		// Without the secrets, the link that exists still protects the origin's disk.
		if link == nil || secretErr == nil && !sameLogins(m, linked) {
			if link != nil {
				link.Close()
			}
			linked = m
			link = m.Link()
		}
		status, err := link.Maintain(ctx)
		if errors.Is(err, logical.ErrBroken) && ctx.Err() == nil {
			// The slots are dropped at once, because the leader makes no decisions during a pause.
			w.report(state.MigrationBroken, err)
			_, _ = w.detach(ctx)
			return
		}
		if secretErr != nil {
			err = secretErr
		}
		w.setProblem(ctx, err)
		w.update(func(r *state.MigrationReport) {
			r.Lag = status.Lag
			r.RetainedWAL = status.RetainedWAL
			r.SchemaChanges = status.SchemaChanges
		})
	}
}

func (w *worker) compare(ctx context.Context) {
	var following sync.WaitGroup
	defer following.Wait()
	following.Go(func() { w.follow(ctx) })

	m, err := w.current()
	if err != nil {
		w.finish(ctx, err)
		return
	}
	result, err := m.Compare(ctx, migration.ParamsOf(w.env.Record(), w.migration).AcceptSchema)
	w.update(func(r *state.MigrationReport) {
		r.Comparison = state.MigrationComparison{Tables: result.Tables, Rows: result.Rows, Differences: result.Differences}
	})
	w.finish(ctx, err)
}

func (w *worker) gate(ctx context.Context) error {
	m, err := w.current()
	if err != nil {
		return err
	}
	// Drain fails if the schema changes after this.
	hasOwnTypes, err := m.HasOwnTypes(ctx)
	if err != nil {
		return err
	}
	w.update(func(r *state.MigrationReport) { r.HasOwnTypes = hasOwnTypes })
	poolers := migration.ParamsOf(w.env.Record(), w.migration).Poolers
	return m.Drain(ctx, w.migration.Origin.Timeout(), func(ctx context.Context) { w.cfg.HoldClients(ctx, w.migration, poolers) })
}

func (w *worker) open(ctx context.Context) error {
	m, err := w.current()
	// The cluster's side can be opened without the origin's secrets.
	if err != nil && w.migration.Serving == spec.SideOrigin {
		return err
	}
	db, _ := w.env.Record().Spec.MigratedDatabase(w.migration.Database)
	return m.Open(ctx, declaredConnect(db))
}

// declaredConnect returns, for each role with a grant block on the database, whether it may connect. The key of PUBLIC is
// empty. These grants are suspended during the gate, and clients must not have to wait for the next drift check.
func declaredConnect(db spec.Database) map[string]bool {
	connects := map[string]bool{}
	for _, g := range db.Grants {
		role := g.Role
		if role == spec.Public {
			role = ""
		}
		if g.On == spec.OnDatabase && g.Role != db.Owner {
			connects[role] = connects[role] || slices.Contains(g.Privileges, "connect") || slices.Contains(g.Privileges, "all")
		}
	}
	return connects
}

func (w *worker) detach(ctx context.Context) (originErr, clusterErr error) {
	m, secretErr := w.current()
	originErr, clusterErr = m.Detach(ctx)
	if originErr != nil && secretErr != nil {
		originErr = secretErr // it is the cause
	}
	return originErr, clusterErr
}

// remove detaches a migration whose block was removed from the spec. After removalTimeout it gives up on the origin,
// and reports the statements that an operator must run there.
func (w *worker) remove(ctx context.Context) {
	deadline := time.Now().Add(removalTimeout)
	var originErr, clusterErr error
	w.retry(ctx, func(ctx context.Context) error {
		originErr, clusterErr = w.detach(ctx)
		if time.Now().After(deadline) {
			return clusterErr
		}
		return errors.Join(originErr, clusterErr)
	})
	if ctx.Err() != nil {
		return
	}
	if originErr != nil {
		m, _ := w.current()
		w.update(func(r *state.MigrationReport) { r.Leftovers = m.CleanUpStatements() })
	}
	w.report(state.MigrationDone, originErr)
}
