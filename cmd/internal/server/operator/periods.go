package operator

import (
	"cmp"
	"context"
	"slices"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/reconcile/state"
)

// Restorable implements api.BackupService. If name is empty, it describes all repositories of the spec.
func (s *BackupService) Restorable(ctx context.Context, name string) (api.Restorable, error) {
	all := api.Restorable{Periods: []api.Period{}, Damage: []state.Damage{}}
	for _, name := range s.repositoryNames(name) {
		if err := s.addRestorable(ctx, name, &all); err != nil {
			return all, err
		}
	}
	slices.SortStableFunc(all.Periods, func(a, b api.Period) int {
		return cmp.Or(cmp.Compare(a.Repository, b.Repository), a.Since.Compare(b.Since), cmp.Compare(a.Timeline, b.Timeline))
	})
	return all, nil
}

func (s *BackupService) addRestorable(ctx context.Context, name string, all *api.Restorable) error {
	repository, err := s.catalog.openRepository(ctx, name)
	if err != nil {
		return err
	}
	defer repository.Close()
	rec := s.store.Record()
	report, archives := s.catalog.archiveOf(rec, name) // before listing the WAL; see archiveProblem
	found, err := s.repositories.Survey(ctx, name, repository.Repository, wal.Expected{})
	if err != nil {
		return unavailable(err)
	}
	all.Damage = append(all.Damage, found.Damage...)
	for system, archive := range found.Archives {
		periods, err := archive.Periods(ctx, system)
		if err != nil {
			return unavailable(err)
		}
		reachesPresent := false
		for _, p := range periods {
			if reachesPresent && !p.Abandoned {
				continue // a later backup, whose WAL is not archived yet
			}
			period := api.Period{Repository: name, Backup: p.Backup.ID}
			period.RecoveryRange = *recoveryRange(p.Backup, p.RecoveryWindow)
			// Only the primary's survey shows that the end of the archive is missing.
			isNext := func(d state.Damage) bool { return d.Object == p.FirstMissing() }
			if slices.ContainsFunc(rec.Surveys[name].Damage, isNext) {
				period.Gap = p.FirstMissing()
			}
			continues := !p.Abandoned && !p.Backup.Retention.Standalone && system.SystemID() == rec.SystemID
			archivingWorks := archives && archiveProblem(report, p.RecoveryWindow, p.Backup.SegmentSize) == ""
			period.UntilNow = continues && period.Gap == "" && archivingWorks
			reachesPresent = reachesPresent || period.UntilNow
			all.Periods = append(all.Periods, period)
		}
	}
	return nil
}
