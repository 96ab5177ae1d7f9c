package blocks

import (
	"fmt"
	"hash/crc32"
	"io"
	"slices"

	"github.com/ramhq/ram/pg"
)

// firstLSN is a lower bound for the position of a WAL record, because the first segment is never used. Lower values mark
// pages that were not logged.
const firstLSN = pg.LSN(pg.MB)

// PartSize is the size in bytes of the parts of a file, which can be stored concurrently. The last part may be shorter.
const PartSize = partBlocks * Size

const partBlocks = 4096

// Source is a file to store.
type Source struct {
	// Path is as in File.
	Path string
	Size int64 // bytes
	// Content must supply all bytes before Size. It is read in whole blocks, except at the end of the file.
	Content io.ReaderAt
	// Unchanged, if not nil, reports whether the parent's copy of a block is valid for the new backup. Such a block is
	// read only if the parent lacks it, or if compaction stores it again.
	Unchanged func(block uint32) bool
}

// Parts returns the number of parts of a file with the given size in bytes. An empty file has one.
func Parts(size int64) int { return int(max(size-1, 0)/PartSize) + 1 }

// Part describes where a part of a file is stored.
type Part struct {
	size   int64  // bytes
	crc32c uint32 // of the stored blocks, which can differ from the source's if pages were reused by their LSN
	runs   []run
	// changed is the number of the parent's blocks that were replaced, which determines how much later backups compact.
	changed int64
}

// run is an Extent whose pack has no number yet.
type run struct {
	location
	block, count uint32
}

// AddFile stores all parts of a file, and adds it to the map. It returns the errors of Store.
func (w *Writer) AddFile(path string, size int64, content io.ReaderAt) error {
	parts, err := w.StoreAll(Source{Path: path, Size: size, Content: content})
	if err != nil {
		return err
	}
	return w.AddParts(path, parts)
}

// StoreAll stores all parts of a file, one after another. It is otherwise like Store.
func (w *Writer) StoreAll(s Source) (parts []Part, err error) {
	for n := range Parts(s.Size) {
		part, err := w.Store(s, n)
		if err != nil {
			return nil, err
		}
		parts = append(parts, part)
	}
	return parts, nil
}

// Store stores those blocks of a part of a file that differ from the parent's at the same position. Parts are numbered
// from 0. Store returns an error if the path or size is invalid, if the content cannot be read, or if the blocks cannot be
// stored.
//
// Store may be called concurrently, also with the Add methods. Each concurrent call writes to its own pack, and needs up to
// 30 MB of memory until Finish.
func (w *Writer) Store(s Source, number int) (Part, error) {
	if err := checkFile(s.Path, s.Size); err != nil {
		return Part{}, err
	}
	p := &partWriter{Writer: w, lane: w.packs.acquire(), source: s, first: uint32(number) * partBlocks}
	defer w.packs.release(p.lane)
	p.part.size = min(s.Size-int64(number)*PartSize, PartSize)
	if err := p.findCandidates(); err != nil {
		return Part{}, err
	}
	for start := 0; start < len(p.blocks); {
		end := start
		for end < len(p.blocks) && end-start < bufferBlocks && p.mustRead(end) {
			end++
		}
		if err := p.read(start, end); err != nil {
			return Part{}, err
		}
		start = max(end, start+1)
	}
	return p.finish(), nil
}

// AddParts adds a file to the map. parts must be the results of Store for all parts of the file, in order. The map lists
// files in the order of these calls, which should be the same in every backup, because compaction continues from a
// position in the map.
func (w *Writer) AddParts(path string, parts []Part) error {
	f := File{Path: path}
	for _, part := range parts {
		f.Size += part.size
		f.CRC32C = concat(f.CRC32C, part.crc32c, part.size)
		w.changed += part.changed
		for _, r := range part.runs {
			w.stored += int64(r.count)
			f.Extents = appendExtent(f.Extents, Extent{Block: r.block, Count: r.count, Pack: w.number(r.pack), Slot: r.slot})
		}
	}
	w.size += f.Size
	return w.mapLines.Encode(encodeFile(f))
}

// appendExtent appends next, or extends the last extent if next continues it.
func appendExtent(extents []Extent, next Extent) []Extent {
	if len(extents) == 0 {
		return append(extents, next)
	}
	last := &extents[len(extents)-1]
	if last.Pack != next.Pack || last.Block+last.Count != next.Block || last.Slot+last.Count != next.Slot {
		return append(extents, next)
	}
	last.Count += next.Count
	return extents
}

// partWriter stores one part of a file.
type partWriter struct {
	*Writer
	lane   *lane
	source Source
	first  uint32 // the number of the part's first block in the file
	// blocks initially holds the parent's blocks. Each is replaced when the source's block at that position is stored.
	blocks    []candidate
	oldSize   int64 // of the parent's version of the file, in bytes; zero if there is none
	byLSN     bool  // a page with the parent's LSN can be reused even if its bytes differ
	resumable map[slot]location
	tail      uint32 // the CRC of a short last block
	part      Part
}

