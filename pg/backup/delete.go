package backup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg/backup/ident"
)

// DeleteBackup deletes a backup, and then the packs that no other backup needs. It also completes an interrupted
// deletion, and deletes the objects of a backup that was never published. It returns ErrNotFound if the repository has
// no objects of the backup.
func (r *Repository) DeleteBackup(ctx context.Context, id string) error {
	if err := r.RemoveBackup(ctx, id); err != nil {
		return err
	}
	return r.DeleteUnusedPacks(ctx)
}

// RemoveBackup is like DeleteBackup, but leaves the packs to a later call of DeleteUnusedPacks. It deletes the pin (see
// BeginBackup) first, so that a partly deleted backup protects no packs. The catalog entry is deleted second.
func (r *Repository) RemoveBackup(ctx context.Context, id string) error {
	if err := ident.ValidID(id); err != nil {
		return err
	}
	files, err := r.listFiles(ctx, id)
	if err != nil {
		return err
	}
	if len(files[id]) == 0 {
		return fmt.Errorf("backup %s: %w", id, ErrNotFound)
	}
	for _, file := range []string{pinFile, entryFile} {
		if err := r.Delete(ctx, backupObject(id, file)); err != nil {
			return err
		}
	}
	return r.deleteFiles(ctx, id, files[id])
}

// deleteFiles deletes the listed files of a backup except for its pin and its entry, which the caller handles.
func (r *Repository) deleteFiles(ctx context.Context, id string, files []string) error {
	var objects []string
	for _, file := range files {
		if file != pinFile && file != entryFile {
			objects = append(objects, backupObject(id, file))
		}
	}
	return r.deleteAll(ctx, objects)
}

func (r *Repository) deleteAll(ctx context.Context, objects []string) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(concurrentRecords)
	for _, object := range objects {
		group.Go(func() error { return r.Delete(ctx, object) })
	}
	return group.Wait()
}

// DeleteIncomplete deletes all incomplete backups and the packs that no other backup needs, and returns the IDs of the
// deleted backups. A backup that is still running fails, unless it completes first; in that case it is kept. So is
// a backup that a newer version has begun, which may be complete in its format.
func (r *Repository) DeleteIncomplete(ctx context.Context) ([]string, error) {
	ids, err := r.IncompleteBackups(ctx)
	if err != nil || len(ids) == 0 {
		return nil, err
	}
	var deleted []string
	for _, id := range ids {
		if err := r.checkReplaceable(ctx, backupObject(id, pinFile), &pin{}); errors.Is(err, ErrFormat) {
			continue
		} else if err != nil {
			return deleted, err
		}
		// A running backup writes its catalog entry and then checks its pin. This loop deletes the pin and then checks
		// for the entry, so at least one side detects a race.
		if err := r.Delete(ctx, backupObject(id, pinFile)); err != nil {
			return deleted, err
		}
		files, err := r.listFiles(ctx, id)
		if err != nil {
			return deleted, err
		}
		if slices.Contains(files[id], entryFile) {
			continue
		}
		if err := r.deleteFiles(ctx, id, files[id]); err != nil {
			return deleted, err
		}
		deleted = append(deleted, id)
	}
	return deleted, r.DeleteUnusedPacks(ctx)
}

// sweepAttempts limits how often DeleteUnusedPacks rereads the references if backups are added or deleted meanwhile.
const sweepAttempts = 10

// DeleteUnusedPacks deletes every pack that is neither used by a complete backup nor pinned by an incomplete backup. It
// returns ErrUnavailable if the set of backups keeps changing while it reads their references.
func (r *Repository) DeleteUnusedPacks(ctx context.Context) error {
	// The packs are listed before the backups. A backup stores its pin before it writes any pack, so the second listing
	// includes the pin that protects any new pack in the first.
	objects, err := r.List(ctx, dataPrefix)
	if err != nil || len(objects) == 0 {
		return err
	}
	before, err := r.listFiles(ctx, "")
	if err != nil {
		return err
	}
	for range sweepAttempts {
		used, err := r.readReferences(ctx, before)
		if err != nil {
			return err
		}
		after, err := r.listFiles(ctx, "")
		if err != nil {
			return err
		}
		if maps.EqualFunc(before, after, slices.Equal) {
			return r.deleteAll(ctx, used.unused(objects))
		}
		before = after // a parent may have been deleted after a new backup pinned its packs
	}
	return fmt.Errorf("repository %s: %w: its backups keep changing; the next deletion frees the space", r.location,
		ErrUnavailable)
}

// references is the set of packs that must not be deleted.
type references struct {
	all     bool            // a backup's references are unknown
	packs   map[string]bool // by name
	writers map[string]bool // IDs of backups; every pack that they wrote is retained
}

// unused returns the full names of the objects that are not referenced.
func (used references) unused(objects []Object) []string {
	var unused []string
	for _, o := range objects {
		writer := writerOf(o.Stored)
		referenced := used.all || used.packs[PackName(o.Stored)] || used.writers[writer]
		// An object outside the directory of a backup ID was not written by ram, and is left alone.
		namedAfterBackup := ident.ValidID(writer) == nil
		if !referenced && namedAfterBackup {
			unused = append(unused, o.Stored)
		}
	}
	return unused
}

// readReferences reads the references of the backups in a listing. If a complete backup's list of packs cannot be read,
// all packs that the backup had pinned are retained. Unauthenticated records are honored, because their backups may be
// genuine.
func (r *Repository) readReferences(ctx context.Context, backups map[string][]string) (references, error) {
	used := references{packs: map[string]bool{}, writers: map[string]bool{}}
	for id, files := range backups {
		complete := slices.Contains(files, entryFile)
		hasMap := slices.ContainsFunc(files, func(file string) bool { return file == packsFile || plainName(file) == mapFile })
		if !slices.Contains(files, pinFile) && !(complete && hasMap) {
			// The backup refers to no packs or is partly deleted, unless a newer version stores the references
			// elsewhere.
			if err := r.checkReplaceable(ctx, entryName(id), &Entry{}); errors.Is(err, ErrFormat) {
				used.all = true
			} else if err != nil {
				return references{}, err
			}
			continue
		}
		var list PackList
		var pinned pin
		err := ErrNotFound
		if complete {
			err = r.readRecord(ctx, backupObject(id, packsFile), &list)
		}
		// An incomplete backup, or one without an intact list, may use any pack that it has pinned.
		if errors.Is(err, ErrNotFound) || errors.Is(err, ErrDamaged) {
			err = r.readRecord(ctx, backupObject(id, pinFile), &pinned)
		}
		if errors.Is(err, ErrNotFound) || unreadable(err) {
			// The references are missing, damaged or in a newer format, so no pack is known to be unused.
			used.all = true
		} else if err != nil && !errors.Is(err, ErrUnauthenticated) {
			return references{}, err
		}
		for _, p := range list.Packs {
			used.packs[p.Name()] = true
		}
		for _, writer := range pinned.Writers {
			used.writers[writer] = true
		}
	}
	return used, nil
}
