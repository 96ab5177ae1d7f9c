package operator

import (
	"context"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/render"
)

// BackupOverview implements api.PageService. A repository that cannot be read does not hide the others.
func (s *PageService) BackupOverview(ctx context.Context) (api.BackupOverview, error) {
	o := api.BackupOverview{Now: time.Now().UTC(), Repositories: []api.RepositoryOverview{}}
	for _, name := range s.backups.repositoryNames("") {
		content, err := s.readRepository(ctx, name, o.Now)
		overview := content.Overview()
		if err != nil {
			overview.Error = err.Error()
		}
		o.Repositories = append(o.Repositories, overview)
	}
	return o, nil
}

// RecoveryCommands implements api.PageService.
func (s *PageService) RecoveryCommands(ctx context.Context, name string, m api.Moment) (api.RecoveryCommands, error) {
	block, err := s.backups.repositories.Find(name)
	if err != nil {
		return api.RecoveryCommands{}, badRequest(err)
	}
	content, err := s.readRepository(ctx, block.Name, time.Now().UTC())
	if err != nil {
		return api.RecoveryCommands{}, err
	}
	return content.Commands(m), nil
}

// readRepository lists a repository. After an error, the result has only its name.
func (s *PageService) readRepository(ctx context.Context, name string, now time.Time) (render.Repository, error) {
	content := render.Repository{Name: name, Now: now}
	restorable, err := s.backups.Restorable(ctx, name)
	if err != nil {
		return content, err
	}
	// The backups are listed second, so that the list includes the backup of each period.
	if content.Backups, err = s.backups.Backups(ctx, name); err != nil {
		return content, err
	}
	content.Restorable = restorable
	rec := s.store.Record()
	for _, point := range rec.RestorePoints {
		// A name refers to the latest restore point that has it.
		if latest, _ := rec.FindRestorePoint(point.Name); latest == point {
			content.Points = append(content.Points, point)
		}
	}
	return content, nil
}
