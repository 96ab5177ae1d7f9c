package backupcheck

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/restore"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const (
	// pollInterval is how often Run determines whether a check is due.
	pollInterval = 5 * time.Second
	// backupCheckInterval is how often an unchanged backup is checked again. backupCheckTimeout limits one check.
	backupCheckInterval = time.Hour
	backupCheckTimeout  = time.Minute
	// retryBackupAfter is the delay before a check is retried if the repository was unavailable.
	retryBackupAfter = time.Minute
)

// backupCheck is the result of this node's attempt to read the newest backup in a repository.
type backupCheck struct {
	subject string // identifies the backup, the repository and its key
	problem state.UnusableBackup
	next    time.Time // time of the next check
}

// Checker checks that this node can read the newest backups and, on the primary, that the cluster could be rebuilt. It
// is safe for concurrent use.
type Checker struct {
	env    local.Environment
	latest *local.Latest

	mu              sync.Mutex // guards the fields below
	unusableBackups map[string]state.UnusableBackup
	rebuildProblem  *state.RebuildProblem
	surveys         map[string]state.Survey
}

// New returns a Checker, which has no results until Run runs.
func New(env local.Environment, latest *local.Latest) *Checker {
	return &Checker{env: env, latest: latest}
}

// Run checks, until ctx is done, that this node can still read the newest backup in each repository. A changed key
// would otherwise go unnoticed until a restore. It reads a few kilobytes after each change and every hour. It also
// runs surveyAll and checkWrites. It always returns nil.
func (b *Checker) Run(ctx context.Context) error {
	// The cluster state may be outdated just after ramd has started.
	b.env.CatchUp.Wait(ctx)
	tried := map[string]backupCheck{}
	results := map[string]surveyed{}
	var writes map[string]writeCheck
	for clock.Sleep(ctx, pollInterval) {
		b.surveyAll(ctx, results)
		writes = b.checkWrites(ctx, writes)
		rec := b.env.Record()
		if rec.Spec == nil || rec.LockedBy(state.LockCatalog) != nil {
			continue // a job may add or delete backups
		}
		problems := map[string]state.UnusableBackup{}
		for _, r := range rec.Spec.Repositories {
			newest, ok := rec.Catalogs[r.Name].Newest()
			if !ok {
				continue
			}
			now := b.checkBackup(ctx, r, newest.ID, tried[r.Name])
			tried[r.Name] = now
			if now.problem.Reason != "" {
				problems[r.Name] = now.problem
			}
		}
		b.mu.Lock()
		b.unusableBackups = problems
		b.mu.Unlock()
	}
	return nil
}

// AddToReport adds the results of the latest checks, which must not be modified.
func (b *Checker) AddToReport(r *state.Report) {
	b.mu.Lock()
	defer b.mu.Unlock()
	r.UnusableBackups, r.Rebuild = b.unusableBackups, b.rebuildProblem
	r.Surveys = b.surveys
	// A cluster that was created from a backup suspends its archive_command, endpoint and notifications until an
	// operator ends that isolation.
	if rec := b.env.Record(); rec.UnconfirmedCopy && rec.Primary == b.env.Node && state.ActsOnOutside(rec.Spec) {
		r.Conditions = append(r.Conditions, state.Condition{
			Code: state.IsolatedCopy, Severity: state.Warning, Message: state.IsolationReason, Remedy: state.IsolationRemedy,
		})
	}
}

// checkBackup checks a backup, unless the previous result is still valid.
func (b *Checker) checkBackup(ctx context.Context, r spec.Repository, id string, before backupCheck) backupCheck {
	now := backupCheck{
		subject: fmt.Sprint(id, r.URL, r.Encryption != nil, repositories.KeyFileVersion(r)),
		next:    time.Now().Add(backupCheckInterval),
	}
	if now.subject == before.subject && time.Now().Before(before.next) {
		return before
	}
	ctx, cancel := context.WithTimeout(ctx, backupCheckTimeout)
	defer cancel()
	err := b.readBackup(ctx, r.Name, id)
	switch {
	case err == nil:
	case errors.Is(err, backup.ErrKey), errors.Is(err, backup.ErrUnauthenticated),
		errors.Is(err, backup.ErrDamaged), errors.Is(err, backup.ErrNotFound):
		now.problem = state.UnusableBackup{Reason: err.Error(), Unauthenticated: errors.Is(err, backup.ErrUnauthenticated)}
	default:
		// The error shows nothing about the backup, so an earlier finding for it remains.
		b.env.Log.Debug().Err(err).Str("backup", id).
			Msg("could not check whether this node can read the newest backup; retrying")
		now.next = time.Now().Add(retryBackupAfter)
		if now.subject == before.subject {
			now.problem = before.problem
		}
	}
	return now
}

func (b *Checker) readBackup(ctx context.Context, repository, id string) error {
	from, err := b.env.Repositories.Open(ctx, repository)
	if err != nil {
		return err
	}
	defer from.Close()
	return restore.CheckKey(ctx, from, id)
}
