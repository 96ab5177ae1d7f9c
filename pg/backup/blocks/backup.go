package blocks

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg/backup"
)

// PackError is an error in reading a pack.
type PackError struct {
	Pack backup.Pack
	Err  error // includes the name of the object
}

func (e *PackError) Error() string { return e.Err.Error() }
func (e *PackError) Unwrap() error { return e.Err }

// Backup reads the files of a backup. It treats the repository as untrusted, and is safe for concurrent use. Errors may
// wrap backup.ErrDamaged, backup.ErrFormat, backup.ErrKey, backup.ErrUnauthenticated or backup.ErrUnavailable.
type Backup struct {
	// ScratchDir is the directory for a temporary file of 0.3 % of the backup's size, up to about 1 GB. Only Digests and
	// requests for single blocks need that file. If ScratchDir is empty, os.TempDir is used. It must be set before any
	// method is called.
	ScratchDir string

	repository *backup.Repository
	id         string
	list       backup.PackList
	packs      []backup.Pack // list.Packs

	// inUse is held for reading while indexes are used, and for writing while they are discarded.
	inUse   sync.RWMutex
	indexes []loadedIndex // parallel to packs
	scratch scratchFile
	loaded  atomic.Int64 // the blocks that indexes describe
	limit   int64        // for loaded
	// loading has an element for each index that is being downloaded. It limits the memory of all concurrent calls together.
	loading chan struct{}
}

// maxLoadedBlocks limits the blocks whose index entries are cached, to those of about 330 GB.
const maxLoadedBlocks = 1 << 30 / slotSize

// useIndexes keeps the results of index valid until done is called. It first discards all cached indexes if they exceed
// the limit. Packs are written in the order of the files, so few have to be downloaded again. Calls must not be nested.
func (b *Backup) useIndexes() (done func()) {
	if b.loaded.Load() > b.limit {
		b.inUse.Lock()
		clear(b.indexes)
		b.scratch.close()
		b.loaded.Store(0)
		b.inUse.Unlock()
	}
	b.inUse.RLock()
	return b.inUse.RUnlock
}

// loadedIndex caches the parts of a pack's index that have been loaded.
type loadedIndex struct {
	mu          sync.Mutex
	frameBlocks uint32
	frames      []uint32 // nil until the index is read
	hasSlots    bool     // the slots are in the scratch file
	offset      int64    // the position of the slots in the scratch file
}

// Open reads the list of a backup's packs. The caller must call Close. Open returns the errors of
// backup.Entry.CheckUsable and backup.Repository.Packs.
func Open(ctx context.Context, r *backup.Repository, e backup.Entry) (*Backup, error) {
	if err := e.CheckUsable(); err != nil {
		return nil, err
	}
	list, err := r.Packs(ctx, e)
	if err != nil {
		return nil, err
	}
	return newBackup(r, e.ID, list), nil
}

func newBackup(r *backup.Repository, id string, list backup.PackList) *Backup {
	return &Backup{
		repository: r, id: id, list: list, packs: list.Packs, indexes: make([]loadedIndex, len(list.Packs)),
		limit: maxLoadedBlocks, loading: make(chan struct{}, r.SmallReads()),
	}
}

// Close removes the temporary file.
func (b *Backup) Close() { b.scratch.close() }

// maxMapLine limits the length of a line of the map in bytes. A file of 1 GB needs at most 2 MB.
const maxMapLine = 64 << 20

// Files downloads the map and yields its files and directories, in the order in which they were added. An error ends
// the iteration. The map is known to be complete only if the iteration ends without an error.
func (b *Backup) Files(ctx context.Context) iter.Seq2[File, error] {
	return func(yield func(File, error) bool) {
		if err := b.readMap(ctx, func(f File) bool { return yield(f, nil) }); err != nil {
			yield(File{}, err)
		}
	}
}

