package wal

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// store verifies that the content of a file in pg_wal matches its name, and stores it durably in the repository.
// workers is the number of concurrent compressors. An existing object is accepted if it has the same content, and
// replaced if it is unauthenticated, or damaged before any difference. Different content is never overwritten
// otherwise: it is accepted for a partial segment or one with abandoned WAL, and is an error for other files.
func (a *Archiver) store(ctx context.Context, file string, workers int) error {
	name, err := pg.ParseWALFile(file)
	if err != nil || a.onlyReserves(name) {
		return err
	}
	object, err := backup.WALName(file)
	if err != nil {
		return err
	}
	f, err := a.cfg.User.OpenRegular(filepath.Join(a.cfg.Dir(), file))
	if err != nil {
		return err
	}
	defer f.Close()
	return a.repository.use(ctx, func(r *cachedRepository) error {
		if err := checkFile(f, name, r.owner.SystemID); err != nil {
			return fileError{fmt.Errorf("%s is not archived, because its content does not match its name: %w; "+
				"find out which program wrote it", file, err)}
		}
		if name.Kind == pg.TimelineHistoryFile {
			// Store the time at which the timeline began, which a recovery to a target time needs to choose its
			// timeline.
			if err := storeBegan(ctx, r, name.Timeline, f); err != nil {
				return err
			}
		}
		uploaded, err := a.upload(ctx, r, name, file, object, f, workers)
		if err != nil {
			return err
		}
		isLastCopy := a.cfg.StandbyReadsBack == nil || !a.cfg.StandbyReadsBack()
		if uploaded && isLastCopy {
			if _, err := a.readBack(ctx, r, []string{file}); err != nil {
				a.uploaded.Store(file, true)
				return err
			}
		}
		a.uploaded.Delete(file)
		return r.checkOwner(ctx) // confirms that the repository was still mounted when the file was written
	})
}

// upload stores a file. It reports false if it has instead read an existing object, and accepted it.
func (a *Archiver) upload(
	ctx context.Context, r *cachedRepository, name pg.WALFile, file, object string, f *os.File, workers int,
) (uploaded bool, err error) {
	err = a.create(ctx, r, object, f, backup.CreateOptions{IfAbsent: true, Workers: workers})
	if !errors.Is(err, backup.ErrExists) {
		return true, err
	}
	if _, isOwn := a.uploaded.Load(file); isOwn {
		return true, nil
	}
	err = checkExisting(ctx, r, name, file, object, f)
	if !errors.Is(err, errNotAuthentic) && !errors.Is(err, backup.ErrDamaged) {
		return false, err
	}
	a.cfg.Logger.Warn().Str("file", file).Err(err).
		Msg("replacing an unusable WAL file in the repository; a copy of it is kept in refused/")
	return true, a.replace(ctx, r, object, f, workers)
}

// onlyReserves reports whether a file in pg_wal is a history file without entries, which reserves a skipped timeline.
// Standbys receive such files from their upstream and try to archive them, although the primary never does. The
// repository may have the real history of that timeline, from the server that it was left to.
func (a *Archiver) onlyReserves(f pg.WALFile) bool {
	if f.Kind != pg.TimelineHistoryFile {
		return false
	}
	name := f.Timeline.HistoryFileName()
	file, err := a.cfg.User.OpenRegular(filepath.Join(a.cfg.Dir(), name))
	if err != nil {
		return false
	}
	text, readErr := historyText(name, file)
	_, known, err := ParseClusterHistory(f.Timeline, text)
	return readErr == nil && err == nil && !known
}

// errNotAuthentic indicates that an object was stored by an earlier version of ram or by a writer without the key.
var errNotAuthentic = errors.New("the stored object is not authentic")

// checkExisting returns nil if the existing object for a file makes an upload unnecessary. It returns errNotAuthentic
// or backup.ErrDamaged if the object is unusable. It returns ErrContentMismatch if the content differs, even if the
// object is also damaged after the first difference.
func checkExisting(ctx context.Context, r *cachedRepository, name pg.WALFile, file, object string, f *os.File) error {
	authentic, err := r.IsAuthentic(ctx, object)
	if err != nil {
		return err
	}
	if !authentic {
		return errNotAuthentic
	}
	err = compare(ctx, r.Repository, object, f)
	switch {
	case !errors.Is(err, ErrContentMismatch):
		return err
	case name.Kind == pg.PartialWALSegment:
		// Two servers can leave a timeline at different points in the same segment, so their partial segments differ.
		// Storing one is enough, because each server's WAL is also in the first segment of its new timeline.
		return nil
	}
	return acceptAbandoned(ctx, r, file, f, err)
}

// acceptAbandoned returns nil for the segment in which the cluster left a timeline, and otherwise the error different.
// Every standby that was receiving that segment has an incomplete copy, and the bytes after the end of WAL differ
// between the copies. With archive_mode = always, PostgreSQL nevertheless archives each copy under the name of a
// complete segment. As with partial segments, storing one copy is enough.
func acceptAbandoned(ctx context.Context, r *cachedRepository, file string, f *os.File, different error) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	// Zero selects the latest timeline.
	history, err := ReadClusterHistory(ctx, r.Repository, 0)
	if err != nil {
		return err
	}
	if history.IsAbandoned(file, info.Size()) {
		return nil
	}
	return different
}