// findCandidates sets each block to the parent's block at its position, or else to zeros.
func (p *partWriter) findCandidates() (err error) {
	path := p.source.Path
	p.blocks = p.lane.candidates[:File{Size: p.part.size}.Blocks()]
	for i := range p.blocks {
		p.blocks[i] = candidate{digest: zeroDigest}
	}
	p.resumable, err = p.leftovers.of(p.ctx, path, p.first, uint32(len(p.blocks)))
	if err != nil || p.parent == nil {
		return err
	}
	old, err := p.parent.file(path)
	if err != nil {
		return err
	}
	p.oldSize = old.Size
	// A partially written page has the same LSN as the complete page, so LSNs are compared only if both versions of the
	// file consist of whole pages. A backup can read a partial page while CREATE DATABASE copies the file. Pages of
	// the free space map and the visibility map change without a new LSN.
	p.byLSN = p.trustLSNs && p.hasWholePages() && pg.IsMainFork(path)
	if err := p.parent.fill(p.ctx, old, p.first, p.blocks); err != nil {
		return err
	}
	p.compaction.mark(path, p.first, p.blocks)
	return nil
}

func (p *partWriter) hasWholePages() bool { return p.source.Size%Size == 0 && p.oldSize%Size == 0 }

// mustRead reports whether the source has to supply a block. i is the block's position in the part.
func (p *partWriter) mustRead(i int) bool {
	if p.source.Unchanged == nil || !p.hasWholePages() {
		return true
	}
	block := p.first + uint32(i)
	if int64(block) >= p.oldSize/Size {
		return true // the parent lacks the block
	}
	if p.blocks[i].lost || p.blocks[i].rewrite {
		return true
	}
	return !p.source.Unchanged(block)
}

// read reads and stores the blocks from start up to end, which are positions in the part.
func (p *partWriter) read(start, end int) error {
	if start == end {
		return nil
	}
	content := p.lane.buffer[:min(int64(end)*Size, p.part.size)-int64(start)*Size]
	if n, err := p.source.Content.ReadAt(content, (int64(p.first)+int64(start))*Size); n < len(content) {
		return fmt.Errorf("read %s: %w", p.source.Path, err)
	}
	i := start
	for data := range slices.Chunk(content, Size) {
		if len(data) < Size {
			// A short block is digested and stored with a padding of zeros, which the file's CRC must not cover.
			p.tail = crc32.Checksum(data, castagnoli)
			data = append(slices.Clip(data), zeroBlock[len(data):]...)
		}
		if err := p.put(i, data); err != nil {
			return err
		}
		i++
	}
	return nil
}

// put stores a block unless the parent's block at the same position can be reused.
func (p *partWriter) put(i int, data []byte) error {
	digest, old := Sum(data), p.blocks[i]
	if old.pack == nil {
		return p.store(i, digest, data)
	}
	same := old.digest == digest || (p.byLSN && p.samePage(old.digest, digest))
	if same && !old.rewrite {
		return nil
	}
	if !same {
		p.part.changed++
	}
	return p.store(i, digest, data)
}

// samePage reports whether no WAL record has modified a page since the parent stored it. See TrustPageLSNs.
func (p *partWriter) samePage(old, current Digest) bool {
	if old.LSN != current.LSN || old.AllVisible != current.AllVisible {
		return false
	}
	// A page that was modified after the parent's start may be torn in the parent.
	return old.LSN >= firstLSN && old.LSN <= p.parent.entry.StartLSN
}

// store sets the location of a block. It writes the block to a new pack, unless the block contains only zeros or an
// interrupted backup has already stored it.
func (p *partWriter) store(i int, digest Digest, data []byte) (err error) {
	s := slot{Digest: digest, block: p.first + uint32(i)}
	at, found := p.resumable[s]
	if !found && digest != zeroDigest {
		at, err = p.lane.add(p.source.Path, s, data)
	}
	p.blocks[i] = candidate{location: at, digest: digest}
	return err
}

// finish returns the part, after all blocks have been stored.
func (p *partWriter) finish() Part {
	part := p.part
	for i, c := range p.blocks {
		if rest := part.size - int64(i)*Size; rest < Size {
			part.crc32c = concat(part.crc32c, p.tail, rest)
		} else {
			part.crc32c = concat(part.crc32c, c.digest.CRC, Size)
		}
		if c.pack != nil {
			part.runs = appendToRuns(part.runs, p.first+uint32(i), c.location)
		}
	}
	return part
}

// appendToRuns appends a run for a block, or extends the last run if the block continues it.
func appendToRuns(runs []run, block uint32, at location) []run {
	if len(runs) > 0 {
		last := &runs[len(runs)-1]
		if last.pack == at.pack && last.block+last.count == block && last.slot+last.count == at.slot {
			last.count++
			return runs
		}
	}
	return append(runs, run{location: at, block: block, count: 1})
}
