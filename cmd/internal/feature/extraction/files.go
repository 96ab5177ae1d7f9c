package extraction

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"io/fs"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/blocks"
	"github.com/ramhq/ram/pg/backup/restore"
	"github.com/ramhq/ram/pg/instance/extract"
	"github.com/ramhq/ram/reconcile/state"
)

// openFiles returns the files of a backup for an extraction. It returns an error if the backup is unusable or its block
// map cannot be read. Otherwise the caller must call release.
func openFiles(ctx context.Context, r *backup.Repository, e backup.Entry) (files extract.Backup, release func(), err error) {
	from, err := blocks.Open(ctx, r, e)
	if err != nil {
		return nil, nil, err
	}
	m := &mappedFiles{from: from, sizes: map[string]int64{}, small: map[string]blocks.File{}}
	for f, err := range from.Files(ctx) {
		if err != nil {
			from.Close()
			return nil, nil, err
		}
		if f.Dir {
			continue
		}
		if m.sizes[f.Path] = f.Size; len(f.Extents) <= maxCachedExtents {
			m.small[f.Path] = f
		}
	}
	return m, from.Close, nil
}

// mappedFiles implements extract.Backup on a backup with a block map.
type mappedFiles struct {
	from  *blocks.Backup
	sizes map[string]int64
	small map[string]blocks.File // the files with at most maxCachedExtents extents
}

const (
	// maxCachedExtents limits the extents of a cached file, so that memory use is proportional to the number of files.
	// Files with more extents are looked up in the block map when they are opened.
	maxCachedExtents = 32
	// chunkBlocks is the number of blocks of a file that are in memory at a time.
	chunkBlocks = 2048
	// catalogWorkers is the number of concurrent downloads for one chunk.
	catalogWorkers = 4
)

// Sizes implements extract.Backup.
func (m *mappedFiles) Sizes() map[string]int64 { return m.sizes }

// Open implements extract.Files.
func (m *mappedFiles) Open(ctx context.Context, path string) (io.ReadCloser, error) {
	if f, ok := m.small[path]; ok {
		return io.NopCloser(&fileReader{ctx: ctx, from: m.from, file: f}), nil
	}
	if _, exists := m.sizes[path]; exists {
		for f, err := range m.from.Files(ctx) {
			if err != nil || f.Path == path {
				return io.NopCloser(&fileReader{ctx: ctx, from: m.from, file: f}), err
			}
		}
	}
	return nil, fmt.Errorf("%s in the backup: %w", path, fs.ErrNotExist)
}

// fileReader reads a file of a backup in chunks.
type fileReader struct {
	ctx    context.Context
	from   *blocks.Backup
	file   blocks.File
	next   uint32 // the first block after the chunk
	unread bytes.Reader
}

func (r *fileReader) Read(p []byte) (int, error) {
	if r.unread.Len() == 0 && r.next < r.file.Blocks() {
		end := min(r.next+chunkBlocks, r.file.Blocks())
		chunk := &blocks.Buffer{Data: make([]byte, (end-r.next)*blocks.Size)}
		for block := r.next; block < end; block++ {
			chunk.Blocks = append(chunk.Blocks, block)
		}
		request := blocks.Request{File: r.file, To: chunk}
		if r.file.Blocks() > chunkBlocks { // reading a whole file does not need the digests of its blocks
			request.Blocks = chunk.Blocks
		}
		if err := r.from.Read(r.ctx, []blocks.Request{request}, catalogWorkers); err != nil {
			return 0, err
		}
		r.unread.Reset(chunk.Data[:min(int64(len(chunk.Data)), r.file.Size-int64(r.next)*blocks.Size)])
		r.next = end
	}
	return r.unread.Read(p)
}

// fetchOptions returns the options that restore the selected files of a backup. The caller adds the destination.
func fetchOptions(r *backup.Repository, e backup.Entry, s *extract.Selection) restore.Options {
	o := restore.Options{Repository: r, Entry: e}
	if !s.IsWhole() {
		o.Select = func(path string, _ int64) restore.Choice {
			if s.Contains(path) {
				return restore.Whole
			}
			// The file gets its size, but no content.
			return restore.Sparse
		}
	}
	return o
}

// estimate predicts the cost of an extraction, without the WAL.
type estimate struct {
	// Download is the number of stored bytes to read, and Size the size of the restored files.
	Download, Size pg.Bytes
	// Whole is set if the backup can only be restored as a whole. Found is set unless the object is known to be absent
	// from the backup.
	Whole, Found bool
}

// estimateOf reads the system catalogs in a backup to predict the cost of an extraction. It returns an error if
// the backup is unusable, or its block map or catalogs cannot be read.
func estimateOf(ctx context.Context, r *backup.Repository, entry backup.Entry, e state.Extraction) (estimate, error) {
	files, release, err := openFiles(ctx, r, entry)
	if err != nil {
		return estimate{}, err
	}
	defer release()
	s, err := extract.Select(ctx, files, e.Object, e.IsDump())
	if err != nil {
		return estimate{}, err
	}
	if s.IsWhole() {
		return estimate{Download: pg.Bytes(entry.Stored), Size: pg.Bytes(entry.Size), Whole: true, Found: true}, nil
	}
	download, err := restore.DownloadSize(ctx, fetchOptions(r, entry, s))
	return estimate{Download: download, Size: s.Size(), Found: s.Found}, err
}
