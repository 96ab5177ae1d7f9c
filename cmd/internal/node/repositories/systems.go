package repositories

import (
	"context"
	"fmt"
	"time"

	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/ident"
	"github.com/ramhq/ram/reconcile/state"
)

// Locate returns the repository of the system that contains the backup with the given ID. It returns r if r contains
// the backup, if no system does, or if idOrName is not an ID: a name or "latest" never selects a backup from before a
// major upgrade. The result shares its connections with r. Locate returns an error if the repository cannot be read.
func Locate(ctx context.Context, r *backup.Repository, idOrName string) (*backup.Repository, error) {
	if ident.ValidID(idOrName) != nil {
		return r, nil
	}
	systems, err := r.Systems(ctx)
	if err != nil {
		return nil, err
	}
	found := r
	for _, s := range systems {
		has, err := s.HasBackup(ctx, idOrName)
		switch {
		case err != nil:
			return nil, err
		case has && s.SystemID() == r.SystemID():
			return r, nil
		case has:
			found = s
		}
	}
	return found, nil
}

// LocateForNewCluster returns the repository of the system from which to restore a new cluster. If source names a
// backup by ID, that is the system that contains the backup. Otherwise it is the system with the newest authenticated
// backup that matches the name in source and ended by the target time. This system was in use at the target time,
// because a backup follows each major upgrade and each rollback.
//
// LocateForNewCluster returns an error if the systems or their backups cannot be listed.
func LocateForNewCluster(ctx context.Context, r *backup.Repository, source state.RestoreSource) (*backup.Repository, error) {
	systems, err := r.Systems(ctx)
	if err != nil || len(systems) == 0 {
		return r, err
	}
	found, newest := systems[0], time.Time{}
	for _, s := range systems {
		entries, err := s.Backups(ctx)
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			matches := !e.Unauthenticated && (!IsBackupID(source.Backup) || e.Name == source.Backup)
			early := source.Target.Time.IsZero() || !e.Finished.After(source.Target.Time)
			switch {
			case e.ID == source.Backup:
				return s, nil
			case matches && early && e.Started.After(newest):
				found, newest = s, e.Started
			}
		}
	}
	return found, nil
}

// OtherSystemError returns the error for a backup that cannot be restored in a cluster, because it has another system
// identifier.
func OtherSystemError(e backup.Entry) error {
	return fmt.Errorf("backup %s (PostgreSQL %d) has another system identifier than this cluster, because a major "+
		"upgrade lies between them or it belongs to another cluster: restore it into a new cluster with version = %d and "+
		"bootstrap { restore { backup = %q ... } }", e.ID, e.Version, e.Version, e.ID)
}
