package blocks

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg/backup"
)

// Request selects blocks of one of a backup's files.
type Request struct {
	File File
	// Blocks are block numbers in ascending order, all of which are written. If Blocks is nil, the whole file is read,
	// but blocks that contain only zeros are not written.
	Blocks []uint32
	// To receives the blocks at their offsets in the file, concurrently and in any order. Nothing is written beyond the
	// size of the file.
	To io.WriterAt
}

// piece is a run of blocks that is requested from one pack.
type piece struct {
	Extent
	request int
}

// maxJobFrames limits the frames that one worker reads at a time, so that the workers finish at about the same time.
const maxJobFrames = 256

// job is a set of frames of one pack, with the pieces that they contain.
type job struct {
	pack    uint32
	index   *loadedIndex
	numbers []uint32 // the frame numbers
	frames  []backup.Frame
	pieces  [][]piece // parallel to frames; no piece extends beyond its frame
}

// checkFrame returns backup.ErrDamaged unless the content of the job's i-th frame has the size that the index implies.
func (j job) checkFrame(pack backup.Pack, i int, content []byte) error {
	first := j.numbers[i] * j.index.frameBlocks
	if int64(len(content)) != int64(min(j.index.frameBlocks, pack.Blocks-first))*Size {
		return fmt.Errorf("object %s: %w: a frame has %d bytes", pack.Data.Object, backup.ErrDamaged, len(content))
	}
	return nil
}

// CheckPacks returns backup.ErrDamaged unless the blocks of every pack are where its index places them. It downloads
// each index and the last frame of each pack. If an earlier frame is short, then either the number of frames is wrong
// or the last frame is too long.
func (b *Backup) CheckPacks(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(b.repository.SmallReads())
	for n, pack := range b.packs {
		group.Go(func() error {
			defer b.useIndexes()()
			index, err := b.index(ctx, uint32(n), false)
			if err != nil || pack.Blocks == 0 {
				return err
			}
			j := planPack(uint32(n), index, []piece{{Extent: Extent{Slot: pack.Blocks - 1, Count: 1}}})[0]
			return b.repository.ReadFrames(ctx, pack.Data, j.frames, func(i int, content []byte) error {
				return j.checkFrame(pack, i, content)
			})
		})
	}
	return group.Wait()
}

// Read downloads the frames that contain the requested blocks, using up to workers goroutines, and writes the blocks.
// Whole files are verified against their CRC-32C, and single blocks against their digests. A mismatch is
// backup.ErrDamaged. After an error, the written data must be discarded.
//
// Each call reads each pack once, so files should be requested in large batches. Memory use is proportional to the
// number of extents and frames.
func (b *Backup) Read(ctx context.Context, requests []Request, workers int) error {
	defer b.useIndexes()()
	jobs, err := b.plan(ctx, requests)
	if err != nil {
		return err
	}
	r := &reading{backup: b, requests: requests, changes: make([]uint32, len(requests))}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(max(workers, 1))
	for _, j := range jobs {
		group.Go(func() error { return r.run(ctx, j) })
	}
	if err := group.Wait(); err != nil {
		return err
	}
	for i, request := range requests {
		if err := r.finish(request, r.changes[i]); err != nil {
			return err
		}
	}
	return nil
}