// checkFile returns an error if a file's content does not match its name or the system identifier.
func checkFile(f *os.File, name pg.WALFile, id pg.SystemID) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if name.Kind == pg.TimelineHistoryFile {
		return checkHistory(f, info.Size(), name.Timeline)
	}
	h, err := readHeader(f, name, id)
	if err != nil {
		return err
	}
	if info.Size() != h.segmentSize {
		return fmt.Errorf("it has %d bytes instead of %d", info.Size(), h.segmentSize)
	}
	return nil
}

func checkHistory(f io.ReaderAt, size int64, t pg.Timeline) error {
	if size > maxHistorySize {
		return fmt.Errorf("it has %d bytes, which is too large for a timeline history file", size)
	}
	text, err := io.ReadAll(io.NewSectionReader(f, 0, size))
	if err != nil {
		return err
	}
	_, err = pg.ParseTimelineHistory(t, string(text))
	return err
}

// replace overwrites a damaged or unauthenticated object, which would otherwise block archiving permanently. It keeps a
// copy of the old object.
func (a *Archiver) replace(ctx context.Context, r *cachedRepository, object string, f *os.File, workers int) error {
	if err := r.checkOwner(ctx); err != nil {
		return err
	}
	if err := r.Quarantine(ctx, object); err != nil && !errors.Is(err, backup.ErrNotFound) {
		return err
	}
	return a.create(ctx, r, object, f, backup.CreateOptions{Workers: workers})
}

// create stores a file, unless another cluster has claimed the repository. With IfAbsent it returns backup.ErrExists if
// the object exists. The owner is checked while the file is compressed.
func (a *Archiver) create(ctx context.Context, r *cachedRepository, object string, f *os.File, o backup.CreateOptions) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	var memory reservation
	var owner errgroup.Group
	// Once the file is compressed, most of its memory is free for other uploads. The object must not become visible
	// before the owner is confirmed.
	o.BeforeCommit = func(size int64) error {
		memory.shrink(size)
		return owner.Wait()
	}
	w, err := r.Create(ctx, object, o)
	if err != nil {
		return cmp.Or(r.checkOwner(ctx), err) // a foreign or unmounted repository is the more useful error
	}
	defer w.Abort()
	if memory, err = a.throttle.reserveUpload(ctx, info.Size()); err != nil {
		return err
	}
	defer memory.release()
	owner.Go(func() error { return r.checkOwner(ctx) })
	defer owner.Wait()
	// The length exceeds that of any file, so this copies all of it.
	if _, err := io.Copy(w, io.NewSectionReader(f, 0, 1<<40)); err != nil {
		return err
	}
	_, err = w.Commit()
	return err
}

// compare returns ErrContentMismatch if the content of an object differs from that of f. It ignores the unused pages at
// the end of a segment: after a segment switch they are zero on the primary, but a standby may not have received them.
func compare(ctx context.Context, r *backup.Repository, object string, f *os.File) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	stored, err := r.Read(ctx, object)
	if err != nil {
		return err
	}
	defer stored.Close()
	used := usedBytes(f, info.Size())
	same, err := equal(io.LimitReader(stored, used), io.NewSectionReader(f, 0, used))
	if err != nil {
		return err
	}
	if same {
		var unused int64
		unused, err = io.Copy(io.Discard, stored)
		same = used+unused == info.Size()
		if err != nil {
			return err
		}
	}
	if !same {
		// The operator needs the name with its extensions. An error only makes the remedy less exact.
		if found, err := r.Stat(ctx, object); err == nil {
			object = found.Stored
		}
		return fileError{fmt.Errorf("%w: another server archives to this repository, or this server was restored without ram; "+
			"find out which content is correct, and if it is this server's, move %s out of the repository", ErrContentMismatch, object)}
	}
	return nil
}

// equal reports whether two streams have the same content.
func equal(a, b io.Reader) (bool, error) {
	const bufferSize = 256 << 10
	bufferA, bufferB := make([]byte, bufferSize), make([]byte, bufferSize)
	for {
		m, errA := io.ReadFull(a, bufferA)
		if errA != nil && !isEOF(errA) {
			return false, errA
		}
		n, errB := io.ReadFull(b, bufferB)
		if errB != nil && !isEOF(errB) {
			return false, errB
		}
		if !bytes.Equal(bufferA[:m], bufferB[:n]) {
			return false, nil
		}
		if errA != nil || errB != nil {
			return true, nil
		}
	}
}

// isEOF reports whether io.ReadFull reached the end of its input. It deliberately does not unwrap err, because the
// errors for a truncated encrypted object and for a broken connection also wrap io.ErrUnexpectedEOF.
func isEOF(err error) bool { return err == io.EOF || err == io.ErrUnexpectedEOF }
