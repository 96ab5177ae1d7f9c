package standby

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/session"
)

// Compare compares the WAL of a data directory with that of the primary in o.Source, by content. It begins at the
// position from, or at the latest checkpoint if that is zero, and always includes the last record. It changes nothing
// on either server, so a standby may be running.
//
// The error matches ErrNoSource if the primary could not be queried, and also datadir.ErrWrongSystem if it belongs to
// another cluster. Any error may be retried.
func Compare(ctx context.Context, d *datadir.Dir, o RewindOptions, from pg.LSN) (pg.WALComparison, error) {
	c := comparer{dir: dir{d}, options: o}
	result, err := c.compare(ctx, from)
	if err != nil {
		return pg.WALComparison{}, fmt.Errorf("compare the WAL with the primary's: %w", err)
	}
	return result, nil
}

// ErrNoSource is matched by the errors of Compare that concern the primary, and not the data directory.
var ErrNoSource = errors.New("the primary is not available")

// comparer holds the state of one call to Compare.
type comparer struct {
	dir
	options RewindOptions
	control pg.ControlData
	conn    *pgx.Conn // on the primary
	source  rewindSource
}

// compareTimeout limits each request to the primary.
const compareTimeout = time.Minute

func (c *comparer) compare(ctx context.Context, from pg.LSN) (result pg.WALComparison, err error) {
	c.control, err = c.Control.Read(ctx)
	if err != nil {
		return result, err
	}
	limited, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	c.conn, err = c.options.connect(limited, c.Major)
	if err != nil {
		return result, fmt.Errorf("%w: %w", ErrNoSource, err)
	}
	defer session.Close(c.conn)
	if err := c.readSource(ctx); err != nil {
		return result, err
	}
	wal, err := c.WAL.Open(ctx, cmp.Or(min(from, c.control.Checkpoint), c.control.Checkpoint))
	if err != nil {
		return result, err
	}
	defer wal.Close()
	own := wal.History()
	result.End.Timeline = own.Timeline
	if fork, diverged := own.Fork(c.source.history); diverged {
		result.Fork = fork
	}
	// A crashed primary differs even if its successor has all of its WAL: it can have files that no WAL describes.
	crashedPrimary := !c.control.InRecovery() && c.control.State != "shut down"
	if crashedPrimary && own.Timeline != c.source.timeline {
		return result, nil
	}
	scan, err := wal.Scan(ctx, c.control.Checkpoint, 0)
	if err != nil {
		return result, err
	}
	if _, isIncomplete := wal.EndsBeforeSwitchpoint(scan); isIncomplete && c.CheckStopped() != nil {
		return result, fmt.Errorf("the standby is still receiving the first segment of timeline %d", own.Timeline)
	}
	// Without the record that its control file names, the data does not belong to this WAL.
	if !slices.Contains(scan.Checkpoints, c.control.Checkpoint) {
		return result, nil
	}
	result.End.LSN = scan.End
	// A running standby may have received more WAL than the primary had at the first request.
	if err := c.readSource(ctx); err != nil {
		return result, err
	}
	if fits, err := c.fitsHistory(ctx, own, result); err != nil || !fits {
		return result, err
	}
	result.Match, err = c.compareBytes(ctx, wal, min(cmp.Or(from, c.control.Checkpoint), scan.Last), scan.End)
	return result, err
}

// readSource reads the identity, the history and the position of the primary.
func (c *comparer) readSource(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	c.source, _, err = queryRewindSource(ctx, c.conn)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNoSource, err)
	}
	if err := c.source.checkSystem(c.options, c.control); err != nil {
		return fmt.Errorf("%w: %w", ErrNoSource, err)
	}
	return nil
}

// fitsHistory reports whether the primary's history has every position that the directory has.
func (c *comparer) fitsHistory(ctx context.Context, own pg.TimelineHistory, found pg.WALComparison) (bool, error) {
	end := found.End
	switch {
	case end.LSN > c.source.flushed:
		return false, nil
	case found.Fork.LSN != 0 && end.LSN > found.Fork.LSN:
		return false, nil
	case found.Fork.LSN == 0 && !c.source.history.Contains(end.Timeline, end.LSN):
		return false, nil
	}
	// After a crash, a standby can replay beyond a switchpoint and then receive the next timeline all the same. The
	// segments of that timeline hide the records that it has replayed, so each earlier timeline is read by itself.
	for _, switchpoint := range own.Ancestors {
		if switchpoint.Timeline < c.control.Timeline {
			continue
		}
		end, err := c.endOfTimeline(ctx, switchpoint.Timeline)
		if err != nil || end > switchpoint.LSN {
			return false, err
		}
	}
	return true, nil
}

