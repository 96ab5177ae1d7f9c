package blocks

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg/backup"
)

// parent is the backup whose blocks a new backup reuses. It keeps about 100 bytes per file in memory; extents and
// digests are in temporary files.
type parent struct {
	*Backup
	entry backup.Entry
	refs  []*packRef // parallel to the packs; nil for one that is damaged or missing
	files map[string]parentFile
	// extents has those of all files.
	extents scratchFile
	// preloaded is set if the cache holds the indexes of all intact packs. Otherwise they are loaded on demand.
	preloaded bool
}

// Close removes the temporary files.
func (p *parent) Close() {
	p.Backup.Close()
	p.extents.close()
}

type parentFile struct {
	size    int64
	offset  int64 // in parent.extents
	extents int
}

// candidate is a stored block that may have the same content as a block of the source. Its pack is nil for a block of
// zeros.
type candidate struct {
	location
	digest  Digest
	lost    bool // the pack is damaged or missing
	rewrite bool // compaction stores the block again
}

// unusable reports whether err is permanent, as opposed to a transient failure to read the stored objects. Damage and a
// wrong key are permanent; the blocks of such a pack are stored again.
func unusable(err error) bool {
	return slices.ContainsFunc(
		[]error{backup.ErrDamaged, backup.ErrKey, backup.ErrUnauthenticated, backup.ErrFormat},
		func(target error) bool { return errors.Is(err, target) })
}

// openParent opens a backup as a parent. If a new backup must not share that backup's packs, openParent returns an
// error for which unusable is true.
func openParent(ctx context.Context, r *backup.Repository, e backup.Entry, scratchDir string) (*parent, error) {
	if e.Unauthenticated {
		// The backup may be forged, and the new backup's MAC would authenticate its blocks.
		return nil, backup.ErrUnauthenticated
	}
	b, err := Open(ctx, r, e)
	if err != nil {
		return nil, err
	}
	if b.list.Encoding != r.Encoding() {
		// A backup shares only packs of its own encoding. An old key can thus be retired with its last backup.
		return nil, fmt.Errorf("%w: it has another key or compression method", backup.ErrKey)
	}
	b.ScratchDir = scratchDir
	return &parent{Backup: b, entry: e, refs: make([]*packRef, len(b.packs)), files: map[string]parentFile{}}, nil
}

// load reads the map and, if they fit in the cache, the indexes of the intact packs. It plans the compaction.
func (p *parent) load(ctx context.Context, inventory backup.Inventory) (*compaction, error) {
	blocks := int64(0)
	for _, pack := range p.packs {
		blocks += int64(pack.Blocks)
	}
	p.preloaded = blocks <= p.limit // then useIndexes never discards anything
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(p.repository.SmallReads())
	for i, pack := range p.packs {
		// The inventory is a listing of the repository. A pack that is missing, has another size or is marked as
		// damaged keeps a nil ref.
		if !inventory.Intact(pack) {
			continue
		}
		if p.refs[i] = (&packRef{Pack: pack, inherited: uint32(i) + 1}); !p.preloaded {
			continue
		}
		group.Go(func() error {
			// The argument true also caches the digests. An unusable index loses only its own pack.
			_, err := p.index(groupCtx, uint32(i), true)
			if unusable(err) {
				p.refs[i], err = nil, nil
			}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	survey := newSurvey(p)
	for f, err := range p.Files(ctx) {
		if err != nil {
			return nil, err
		}
		if f.Dir {
			continue
		}
		offset, err := p.extents.appendExtents(p.ScratchDir, f.Extents)
		if err != nil {
			return nil, err
		}
		p.files[f.Path] = parentFile{size: f.Size, offset: offset, extents: len(f.Extents)}
		survey.add(f)
	}
	return survey.plan(), nil
}

// file returns a file of the parent, without its CRC. A file that the parent lacks is empty.
func (p *parent) file(path string) (File, error) {
	stored := p.files[path]
	extents, err := p.extents.readExtents(stored.offset, stored.extents)
	return File{Path: path, Size: stored.size, Extents: extents}, err
}

// fill sets the candidates for consecutive blocks of one of the parent's files, from the block first on. Blocks of zeros
// are left unchanged. A pack whose index turns out to be unusable is lost from then on, and is marked in the repository.
// fill is safe for concurrent use.
func (p *parent) fill(ctx context.Context, f File, first uint32, candidates []candidate) error {
	for {
		err := p.fillFromIntact(ctx, f, first, candidates)
		failed, ok := errors.AsType[*PackError](err)
		if !ok || !unusable(err) || errors.Is(err, backup.ErrFormat) { // a newer version can still read the pack
			return err
		}
		for _, ref := range p.refs {
			if ref != nil && ref.Pack == failed.Pack {
				ref.lost.Store(true)
			}
		}
		if err := p.repository.MarkDamaged(ctx, failed.Pack.Index.Object, err); err != nil {
			return err
		}
	}
}

// fillFromIntact is one attempt of fill. It marks the blocks of lost packs as lost.
func (p *parent) fillFromIntact(ctx context.Context, f File, first uint32, candidates []candidate) error {
	var intact []Extent
	for _, e := range f.Extents {
		start, end := max(e.Block, first), min(e.Block+e.Count, first+uint32(len(candidates)))
		if start >= end {
			continue
		}
		if ref := p.refs[e.Pack]; ref != nil && !ref.lost.Load() {
			intact = append(intact, Extent{Block: start, Count: end - start, Pack: e.Pack, Slot: e.Slot + start - e.Block})
			continue
		}
		for block := start; block < end; block++ {
			candidates[block-first] = candidate{lost: true}
		}
	}
	return p.eachDigest(ctx, intact, func(e Extent, i uint32, d Digest) {
		candidates[e.Block+i-first] = candidate{location: location{p.refs[e.Pack], e.Slot + i}, digest: d}
	})
}
