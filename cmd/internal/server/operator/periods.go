package operator

import (
	"cmp"
	"context"
	"slices"

	"github.com/ramhq/ram/cmd/internal/api"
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
	uploads, _ := s.catalog.uploadsTo(ctx, s.store.Record(), name)
	found, err := s.repositories.Restorable(ctx, name, repository.Repository, uploads)
	if err != nil {
		return unavailable(err)
	}
	all.Damage = append(all.Damage, found.Damage...)
	for _, p := range found.Periods {
		window := recoveryRange(p.Backup, p.RecoveryWindow)
		window.Since, window.Until = p.Since, p.Until
		all.Periods = append(all.Periods, api.Period{RecoveryRange: *window, Repository: name, Backup: p.Backup.ID})
	}
	return nil
}
