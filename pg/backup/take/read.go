package take

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ramhq/ram/pg"
)

// fileReader reads a file that the server may be writing. It verifies the checksums of pages, and paces the backup.
type fileReader struct {
	*copier
	ctx  context.Context
	path string
	file *os.File // nil if the file has been removed
	done int64    // the bytes that have been read

	hasChecksums bool
	firstPage    uint32 // the number of the file's first page in its fork
}

// ReadAt implements io.ReaderAt. The bytes beyond the end of the file are zeros, because the file has been truncated since
// its size was taken, and recovery repeats that truncation. A damaged page is recorded, and is not an error.
func (r *fileReader) ReadAt(p []byte, offset int64) (int, error) {
	n, err := r.readPadded(p, offset)
	if err != nil {
		return 0, err
	}
	if r.hasChecksums {
		// A file that is being copied or extended can end within a page.
		size := r.source.pageSize
		for page := range slices.Chunk(p[:n-n%size], size) {
			if err := r.verify(page, offset); err != nil {
				return 0, err
			}
			offset += int64(size)
		}
	}
	if err := r.pacer.Wait(r.ctx, len(p)); err != nil {
		return 0, err
	}
	r.done += int64(len(p))
	r.progress.add(int64(len(p)))
	return len(p), nil
}

// readPadded fills p, and returns the number of bytes that the file has supplied.
func (r *fileReader) readPadded(p []byte, offset int64) (n int, err error) {
	if r.file != nil {
		n, err = r.file.ReadAt(p, offset)
	}
	clear(p[n:])
	if errors.Is(err, io.EOF) {
		return n, nil
	}
	return n, err
}

// rereadDelays precede the attempts to read a page or the control file again after a wrong checksum. A read that overlaps
// with a write can return parts of both versions, and the kernel can suspend a write in the middle.
var rereadDelays = []time.Duration{0, 10 * time.Millisecond, 500 * time.Millisecond}

// verify records a page as damaged if its checksum stays wrong. It may replace the page with a later version.
func (r *fileReader) verify(page []byte, offset int64) error {
	block := offset / int64(len(page))
	if pg.PageIsValid(page, r.firstPage+uint32(block)) {
		return nil
	}
	delays := rereadDelays
	if r.damage.pages.Load() > 0 {
		delays = delays[:1] // the backup fails anyway, and there may be millions of such pages
	}
	for _, delay := range delays {
		if err := sleep(r.ctx, delay); err != nil {
			return err
		}
		n, err := r.readPadded(page, offset)
		if err != nil {
			return err
		}
		if n < len(page) || pg.PageIsValid(page, r.firstPage+uint32(block)) {
			return nil
		}
		if pg.PageLSN(page) >= r.start.lsn {
			// The backup's WAL has an image of the whole page, unless the LSN itself is damaged.
			r.damage.excuse(excusedPage{path: r.path, block: block, lsn: pg.PageLSN(page)})
			return nil
		}
	}
	r.recordDamage(r.path, block)
	return nil
}

// maxControlSize is the size of the control file, PG_CONTROL_FILE_SIZE.
const maxControlSize = 8192

// readControlFile returns the content of the control file, and checks that it belongs to the backup. A file in an unknown
// format is not checked.
func (c *copier) readControlFile(ctx context.Context) ([]byte, error) {
	f, err := c.open(controlFile)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	for _, delay := range rereadDelays {
		if err := sleep(ctx, delay); err != nil {
			return nil, err
		}
		content, err := io.ReadAll(io.NewSectionReader(f, 0, maxControlSize))
		if err != nil {
			return nil, err
		}
		control, err := pg.ParseControlData(content)
		switch {
		case errors.Is(err, pg.ErrControlDamaged):
			continue
		case errors.Is(err, pg.ErrControlFormat):
			return content, nil
		case err != nil:
			return nil, fmt.Errorf("%s: %w", f.Name(), err)
		case control.SystemID != c.source.systemID || control.CheckpointRedo < c.start.lsn:
			return nil, fmt.Errorf("%s lacks the checkpoint of the backup, so the running server uses other files; "+
				"check whether the data directory was moved or hidden by a mount", f.Name())
		}
		return content, nil
	}
	return nil, fmt.Errorf("%s: %w; check the server's storage, then take another backup", f.Name(), pg.ErrControlDamaged)
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// damage counts the pages with a wrong checksum. It is safe for concurrent use.
type damage struct {
	pages atomic.Int64
	first atomic.Pointer[string]

	mu      sync.Mutex
	excused excusedPage // the one with the highest LSN
}

// excusedPage is a page with a wrong checksum that has been modified since the start of the backup, according to its LSN.
type excusedPage struct {
	path  string
	block int64
	lsn   pg.LSN
}

func (d *damage) excuse(page excusedPage) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if page.lsn > d.excused.lsn {
		d.excused = page
	}
}

// checkPages returns an error if a page is damaged. The backup must have ended.
func (c *copier) checkPages() error {
	if page := c.damage.excused; page.lsn > c.stop {
		c.recordDamage(page.path, page.block)
	}
	return c.damage.err()
}

// maxLoggedPages limits the damaged pages that a backup logs.
const maxLoggedPages = 20

// recordDamage counts a damaged page. block is its number in the file.
func (c *copier) recordDamage(name string, block int64) {
	c.damage.first.CompareAndSwap(nil, new(fmt.Sprintf("block %d of %s", block, name)))
	if c.damage.pages.Add(1) <= maxLoggedPages {
		c.Logger.Warn().Str("file", name).Int64("block", block).Msg("checksum verification failed in file")
	}
}

// err returns nil if no page is damaged.
func (d *damage) err() error {
	switch pages := d.pages.Load(); pages {
	case 0:
		return nil
	case 1:
		return fmt.Errorf("%w: %s has a wrong checksum", errDamagedPages, *d.first.Load())
	default:
		return fmt.Errorf("%w: %d pages have a wrong checksum, including %s", errDamagedPages, pages, *d.first.Load())
	}
}
