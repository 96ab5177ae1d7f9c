package standby

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/session"
)

// rewindWAL corrects the contents of pg_wal after pg_rewind. A rewound server replays from the redo position of the
// last common checkpoint. pg_rewind removes segments that it needs for that if the primary no longer has them, and
// leaves others that it must not read.
type rewindWAL struct {
	dir         dir
	history     pg.TimelineHistory // of the primary
	flushed     pg.LSN             // the end of the primary's WAL before pg_rewind began
	segmentSize int64
	// common holds the segments before the point of divergence, by number. An open file stays readable after its
	// removal, needs no second directory on the WAL's file system, and leaves nothing behind if ramd is killed.
	common map[uint64]*os.File
}

// openRewindWAL opens the segments that end at or before fork. It must precede pg_rewind. The caller must call close.
func (d dir) openRewindWAL(source rewindSource, fork pg.LSN, segmentSize pg.Bytes) (*rewindWAL, error) {
	w := &rewindWAL{
		dir: d, history: source.history, flushed: source.flushed, segmentSize: int64(segmentSize),
		common: map[uint64]*os.File{},
	}
	var descriptors syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &descriptors); err != nil {
		return nil, fmt.Errorf("read the limit of open files: %w", err)
	}
	limit := int(descriptors.Cur / 2) // the rest of ramd needs descriptors too
	for next := w.numberAt(fork); next > 0 && len(w.common) < limit; next-- {
		file, err := d.User.OpenRegular(w.segmentPath(next - 1))
		if errors.Is(err, fs.ErrNotExist) {
			break
		}
		if err != nil {
			w.close()
			return nil, err
		}
		w.common[next-1] = file
	}
	return w, nil
}

func (w *rewindWAL) close() {
	for _, file := range w.common {
		file.Close()
	}
}

func (w *rewindWAL) path(name string) string { return filepath.Join(w.dir.Path, "pg_wal", name) }

func (w *rewindWAL) numberAt(lsn pg.LSN) uint64 { return uint64(lsn) / uint64(w.segmentSize) }

// segmentPath returns the file that holds a segment of the primary's history.
func (w *rewindWAL) segmentPath(number uint64) string { return w.path(w.segmentName(number)) }

func (w *rewindWAL) segmentName(number uint64) string {
	return pg.SegmentName(w.history.SegmentTimeline(number, w.segmentSize), number, w.segmentSize)
}

// prepareRecovery provides the WAL that the rewound server needs to become consistent. It returns ErrRewindImpossible
// if the primary has removed such a segment, and there is no archive from which the server could fetch it.
func (w *rewindWAL) prepareRecovery(hasArchive bool) error {
	begin, err := w.dir.WAL.LabelStartIn(w.dir.Path)
	if err != nil {
		return err
	}
	if begin == 0 {
		return fmt.Errorf("%w: pg_rewind left no backup_label with a start WAL location", ErrRewindImpossible)
	}
	if err := w.dir.removeForeignWAL(w.history, begin, w.segmentSize); err != nil {
		return err
	}
	// pg_rewind copies only the segments that exist when it lists the primary's files. The server streams later ones.
	for number := w.numberAt(begin); number <= w.numberAt(w.flushed-1); number++ {
		provided, err := w.provide(number)
		if err != nil {
			return err
		}
		if !provided && !hasArchive {
			return fmt.Errorf("%w: the primary no longer has the WAL from %s on, which the rewound server would "+
				"need to recover", ErrRewindImpossible, pg.LSN(number)*pg.LSN(w.segmentSize))
		}
	}
	return w.dir.User.SyncDir(w.path(""))
}

// removeForeignWAL removes the segments that have WAL outside a history (S11). These are the segments of other
// timelines, and those from begin on whose timeline the history leaves before their end. Recovery falls back to such a
// file if that of the later timeline is missing, and then replays the very records that a rewind has discarded; see
// XLogFileReadAnyTLI in xlogrecovery.c.
func (d dir) removeForeignWAL(history pg.TimelineHistory, begin pg.LSN, segmentSize int64) error {
	walDir := filepath.Join(d.Path, "pg_wal")
	entries, err := d.User.ReadDir(walDir)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		file, err := pg.ParseWALFile(entry.Name())
		if err != nil || file.Kind != pg.WALSegment {
			continue
		}
		number := file.Number(segmentSize)
		superseded := file.Timeline < history.SegmentTimeline(number, segmentSize) && number >= uint64(begin)/uint64(segmentSize)
		if history.HasSegment(file, segmentSize) && !superseded {
			continue
		}
		status := filepath.Join("archive_status", entry.Name())
		for _, name := range []string{status + ".ready", status + ".done", entry.Name()} {
			if err := d.User.Remove(filepath.Join(walDir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
	}
	return nil
}

// provide writes a common segment back if pg_rewind has removed it, and reports whether the segment now exists. An
// incomplete file is harmless, because the directory is marked as Rewinding until the end.
func (w *rewindWAL) provide(number uint64) (bool, error) {
	path := w.segmentPath(number)
	if _, err := w.dir.User.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		return err == nil, err
	}
	removed, isOpen := w.common[number]
	if !isOpen {
		return false, nil
	}
	delete(w.common, number)
	defer removed.Close() // frees its disk space before the next copy
	restored, err := w.dir.User.OpenOrCreate(path)
	if err != nil {
		return false, err
	}
	_, err = io.Copy(restored, removed)
	return true, errors.Join(err, restored.Sync(), restored.Close())
}

// checkWALSpace returns ErrRewindImpossible if the primary's pg_wal cannot fit beside the directory's. pg_rewind copies
// it whether the WAL is needed or not, removes the old files only afterwards, and would destroy the directory when the
// disk fills up. A clone copies only the WAL from its own checkpoint on.
func (d dir) checkWALSpace(ctx context.Context, o RewindOptions) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	conn, err := o.connect(ctx, d.Major)
	if err != nil {
		return err
	}
	defer session.Close(conn)
	var needed int64
	var names []string
	// One more segment is for the crash recovery and the checkpoint that precede pg_rewind.
	const query = "SELECT (sum(size) + max(size))::bigint, array_agg(name) FROM pg_ls_waldir()"
	if err := conn.QueryRow(ctx, query).Scan(&needed, &names); err != nil {
		return fmt.Errorf("read the size of the primary's WAL: %w", err)
	}
	room, err := d.roomForWAL(names)
	if err != nil {
		return fmt.Errorf("determine the space for WAL: %w", err)
	}
	if pg.Bytes(needed) > room {
		return fmt.Errorf("%w: pg_rewind would copy the primary's %s of WAL, but there is space for only %s",
			ErrRewindImpossible, pg.Bytes(needed), room)
	}
	return nil
}

// roomForWAL returns the free space on the file system of pg_wal, plus the size of the named files there, which
// pg_rewind overwrites in place.
func (d dir) roomForWAL(names []string) (pg.Bytes, error) {
	path := filepath.Join(d.Path, "pg_wal")
	var disk unix.Statfs_t
	if err := d.User.Do(func() error { return unix.Statfs(path, &disk) }); err != nil {
		return 0, err
	}
	room := pg.Bytes(disk.Bavail) * pg.Bytes(disk.Bsize)
	for _, name := range names {
		info, err := d.User.Lstat(filepath.Join(path, name))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return 0, err
		}
		room += pg.Bytes(info.Size())
	}
	return room, nil
}
