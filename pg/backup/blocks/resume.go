package blocks

import (
	"context"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg/backup"
)

// leftovers are the blocks that interrupted backups have stored. A new backup reuses such a block only if the source's
// block has the same digest, so it does not matter which server those backups came from.
type leftovers struct {
	// packs lists their packs and caches the indexes. It is nil until load is called.
	packs *Backup
	mu    sync.Mutex
	runs  map[string][]leftoverRun // by path
}

// leftoverRun is a run of slots that hold blocks of one file.
type leftoverRun struct {
	pack         *packRef
	number       uint32 // the position of the pack in leftovers.packs
	first, count uint32
}

// load reads the indexes that the backups in ids have written, and skips unusable packs.
func (l *leftovers) load(ctx context.Context, r *backup.Repository, inventory backup.Inventory, ids []string, dir string) error {
	l.runs, l.packs = map[string][]leftoverRun{}, newBackup(r, "", backup.PackList{})
	l.packs.ScratchDir = dir
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(r.SmallReads())
	for _, id := range ids {
		for _, object := range inventory.IndexesOf(id) {
			group.Go(func() error {
				if err := l.loadPack(ctx, r, inventory, object); !unusable(err) {
					return err
				}
				return nil
			})
		}
	}
	return group.Wait()
}

// loadPack adds the pack whose index is the given object. It may be called concurrently.
func (l *leftovers) loadPack(ctx context.Context, r *backup.Repository, inventory backup.Inventory, object string) error {
	x, plain, err := readIndex(ctx, r, backup.PackName(object))
	if err != nil {
		return err
	}
	ref := &packRef{Pack: backup.Pack{Data: x.Data, Blocks: uint32(len(x.slots))}}
	// An interrupted backup has no list of packs, so the index's size and checksum must be computed.
	ref.Index, err = r.Describe(ctx, object, nil)
	if err != nil {
		return err
	}
	ref.Index.Plain = plain
	// Skip a pack with another key or compression method, an index that describes another pack, and a pack that is
	// missing or marked as damaged.
	if x.Encoding != r.Encoding() || ref.Name() != backup.PackName(object) || !inventory.Intact(ref.Pack) {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	number := uint32(len(l.packs.packs))
	l.packs.packs = append(l.packs.packs, ref.Pack)
	l.packs.indexes = append(l.packs.indexes, loadedIndex{})
	first := uint32(0) // the slot at which the next file begins
	for _, f := range x.Files {
		l.runs[f.Path] = append(l.runs[f.Path], leftoverRun{pack: ref, number: number, first: first, count: f.Blocks})
		first += f.Blocks
	}
	return nil
}

// of returns the locations of the stored versions of count blocks of a file, from the block first on. It is safe for
// concurrent use.
func (l *leftovers) of(ctx context.Context, path string, first, count uint32) (map[slot]location, error) {
	if len(l.runs[path]) == 0 {
		return nil, nil
	}
	defer l.packs.useIndexes()()
	found := map[slot]location{}
	for _, run := range l.runs[path] {
		// The argument true also stores the slots in the scratch file.
		index, err := l.packs.index(ctx, run.number, true)
		if unusable(err) {
			continue
		} else if err != nil {
			return nil, err
		}
		rows, err := l.packs.scratch.readSlots(index.offset, run.first, run.count)
		if err != nil {
			return nil, err
		}
		for i := range run.count {
			if s := rows.at(i); s.block >= first && s.block < first+count {
				found[s] = location{run.pack, run.first + i}
			}
		}
	}
	return found, nil
}
