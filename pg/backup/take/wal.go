package take

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup/blocks"
	"github.com/ramhq/ram/pg/backup/wal"
)

// pollInterval is the interval at which a backup checks its session, and stores the WAL segments that are complete.
const pollInterval = 250 * time.Millisecond

// walCopier stores the WAL of a backup as the server writes it, so that the server need not retain it until the end.
type walCopier struct {
	*copier
	next   uint64 // the number of the first segment that is not stored yet
	stored []*storedSegment
	// helpers offers the storing of a segment to the workers that copy the other files.
	helpers chan func()
	copies  *wal.CopyFinder // has read the stored segments
}

// storedSegment is a segment that is not in the map yet.
type storedSegment struct {
	name    string
	content segmentReader
	parts   []blocks.Part
	err     error
}

func newWALCopier(c *copier) *walCopier {
	return &walCopier{
		copier: c, next: uint64(c.start.lsn) / uint64(c.source.segmentSize), helpers: make(chan func()),
		copies: wal.NewCopyFinder(c.start.lsn),
	}
}

// followDuring runs copyFiles, and stores WAL meanwhile. It cancels copyFiles as soon as the backup cannot succeed.
func (w *walCopier) followDuring(ctx context.Context, copyFiles func(context.Context, <-chan func()) error) error {
	copied := make(chan struct{})
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error {
		defer close(copied)
		return copyFiles(ctx, w.helpers)
	})
	group.Go(func() error {
		for {
			select {
			case <-copied:
				return nil
			case <-time.After(pollInterval):
			}
			end, err := w.source.poll(ctx)
			if err != nil {
				return err
			}
			// Only the segments before the one that the server is writing are complete.
			if err := w.storeUpTo(ctx, end-end%pg.LSN(w.source.segmentSize), 1); err != nil {
				return err
			}
		}
	})
	return group.Wait()
}

// finish stores the rest of the WAL after the backup has ended, and adds all WAL to the map.
func (w *walCopier) finish(ctx context.Context) error {
	if err := w.storeUpTo(ctx, w.stop, w.Workers); err != nil {
		return err
	}
	files, err := w.User.WithoutRoot().ReadDir(filepath.Join(w.source.dataDir, walDir))
	if err != nil {
		return err
	}
	if err := w.checkLastSegment(files); err != nil {
		return err
	}
	for _, segment := range w.stored {
		// A standby can have replayed WAL beyond the end of the backup.
		if segment.content.start >= w.stop {
			break
		}
		// An earlier segment may end early, with a switch. The last one must reach the end of the backup.
		isLast := w.stop < segment.content.start+pg.LSN(w.source.segmentSize)
		if !segment.content.isCurrent || isLast && segment.content.lacks(w.stop) {
			return fmt.Errorf("WAL segment %s lacks WAL that the backup needs; take another backup", segment.name)
		}
		w.sizes[0] += w.source.segmentSize
		if err := w.writer.AddParts(path.Join(walDir, segment.name), segment.parts); err != nil {
			return err
		}
		if err := w.markArchived(segment.name); err != nil {
			return err
		}
	}
	return w.addHistories(files)
}

// checkLastSegment returns an error if pg_wal, whose files are given, also has the backup's last segment on a later timeline.
// A standby may have replayed the end of the backup from that file, and its own timeline's file is then incomplete.
func (w *walCopier) checkLastSegment(files []fs.DirEntry) error {
	last := uint64(w.stop-1) / uint64(w.source.segmentSize)
	for _, f := range files {
		file, err := pg.ParseWALFile(f.Name())
		if err != nil || file.Kind != pg.WALSegment {
			continue
		}
		if w.source.isStandby && file.Timeline > w.start.timeline && file.Number(w.source.segmentSize) == last {
			return fmt.Errorf("%w: the standby has received timeline %d; take another backup", errTimelineChanged, file.Timeline)
		}
	}
	return nil
}

// markArchived keeps a restored server from archiving a file again.
func (w *walCopier) markArchived(name string) error {
	return w.addContent(path.Join(walDir, "archive_status", name+".done"), nil)
}

// addHistories adds the history files among the given files of pg_wal, as pg_basebackup does.
func (w *walCopier) addHistories(files []fs.DirEntry) error {
	for _, f := range files {
		if file, err := pg.ParseWALFile(f.Name()); err != nil || file.Kind != pg.TimelineHistoryFile {
			continue
		}
		content, exists, err := w.User.WithoutRoot().ReadFile(filepath.Join(w.source.dataDir, walDir, f.Name()))
		if err != nil {
			return err
		}
		if !exists {
			continue
		}
		if err := errors.Join(w.addContent(path.Join(walDir, f.Name()), content), w.markArchived(f.Name())); err != nil {
			return err
		}
	}
	return nil
}

// maxRetainedSegments is the number of segments after which storeUpTo advances the slot, even if more are waiting.
const maxRetainedSegments = 64

