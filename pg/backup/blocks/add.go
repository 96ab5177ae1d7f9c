package blocks

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// firstLSN is a lower bound for the position of a WAL record, because the first segment is never used. Lower values mark
// pages that were not logged.
const firstLSN = pg.LSN(pg.MB)

// fileWriter adds one file to a backup.
type fileWriter struct {
	*Writer
	file File
	old  File // the parent's version, if there is one
	// blocks initially holds the parent's blocks. Each is replaced when the new file's block at that position is
	// stored.
	blocks    []candidate
	resumable map[slot]location
}

// beginFile returns the writer for a file. found reports whether the parent has it. Each block starts as the parent's
// block at that position, or else as zeros.
func (w *Writer) beginFile(path string, size int64) (f *fileWriter, found bool, err error) {
	if err := checkFile(path, size); err != nil {
		return nil, false, err
	}
	f = &fileWriter{Writer: w, file: File{Path: path, Size: size}}
	w.candidates = slices.Grow(w.candidates[:0], int(f.file.Blocks()))
	f.blocks = w.candidates[:f.file.Blocks()]
	for i := range f.blocks {
		f.blocks[i] = candidate{digest: zeroDigest}
	}
	f.resumable, err = w.leftovers.of(w.ctx, path)
	if err != nil || w.parent == nil {
		return f, false, err
	}
	f.old, found, err = w.parent.file(path)
	if err != nil {
		return nil, false, err
	}
	err = w.parent.fill(w.ctx, f.old, f.blocks)
	w.compaction.mark(path, f.blocks)
	return f, found, err
}

// AddFile adds a file by reading size bytes from content. It stores the blocks that differ from those at the same
// position in the parent, and returns the CRC-32C of the content. It returns an error if the path or size is invalid,
// if content is too short, or if the blocks cannot be stored.
func (w *Writer) AddFile(path string, size int64, content io.Reader) (crc32c uint32, err error) {
	f, _, err := w.beginFile(path, size)
	if err != nil {
		return 0, err
	}
	// A partially written page has the same LSN as the complete page, so LSNs are compared only if both versions of the
	// file consist of whole pages. A backup can read a partial page while CREATE DATABASE copies the file. Pages of
	// the free space map and the visibility map change without a new LSN.
	wholePages := size%Size == 0 && f.old.Size%Size == 0
	byLSN := w.trustLSNs && wholePages && pg.IsMainFork(path)
	var tail uint32 // the CRC of a short last block
	for block, rest := uint32(0), size; rest > 0; {
		read := w.buffer[:min(rest, int64(len(w.buffer)))]
		if _, err := io.ReadFull(content, read); err != nil {
			return 0, fmt.Errorf("read %s: %w", path, err)
		}
		rest -= int64(len(read))
		for data := range slices.Chunk(read, Size) {
			digest := Sum(data)
			if len(data) == Size {
				// concat computes the CRC of two consecutive pieces from their CRCs.
				crc32c = concat(crc32c, digest.CRC, Size)
			} else {
				// A short block is digested and stored with a padding of zeros, which the file's CRC must not cover.
				tail = crc32.Checksum(data, castagnoli)
				crc32c = concat(crc32c, tail, int64(len(data)))
				data = append(slices.Clip(data), zeroBlock[len(data):]...)
			}
			if err := f.put(block, digest, data, byLSN); err != nil {
				return 0, err
			}
			block++
		}
	}
	return crc32c, f.finish(tail)
}

// AddChanges adds a file of the given length in blocks. content supplies only some blocks. changed lists the numbers of
// the supplied blocks in ascending order. Any other block is taken from the parent if its number is below keep and the
// parent has it, and is otherwise filled with zeros.
//
// CanInherit must be true. AddChanges returns an error if the parent lacks the file or any of its blocks, or if changed
// is out of range or out of order.
func (w *Writer) AddChanges(path string, blocks, keep uint32, changed []uint32, content io.Reader) error {
	f, found, err := w.beginFile(path, int64(blocks)*Size)
	if err != nil {
		return err
	}
	if !found || slices.ContainsFunc(f.blocks, func(c candidate) bool { return c.lost }) {
		return fmt.Errorf("the previous backup does not have all of %s; take a full backup", path)
	}
	// pending lists the blocks to store next. Blocks that compaction rewrites are read from the repository in batches.
	// Changed blocks are stored between them in block order, so that a rewritten region is contiguous.
	var pending, moved []uint32
	for block := range blocks {
		switch c := &f.blocks[block]; {
		case len(changed) > 0 && changed[0] == block:
			pending, changed = append(pending, block), changed[1:]
			if c.pack != nil {
				w.changed++
			}
			*c = candidate{digest: zeroDigest}
		case block >= keep:
			// The relation was truncated, so the parent's block is obsolete.
			*c = candidate{digest: zeroDigest}
		case c.pack != nil && w.compaction.rewrites(*c):
			pending, moved = append(pending, block), append(moved, block)
		}
		// Limit the blocks that are fetched into memory at a time.
		if len(moved) == regionBlocks || block == blocks-1 {
			if err := f.storePending(pending, moved, content); err != nil {
				return err
			}
			pending, moved = pending[:0], moved[:0]
		}
	}
	if len(changed) > 0 {
		return fmt.Errorf("block %d of %s is out of range or out of order", changed[0], path)
	}
	return f.finish(0)
}

