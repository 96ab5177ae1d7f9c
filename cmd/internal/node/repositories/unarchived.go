package repositories

import (
	"context"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/reconcile/state"
)

// MarkUnarchived makes those backups standalone that the archive has never continued, so that the WAL after them no longer
// counts as lost. Such a backup ended while the spec sent no WAL to its repository, and its first segment is missing. Every
// other gap remains damage.
//
// r must be the cluster's current system, and the caller must hold state.LockCatalog. MarkUnarchived returns the IDs that it
// has marked, even with an error of Uploads or of the repository.
func (s Set) MarkUnarchived(ctx context.Context, name string, r *backup.Repository) (ids []string, err error) {
	rec := s.Record()
	if !IsArchive(rec, name) && !IsCopy(rec, name) {
		return nil, nil // the archive may yet begin in time
	}
	entries, err := r.Backups(ctx)
	if err != nil {
		return nil, err
	}
	var query wal.Query
	for _, e := range entries {
		isIntact := e.CheckUsable() == nil && !e.Unauthenticated && pg.ValidSegmentSize(e.SegmentSize)
		if !isIntact || e.Retention.Standalone || e.ClusterID != rec.ClusterID {
			continue
		}
		if sentNoWAL(rec, name, e.Finished) {
			query.Backups = append(query.Backups, e)
		}
	}
	if len(query.Backups) == 0 {
		return nil, nil
	}
	// Without the sender's position, an upload in progress would look like a missing segment.
	if query.Uploads, err = s.Uploads(ctx, name); err != nil {
		return nil, err
	}
	periods, err := wal.FindPeriods(ctx, r, query)
	if err != nil {
		return nil, err
	}
	for _, e := range query.Backups {
		period, _ := periods.Of(e.ID, 0)
		if fault, _ := periods.FaultAfter(e.ID); !fault.Missing || period.To > period.From {
			continue
		}
		if err := r.UpdateRetention(ctx, e.ID, func(kept *backup.Retention) { kept.Standalone = true }); err != nil {
			return ids, err
		}
		ids = append(ids, e.ID)
	}
	return ids, nil
}

// sentNoWAL reports whether the revision that was current at a time sent no WAL to a repository. It returns false
// if the cluster state no longer has that revision.
func sentNoWAL(rec *state.Record, repository string, at time.Time) bool {
	url := state.RepositoryURL(rec.Spec, repository)
	for revision := range rec.RevisionsBackward() {
		if revision.At.After(at) {
			continue
		}
		archive := revision.Spec.Archive
		if archive == nil {
			return true
		}
		// The repository may have been renamed since, or copied to another URL.
		isSame := func(name string) bool { return name == repository || state.RepositoryURL(revision.Spec, name) == url }
		return !isSame(archive.Repository) && !slices.ContainsFunc(archive.CopyTo, isSame)
	}
	return false
}