// plan groups the requested blocks by pack and frame.
func (b *Backup) plan(ctx context.Context, requests []Request) ([]job, error) {
	byPack, withSlots := map[uint32][]piece{}, false
	for i, r := range requests {
		extents, _, err := r.selection()
		if err != nil {
			return nil, err
		}
		for _, e := range extents {
			byPack[e.Pack] = append(byPack[e.Pack], piece{e, i})
		}
		// Only single blocks are verified against their digests.
		withSlots = withSlots || r.Blocks != nil
	}
	// Pack names begin with the time of the backup, so this sorts the newest packs first. The gaps between the runs of
	// a pack are filled by blocks from newer packs. In this order the files are therefore completed from front to back,
	// and the caller can start writeback early.
	packs := slices.SortedFunc(maps.Keys(byPack), func(x, y uint32) int {
		return cmp.Compare(b.packs[y].Data.Object, b.packs[x].Data.Object)
	})
	jobs := make([][]job, len(packs))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(b.repository.SmallReads())
	for i, pack := range packs {
		group.Go(func() error {
			index, err := b.index(ctx, pack, withSlots)
			if err != nil {
				return err
			}
			jobs[i] = planPack(pack, index, byPack[pack])
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	return slices.Concat(jobs...), nil
}

// selection returns the extents of the requested blocks, and the elements of Blocks that contain only zeros.
func (r Request) selection() (extents []Extent, zeros []uint32, err error) {
	if r.Blocks == nil {
		return r.File.Extents, nil, nil
	}
	rest := r.File.Extents
	for i, block := range r.Blocks {
		outOfOrder := i > 0 && block <= r.Blocks[i-1]
		if block >= r.File.Blocks() || outOfOrder {
			return nil, nil, fmt.Errorf("block %d of %q is out of range or out of order", block, r.File.Path)
		}
		for len(rest) > 0 && rest[0].Block+rest[0].Count <= block {
			rest = rest[1:]
		}
		if len(rest) == 0 || rest[0].Block > block {
			zeros = append(zeros, block) // no extent contains the block
			continue
		}
		extents = appendExtent(extents, Extent{Block: block, Count: 1, Pack: rest[0].Pack, Slot: rest[0].Slot + block - rest[0].Block})
	}
	return extents, zeros, nil
}

// planPack splits pieces at the boundaries of frames, and divides the frames into jobs.
func planPack(pack uint32, index *loadedIndex, pieces []piece) (jobs []job) {
	byFrame := make([][]piece, len(index.frames))
	for _, p := range pieces {
		for p.Count > 0 {
			frame := p.Slot / index.frameBlocks
			head := p // the part of the piece in this frame
			head.Count = min(p.Count, index.frameBlocks-p.Slot%index.frameBlocks)
			byFrame[frame] = append(byFrame[frame], head)
			p.Block += head.Count
			p.Slot += head.Count
			p.Count -= head.Count
		}
	}
	offset := int64(0)
	for number, size := range index.frames {
		if len(byFrame[number]) > 0 {
			if len(jobs) == 0 || len(jobs[len(jobs)-1].frames) == maxJobFrames {
				jobs = append(jobs, job{pack: pack, index: index})
			}
			j := &jobs[len(jobs)-1]
			j.numbers = append(j.numbers, uint32(number))
			j.pieces = append(j.pieces, byFrame[number])
			j.frames = append(j.frames, backup.Frame{Offset: offset, Size: int64(size)})
		}
		offset += int64(size)
	}
	return jobs
}

// reading is the state of one call of Read.
type reading struct {
	backup   *Backup
	requests []Request

	mu      sync.Mutex
	changes []uint32 // for each request, the sum of crcChange over the pieces written so far
}

// run downloads the frames of a job and writes their pieces. It returns a *PackError unless the failure is local, in
// the scratch file or the destination, because callers may mark the pack of such an error as damaged.
func (r *reading) run(ctx context.Context, j job) error {
	pack := r.backup.packs[j.pack]
	var localErr error
	err := r.backup.repository.ReadFrames(ctx, pack.Data, j.frames, func(i int, content []byte) error {
		if err := j.checkFrame(pack, i, content); err != nil {
			return err
		}
		first := j.numbers[i] * j.index.frameBlocks
		for _, p := range j.pieces[i] {
			blocks := content[(p.Slot-first)*Size:][:p.Count*Size]
			if r.requests[p.request].Blocks != nil {
				// Single blocks cannot be checked against the file's CRC.
				var rows slotRows
				if rows, localErr = r.backup.scratch.readSlots(j.index.offset, p.Slot, p.Count); localErr != nil {
					return localErr
				}
				for n := range p.Count {
					if Sum(blocks[n*Size:][:Size]) != rows.at(n).Digest {
						return fmt.Errorf("object %s: %w: block %d does not match its digest", pack.Data.Object,
							backup.ErrDamaged, p.Slot+n)
					}
				}
			}
			if localErr = r.write(p, blocks); localErr != nil {
				return localErr
			}
		}
		return nil
	})
	if err != nil && localErr == nil {
		return &PackError{Pack: pack, Err: err}
	}
	return err
}

// write writes a piece without the padding of a short last block. For a whole file, it also records how the piece
// changes the CRC of a file of zeros. finish can thus verify pieces that arrive in any order.
func (r *reading) write(p piece, blocks []byte) error {
	request, offset := &r.requests[p.request], int64(p.Block)*Size
	blocks = blocks[:min(int64(len(blocks)), request.File.Size-offset)]
	if request.Blocks == nil {
		change := crcChange(blocks, request.File.Size-offset-int64(len(blocks)))
		r.mu.Lock()
		r.changes[p.request] ^= change
		r.mu.Unlock()
	}
	_, err := request.To.WriteAt(blocks, offset)
	return err
}

// finish verifies a whole file, or writes the requested blocks that contain only zeros.
func (r *reading) finish(request Request, change uint32) error {
	f := request.File
	if sum := crcOfZeros(f.Size) ^ change; request.Blocks == nil && sum != f.CRC32C {
		return fmt.Errorf("%w: file %q has CRC32C %08x, the map lists %08x", backup.ErrDamaged, f.Path, sum, f.CRC32C)
	}
	_, zeros, _ := request.selection()
	for _, block := range zeros {
		offset := int64(block) * Size
		if _, err := request.To.WriteAt(zeroBlock[:min(Size, f.Size-offset)], offset); err != nil {
			return err
		}
	}
	return nil
}

// Buffer is an io.WriterAt that collects the blocks of a Request in memory.
type Buffer struct {
	Blocks []uint32 // as in the request
	Data   []byte   // Size bytes for each of Blocks
}

// WriteAt implements io.WriterAt for the writes of Backup.Read. It returns an error if the block at offset is not in
// Blocks.
func (b *Buffer) WriteAt(p []byte, offset int64) (int, error) {
	i, found := slices.BinarySearch(b.Blocks, uint32(offset/Size))
	if !found {
		return 0, fmt.Errorf("block %d was not requested", offset/Size)
	}
	return copy(b.Data[i*Size:], p), nil
}