// endOfTimeline returns where the directory's WAL would end without the timelines after t.
func (c *comparer) endOfTimeline(ctx context.Context, t pg.Timeline) (pg.LSN, error) {
	wal, err := c.WAL.OpenUpTo(ctx, c.control.Checkpoint, t)
	if err != nil {
		return 0, err
	}
	defer wal.Close()
	scan, err := wal.Scan(ctx, c.control.Checkpoint, 0)
	return scan.End, err
}

// compareChunkSize is the maximum number of bytes of WAL compared in one query.
const compareChunkSize = 16 << 20

// compareBytes compares the WAL between two positions with the primary's.
func (c *comparer) compareBytes(ctx context.Context, wal *datadir.WALReader, from, end pg.LSN) (pg.WALMatch, error) {
	size := pg.LSN(c.control.SegmentSize)
	match := pg.WALMatches
	for at := from; at < end; {
		next := min(end, at-at%size+size, at+compareChunkSize)
		same, err := c.isSame(ctx, wal, at, next)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			match = pg.WALUnavailable
		case err != nil:
			return 0, err
		case !same:
			return pg.WALDiffers, nil
		}
		at = next
	}
	return match, nil
}

const undefinedFile = "58P01"

// isSame compares a part of one segment. It returns fs.ErrNotExist if either server has removed the segment.
func (c *comparer) isSame(ctx context.Context, wal *datadir.WALReader, from, to pg.LSN) (bool, error) {
	own := make([]byte, to-from)
	if _, err := wal.ReadAt(own, int64(from)); err != nil {
		return false, err
	}
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	size := int64(c.control.SegmentSize)
	number := uint64(from) / uint64(size)
	name := pg.SegmentName(c.source.history.SegmentTimeline(number, size), number, size)
	const query = "SELECT sha256(pg_read_binary_file($1, $2, $3))"
	var sum []byte
	err := c.conn.QueryRow(ctx, query, "pg_wal/"+name, int64(from)%size, len(own)).Scan(&sum)
	if session.HasCode(err, undefinedFile) {
		return false, fs.ErrNotExist
	}
	if err != nil {
		return false, fmt.Errorf("read WAL of the primary: %w", err)
	}
	return sha256.Sum256(own) == [sha256.Size]byte(sum), nil
}

// Follow makes the data directory of a stopped server a standby's, without changing its data. The caller must have
// established with Compare that the primary has all of its WAL, as after a switchover. Follow records o.Term in the
// marker, as Rewind does. It returns datadir.ErrRunning if a server is running; any error may be retried.
func Follow(ctx context.Context, d *datadir.Dir, o RewindOptions) error {
	return d.Change(func() error { return dir{d}.follow(ctx, o) })
}

func (d dir) follow(ctx context.Context, o RewindOptions) error {
	if err := errors.Join(d.CheckStopped(), d.State.Prepare()); err != nil {
		return err
	}
	lock, err := datadir.Lock(d.User, d.Path) // a guard takes the same lock, so no server can start meanwhile
	if err != nil {
		return err
	}
	defer lock.Close()
	control, err := d.Control.Read(ctx)
	if err != nil {
		return err
	}
	source, err := d.readRewindSource(ctx, o)
	if err != nil {
		return err
	}
	// A standby may have begun to receive a timeline that the cluster has abandoned since. The segments of its own
	// timeline stay, because none has a record beyond the switchpoint.
	if err := d.removeForeignWAL(source.history, math.MaxUint64, int64(control.SegmentSize)); err != nil {
		return err
	}
	if err := d.skipIncompleteRecord(ctx, source, control.SegmentSize); err != nil {
		return err
	}
	files, err := d.Conf.Read()
	if err != nil {
		return err
	}
	mark, _, err := datadir.ReadMarker(d.User, d.Path)
	if err != nil {
		return err
	}
	// End restores the saved certificate, which must therefore be the present one.
	if err := d.Certificate.Save(files); err != nil {
		return err
	}
	return d.Rewind.End(ctx, o.Generation, o.Term, files, mark.Tablespaces)
}
