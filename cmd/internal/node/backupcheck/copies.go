package backupcheck

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/restore"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/reconcile/state"
)

// checkCopies is like checkRebuild for the repositories of copy_to, and returns the first problem. checks has the
// previous results by name, and is updated.
func (b *Checker) checkCopies(ctx context.Context, checks map[string]rebuildCheck) (problem *state.RebuildProblem) {
	rec := b.env.Record()
	if rec.Primary != b.env.Node || rec.SystemID == 0 {
		clear(checks)
		return nil
	}
	for _, d := range repositories.Destinations(rec.Spec) {
		if d.URL == "" {
			continue // the files of a command cannot be listed
		}
		check := checks[d.Name]
		// The subject changes whenever a job begins or ends, which makes the check due at once.
		subject := fmt.Sprint(d.URL, rec.LastOperation, len(rec.ActiveJobs()), rec.SystemID)
		due := subject != check.subject || time.Now().After(check.next)
		pruning := rec.LockedBy(state.LockBackups) != nil
		if due && !pruning {
			block, _ := b.env.Repositories.Find(d.Name)
			check.subject = subject
			check.next = time.Now().Add(repositories.ListInterval(block))
			switch reason, err := b.checkCopy(ctx, rec.Spec.Archive.Repository, d); {
			case err != nil: // the destination reports a repository that is unavailable
				b.env.Log.Debug().Err(err).Str("repository", d.Name).Msg("could not check a copy of the archive; retrying")
			case b.env.Record().LastOperation != rec.LastOperation: // a job may have deleted objects during the check
			case reason != "":
				advice := "; take a new backup with ramctrl backup create --repository " + d.Name
				check.problem = &state.RebuildProblem{Copy: d.Name, Reason: reason + advice}
			default:
				check.problem = nil
			}
			checks[d.Name] = check
		}
		problem = cmp.Or(problem, check.problem)
	}
	return problem
}

// checkCopy returns the reason why the latest backup of a destination cannot be recovered to the WAL that it has
// received from the repository source. The reason is empty if it can, or if there is no such backup.
func (b *Checker) checkCopy(ctx context.Context, source string, d wal.Destination) (reason string, err error) {
	ctx, cancel := context.WithTimeout(ctx, rebuildCheckTimeout)
	defer cancel()
	first, err := b.env.Repositories.Open(ctx, source)
	if err != nil {
		return "", err
	}
	defer first.Close()
	isPending, err := wal.Pending(ctx, first, d) // before the listing, which then has all files that were sent
	if err != nil {
		return "", err
	}
	repository, err := b.env.Repositories.Open(ctx, d.Name)
	if err != nil {
		return "", err
	}
	defer repository.Close()
	entries, err := b.env.Repositories.Backups(ctx, d.Name, repository)
	if err != nil {
		return "", err
	}
	history := repositories.HistoryOf(ctx, repository)
	entry, err := repositories.ChooseBackup(entries, state.BackupLatest, state.RecoveryTarget{}, history)
	if err != nil {
		return "", nil // the status shows unusable backups, and ram replaces those that an operation has outdated
	}
	window, err := windowOfListed(ctx, repository, entry)
	switch {
	case ctx.Err() != nil || errors.Is(err, backup.ErrUnavailable):
		return "", cmp.Or(err, ctx.Err())
	case err != nil:
		return err.Error(), nil
	case !isPending(window.FirstMissing()):
		// The WAL of the copy ends at a file that is not waiting to be sent, so the gap is permanent.
		return "it lacks WAL file " + window.FirstMissing(), nil
	}
	return "", nil
}

// windowOfListed returns the recovery window of a backup, if the repository lists all of its objects.
func windowOfListed(ctx context.Context, repository *backup.Repository, e backup.Entry) (wal.RecoveryWindow, error) {
	if err := restore.CheckListed(ctx, repository, e); err != nil {
		return wal.RecoveryWindow{}, err
	}
	return wal.FindRecoveryWindow(ctx, repository, e)
}
