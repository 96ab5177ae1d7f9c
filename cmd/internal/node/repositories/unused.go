package repositories

import (
	"context"
	"errors"
	"fmt"

	"github.com/ramhq/ram/pg/backup"
)

// restoreAdvice has the name of a repository as its argument.
const restoreAdvice = `to restore its data, put this in the cluster block:

bootstrap {
  restore {
    repository = %q
  }
}

Encrypted backups also need the original key_file. To begin without data instead, change the repository's url`

// CheckUnused returns an error unless the named repository is known to have no owner, backups or WAL. A cluster that
// would write to it must not be initialized otherwise: it is probably a reinstallation, whose applications would write
// to an empty database, and it could never archive there. The check needs no valid key.
func CheckUnused(ctx context.Context, name string, repository *backup.Repository) error {
	owner, err := repository.Owner(ctx)
	if errors.Is(err, backup.ErrNotFound) {
		return checkEmpty(ctx, name, repository)
	}
	if err != nil {
		return unreadableError(name, err)
	}
	// Backups that cannot be listed are assumed to exist.
	if backups, err := list(ctx, repository); err == nil && len(backups) == 0 {
		return fmt.Errorf("repository %s belongs to an earlier cluster %q, and has no backup to restore: "+
			"change its url, or empty it if that cluster is gone", name, owner.Cluster)
	}
	return fmt.Errorf("repository %s has the backups of an earlier cluster %q, but this cluster would begin empty; "+
		restoreAdvice, name, owner.Cluster, name)
}

// checkEmpty is CheckUnused for a repository without an owner.
func checkEmpty(ctx context.Context, name string, repository *backup.Repository) error {
	hasContent, err := repository.HasContent(ctx)
	if err != nil {
		return unreadableError(name, err)
	}
	if hasContent {
		return fmt.Errorf("repository %s has backups or WAL but no ram.json, so it may be an incomplete copy: to "+
			"restore its data, copy the missing files from the original; to begin without data, change its url", name)
	}
	return nil
}

func unreadableError(name string, err error) error {
	return fmt.Errorf("an empty cluster is not initialized while repository %s may have backups: %w", name, err)
}