// readMap calls yield for each line of the map until it returns false. A missing map is damage, because a published
// backup must have one.
func (b *Backup) readMap(ctx context.Context, yield func(File) bool) error {
	name := backup.MapName(b.id)
	object, err := b.repository.Read(ctx, name)
	if errors.Is(err, backup.ErrNotFound) {
		return fmt.Errorf("%w: %w", backup.ErrDamaged, err)
	}
	if err != nil {
		return err
	}
	defer object.Close()
	lines := bufio.NewScanner(object)
	lines.Buffer(nil, maxMapLine)
	// After a read error, the scanner still returns the incomplete line.
	for lines.Scan() && lines.Err() == nil {
		var line mapLine
		if err := backup.DecodeJSON(lines.Bytes(), &line); err != nil {
			// Damage can resemble an unknown member, and the object's checksum is at its end.
			_, unreadable := io.Copy(io.Discard, object)
			return cmp.Or(unreadable, fmt.Errorf("object %s: %w", name, err))
		}
		f, err := line.decode(b.packs)
		if err != nil {
			return fmt.Errorf("object %s: %w: %w", name, backup.ErrDamaged, err)
		}
		if !yield(f) {
			return nil
		}
	}
	if err := lines.Err(); errors.Is(err, bufio.ErrTooLong) || errors.Is(err, io.ErrNoProgress) {
		return fmt.Errorf("object %s: %w: %w", name, backup.ErrDamaged, err)
	}
	return lines.Err()
}

// index returns the index of a pack, which it downloads on first use. withSlots also stores the slots in the
// scratch file. The caller must have called useIndexes.
func (b *Backup) index(ctx context.Context, pack uint32, withSlots bool) (*loadedIndex, error) {
	loaded, p := &b.indexes[pack], b.packs[pack]
	loaded.mu.Lock()
	defer loaded.mu.Unlock()
	framesSuffice := loaded.frames != nil && !withSlots
	if loaded.hasSlots || framesSuffice {
		return loaded, nil
	}
	select {
	case b.loading <- struct{}{}:
		defer func() { <-b.loading }()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	x, _, err := readIndex(ctx, b.repository, p.Name())
	if err != nil {
		return nil, &PackError{Pack: p, Err: err}
	}
	if x.Data != p.Data || len(x.slots) != int(p.Blocks) {
		err := fmt.Errorf("object %s: %w: it describes another pack", p.Index.Object, backup.ErrDamaged)
		return nil, &PackError{Pack: p, Err: err}
	}
	if loaded.frames == nil {
		loaded.frameBlocks, loaded.frames = x.FrameBlocks, x.frames
		b.loaded.Add(int64(p.Blocks))
	}
	if withSlots {
		loaded.offset, err = b.scratch.appendSlots(b.ScratchDir, x.slots)
		loaded.hasSlots = err == nil
	}
	return loaded, err
}

// Digests returns the digest of each block of one of the backup's files. It downloads indexes, which it caches, but no
// blocks. It returns an error if an index cannot be read or stored in the temporary file.
func (b *Backup) Digests(ctx context.Context, f File) ([]Digest, error) {
	digests := make([]Digest, f.Blocks())
	for i := range digests {
		digests[i] = zeroDigest
	}
	return digests, b.eachDigest(ctx, f.Extents, func(e Extent, i uint32, d Digest) { digests[e.Block+i] = d })
}

// eachDigest calls each with the digest of every block of the extents, in no particular order. i is the block's
// position within its extent.
func (b *Backup) eachDigest(ctx context.Context, extents []Extent, each func(e Extent, i uint32, d Digest)) error {
	byPack := map[uint32][]Extent{}
	for _, e := range extents {
		byPack[e.Pack] = append(byPack[e.Pack], e)
	}
	defer b.useIndexes()()
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(b.repository.SmallReads())
	for pack := range byPack {
		group.Go(func() error {
			// Load the slots of all packs into the scratch file first.
			_, err := b.index(ctx, pack, true)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	for pack, extents := range byPack {
		loaded := &b.indexes[pack]
		// One read covers the slots of all extents in the pack.
		first, end := extents[0].Slot, uint32(0)
		for _, e := range extents {
			first, end = min(first, e.Slot), max(end, e.Slot+e.Count)
		}
		rows, err := b.scratch.readSlots(loaded.offset, first, end-first)
		if err != nil {
			return err
		}
		for _, e := range extents {
			for i := range e.Count {
				each(e, i, rows.at(e.Slot+i-first).Digest)
			}
		}
	}
	return nil
}
