package restore

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/blocks"
)

// Check verifies, without writing anything, that this host could restore a backup. The backup must pass authentication,
// its map must be intact, and the host must have its key. Check does not read the backup's files. It returns the
// same errors as Fetch.
func Check(ctx context.Context, r *backup.Repository, e backup.Entry) error {
	if err := checkBackup(ctx, r, e); err != nil {
		return fmt.Errorf("backup %s: %w", e.ID, err)
	}
	return nil
}

func checkBackup(ctx context.Context, r *backup.Repository, e backup.Entry) error {
	if err := e.CheckUsable(); err != nil {
		return err
	}
	if err := checkEntry(e); err != nil {
		return err
	}
	return checkMap(ctx, r, e)
}

func checkMap(ctx context.Context, r *backup.Repository, e backup.Entry) error {
	from, err := blocks.Open(ctx, r, e)
	if err != nil {
		return err
	}
	defer from.Close()
	// neededSpace reads and validates the whole map, the backup's list of files.
	_, err = neededSpace(ctx, Options{Entry: e}, from)
	return err
}

// CheckLayout is like Check, but also verifies that the packs agree with their indexes. That takes a few small requests
// for each pack. It detects a backup that was written incorrectly, which CheckStored cannot.
func CheckLayout(ctx context.Context, r *backup.Repository, e backup.Entry) error {
	if err := Check(ctx, r, e); err != nil {
		return err
	}
	from, err := blocks.Open(ctx, r, e)
	if err != nil {
		return fmt.Errorf("backup %s: %w", e.ID, err)
	}
	defer from.Close()
	if err := from.CheckPacks(ctx); err != nil {
		return fmt.Errorf("backup %s: %w", e.ID, err)
	}
	return nil
}

// CheckKey verifies that this host has the key of a backup and that the backup passes authentication. It reads only the
// start of the map, and the catalog entry. It returns the same errors as Fetch.
func CheckKey(ctx context.Context, r *backup.Repository, id string) error {
	list, err := r.Read(ctx, backup.MapName(id))
	if err != nil {
		return fmt.Errorf("backup %s: %w", id, err)
	}
	defer list.Close()
	if _, err := io.ReadFull(list, make([]byte, 1)); err != nil {
		return fmt.Errorf("backup %s: %w", id, err)
	}
	_, err = r.Backup(ctx, id)
	return err
}

// MarkIncomplete gives a failed Verification to each of the entries whose objects the repository does not list with their
// original sizes. It neither reads those objects nor stores the result. It returns an error if the repository is
// unavailable.
func MarkIncomplete(ctx context.Context, r *backup.Repository, entries []backup.Entry) error {
	if len(entries) == 0 {
		return nil
	}
	sizes := map[string]int64{}
	for _, prefix := range []string{"backups/", "data/"} {
		objects, err := r.List(ctx, prefix)
		if err != nil {
			return err
		}
		for _, o := range objects {
			sizes[o.Stored] = o.Size
		}
	}
	for i, e := range entries {
		if e.PackCount == 0 || e.Unauthenticated || e.RestoreError() != "" {
			continue
		}
		objects, err := r.BackupObjects(ctx, e)
		for _, o := range objects {
			if sizes[o.Object] != o.Size {
				err = fmt.Errorf("object %s: %w: it is missing or incomplete", o.Object, backup.ErrDamaged)
			}
		}
		if errors.Is(err, backup.ErrDamaged) || errors.Is(err, backup.ErrUnauthenticated) {
			entries[i].Verification = &backup.Verification{Fault: backup.FaultObjects, Error: err.Error()}
		} else if err != nil && !errors.Is(err, backup.ErrFormat) {
			return err
		}
	}
	return nil
}

// DataDirSize returns the uncompressed size of a backup's data directory, excluding tablespaces.
func DataDirSize(e backup.Entry) pg.Bytes {
	size := e.Size
	for _, t := range e.Tablespaces {
		size -= t.Size
	}
	return pg.Bytes(size)
}