// storeUpTo stores the segments that have WAL before end, and releases them. It uses the given number of goroutines, and
// the helpers that are free.
func (w *walCopier) storeUpTo(ctx context.Context, end pg.LSN, goroutines int) error {
	size := uint64(w.source.segmentSize)
	for w.next*size < uint64(end) {
		first := len(w.stored)
		var all sync.WaitGroup
		free := make(chan struct{}, goroutines)
		for ; w.next*size < uint64(end) && len(w.stored)-first < maxRetainedSegments; w.next++ {
			segment := &storedSegment{name: pg.SegmentName(w.start.timeline, w.next, int64(size))}
			segment.content.start = pg.LSN(w.next * size)
			w.stored = append(w.stored, segment)
			all.Add(1)
			store := func() {
				defer all.Done()
				segment.parts, segment.err = w.storeSegment(ctx, segment.name, &segment.content)
			}
			select {
			case w.helpers <- store:
			case free <- struct{}{}:
				go func() {
					store()
					<-free
				}()
			}
		}
		all.Wait()
		// A record can span segments, so they are scanned in order.
		for _, segment := range w.stored[first:] {
			if segment.err == nil && segment.content.isCurrent {
				segment.err = w.findCopies(segment.name)
			}
		}
		// If the server has invalidated the slot, this error explains why a segment could not be read.
		if err := w.source.releaseWAL(ctx, min(pg.LSN(w.next*size), end)); err != nil {
			return err
		}
		if i := slices.IndexFunc(w.stored[first:], func(s *storedSegment) bool { return s.err != nil }); i >= 0 {
			return w.stored[first+i].err
		}
	}
	return nil
}

// findCopies passes a segment to w.copies.
func (w *walCopier) findCopies(name string) error {
	f, err := w.open(path.Join(walDir, name))
	if err != nil {
		return fmt.Errorf("read the backup's WAL: %w", err)
	}
	defer f.Close()
	return w.copies.Scan(f, name, w.source.systemID)
}

// checkRepeatable returns ErrDoubt if recovery may repeat a record in the stored WAL with another result.
func (w *walCopier) checkRepeatable() error {
	if oid := w.copies.NewTablespace(); oid != 0 {
		return fmt.Errorf("%w: tablespace %d was created meanwhile, which only a new cluster can restore", ErrDoubt, oid)
	}
	for database := range w.shrunk {
		w.copies.AddRemoval(database)
	}
	if copies := w.copies.Outdated(w.stop); len(copies) > 0 {
		return fmt.Errorf("%w: meanwhile, %s", ErrDoubt, copies[0])
	}
	return nil
}

// storeSegment stores a segment, which it reads through content.
func (w *walCopier) storeSegment(ctx context.Context, name string, content *segmentReader) ([]blocks.Part, error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	f, err := w.open(path.Join(walDir, name))
	if errors.Is(err, fs.ErrNotExist) && w.source.isStandby {
		// The standby has read this WAL from a file of the next timeline.
		return nil, fmt.Errorf("%w: the standby has no WAL segment %s; take another backup", errTimelineChanged, name)
	}
	if err != nil {
		return nil, fmt.Errorf("read the backup's WAL: %w", err)
	}
	defer f.Close()
	content.from = f
	defer func() { content.from = nil }()
	return w.writer.StoreAll(blocks.Source{Path: path.Join(walDir, name), Size: w.source.segmentSize, Content: content})
}

// Offsets in XLogLongPageHeaderData, the header of a segment's first page. The page address is in every page header.
// See https://github.com/postgres/postgres/blob/master/src/include/access/xlog_internal.h.
const (
	pageAddressOffset = 8
	pageSizeOffset    = 36
)

// segmentReader reads a WAL segment from its beginning, in multiples of blocks.Size. If the segment was recycled, the pages
// that remain from its previous use are replaced with zeros. Recovery treats both stale pages and zeros as the end of WAL. A
// standby cannot switch segments when a backup ends, so up to 16 MB of stale pages would otherwise be stored with every
// backup.
type segmentReader struct {
	from  io.ReaderAt
	start pg.LSN // the position of the first page

	isCurrent bool // the first page has that position
	// hasKnownPages is set if the pages have blocks.Size. Only the first page is checked otherwise.
	hasKnownPages bool
	validUpTo     pg.LSN // the end of the consecutive pages that are current
}

// ReadAt implements io.ReaderAt.
func (r *segmentReader) ReadAt(p []byte, offset int64) (int, error) {
	if n, err := r.from.ReadAt(p, offset); err != nil {
		return n, err
	}
	at := r.start + pg.LSN(offset)
	for page := range slices.Chunk(p, blocks.Size) {
		isCurrent := pg.LSN(binary.NativeEndian.Uint64(page[pageAddressOffset:])) == at
		if at == r.start {
			r.isCurrent, r.validUpTo = isCurrent, at
			r.hasKnownPages = binary.NativeEndian.Uint32(page[pageSizeOffset:]) == blocks.Size
		}
		if isCurrent && r.validUpTo == at {
			r.validUpTo += blocks.Size
		}
		if r.hasKnownPages && !isCurrent {
			clear(page)
		}
		at += blocks.Size
	}
	return len(p), nil
}

// lacks reports whether a page before the position end was stale. The whole segment must have been read.
func (r *segmentReader) lacks(end pg.LSN) bool { return r.hasKnownPages && r.validUpTo < end }