// storePending stores the blocks in pending. It reads the subset in moved from the parent, and the others from content.
func (f *fileWriter) storePending(pending, moved []uint32, content io.Reader) error {
	fetched, err := f.fetch(moved)
	if err != nil {
		return err
	}
	for _, block := range pending {
		data := f.buffer[:Size]
		if len(moved) > 0 && moved[0] == block {
			data = fetched[:Size]
			fetched = fetched[Size:]
			moved = moved[1:]
		} else if _, err := io.ReadFull(content, data); err != nil {
			return fmt.Errorf("read %s: %w", f.file.Path, err)
		}
		if err := f.store(block, Sum(data), data); err != nil {
			return err
		}
	}
	return nil
}

// concurrentFetches is the number of packs from which compaction reads concurrently.
const concurrentFetches = 8

// fetch returns blocks of the parent's version of the file. If a pack turns out to be damaged, fetch marks it in the
// repository, so that the next backup does not depend on that pack.
func (f *fileWriter) fetch(blocks []uint32) ([]byte, error) {
	if len(blocks) == 0 {
		return nil, nil
	}
	to := &Buffer{Blocks: blocks, Data: make([]byte, len(blocks)*Size)}
	err := f.parent.Read(f.ctx, []Request{{File: f.old, Blocks: blocks, To: to}}, concurrentFetches)
	if failed, ok := errors.AsType[*PackError](err); ok && errors.Is(err, backup.ErrDamaged) {
		err = errors.Join(err, f.repository.MarkDamaged(f.ctx, failed.Pack.Data.Object, err))
	}
	return to.Data, err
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

// put stores a block unless the parent's block at the same position can be reused. With byLSN, a page with the same LSN
// can be reused even if its bytes differ. f.changed counts the replaced blocks, which determine how much later backups
// compact.
func (f *fileWriter) put(block uint32, digest Digest, data []byte, byLSN bool) error {
	if old := f.blocks[block]; old.pack != nil {
		same := old.digest == digest || (byLSN && f.samePage(old.digest, digest))
		if same && !f.compaction.rewrites(old) {
			return nil
		}
		if !same {
			f.changed++
		}
	}
	return f.store(block, digest, data)
}

// samePage reports whether no WAL record has modified a page since the parent stored it. See TrustPageLSNs.
func (f *fileWriter) samePage(old, current Digest) bool {
	if old.LSN != current.LSN || old.AllVisible != current.AllVisible {
		return false
	}
	// A page that was modified after the parent's start may be torn in the parent.
	return old.LSN >= firstLSN && old.LSN <= f.parent.entry.StartLSN
}

// store sets the location of a block. It writes the block to a new pack, unless the block contains only zeros or an
// interrupted backup has already stored it.
func (f *fileWriter) store(block uint32, digest Digest, data []byte) (err error) {
	s := slot{Digest: digest, block: block}
	at, found := f.resumable[s]
	if !found && digest != zeroDigest {
		at, err = f.packs.add(f.file.Path, s, data)
	}
	f.blocks[block] = candidate{location: at, digest: digest}
	return err
}

// finish adds the file to the map. tail is the CRC of a short last block.
func (f *fileWriter) finish(tail uint32) error {
	// The CRC is that of the stored blocks, which can differ from the source's if pages were reused by their LSN.
	for i, c := range f.blocks {
		if rest := f.file.Size - int64(i)*Size; rest < Size {
			f.file.CRC32C = concat(f.file.CRC32C, tail, rest)
		} else {
			f.file.CRC32C = concat(f.file.CRC32C, c.digest.CRC, Size)
		}
		if c.pack != nil {
			f.stored++
			f.file.Extents = appendBlock(f.file.Extents, uint32(i), f.number(c.pack), c.slot)
		}
	}
	f.size += f.file.Size
	return f.mapLines.Encode(encodeFile(f.file))
}
