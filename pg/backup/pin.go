package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"

	"github.com/ramhq/ram/pg/backup/ident"
)

// pin is the first record that a backup writes. It claims the ID and, until the backup is complete, protects the packs
// that the backup may refer to. DESIGN.md explains why that is sufficient without locks.
type pin struct {
	Format int `json:"format"`
	// Token is random, and distinguishes this pin from the pin of another backup with the same ID.
	Token string `json:"token"`
	// Writers are the IDs of the backups whose packs are protected.
	Writers []string `json:"writers"`
}

// Pinned reports which packs a new backup may refer to, in addition to its own.
type Pinned struct {
	// Parent reports whether the parent's packs are protected. It is false if the parent was deleted.
	Parent bool
	// Interrupted are the sorted IDs of incomplete backups whose packs are protected.
	Interrupted []string
}

// BeginBackup claims a backup ID by writing a record, the pin. The pin prevents the deletion of the new backup's packs,
// the parent's packs and the packs of all incomplete backups, until the new backup is published or deleted. parent is
// empty if there is none. BeginBackup returns ErrExists if the ID is in use.
func (r *Repository) BeginBackup(ctx context.Context, id, parent string, parentPacks []Pack) (Pinned, error) {
	if err := ident.ValidID(id); err != nil {
		return Pinned{}, err
	}
	before, err := r.listFiles(ctx, "")
	if err != nil {
		return Pinned{}, err
	}
	if files := before[id]; len(files) > 0 {
		return Pinned{}, fmt.Errorf("%s: %w", backupObject(id, files[0]), ErrExists)
	}
	// Backups without a catalog entry were interrupted or are still running. The new backup may reuse their blocks.
	interrupted := incomplete(before)
	writers := append([]string{id}, interrupted...)
	for _, p := range parentPacks {
		writers = append(writers, writerOf(p.Data.Object))
	}
	slices.Sort(writers)
	if err := r.writePin(ctx, id, slices.Compact(writers)); err != nil {
		return Pinned{}, err
	}
	// A concurrent DeleteUnusedPacks may have missed the pin. It has then at least read the references of every backup
	// that still appears in the following listing, so the packs of those backups are safe.
	after, err := r.listFiles(ctx, "")
	if err != nil {
		return Pinned{}, err
	}
	return Pinned{
		Parent:      slices.Contains(after[parent], entryFile),
		Interrupted: slices.DeleteFunc(interrupted, func(id string) bool { return !slices.Contains(after[id], pinFile) }),
	}, nil
}

func (r *Repository) writePin(ctx context.Context, id string, writers []string) error {
	own := pin{Format: formatVersion, Token: rand.Text(), Writers: writers}
	err := r.writeRecord(ctx, backupObject(id, pinFile), true, own)
	if errors.Is(err, ErrExists) {
		// The response to an earlier attempt may have been lost.
		var stored pin
		if r.readRecord(ctx, backupObject(id, pinFile), &stored) == nil && stored.Token == own.Token {
			return nil
		}
	}
	return err
}

// CheckPinned returns ErrNotFound if a running backup was deleted as incomplete, so that its packs are no longer
// protected.
func (r *Repository) CheckPinned(ctx context.Context, id string) error {
	return r.readRecord(ctx, backupObject(id, pinFile), &pin{})
}
