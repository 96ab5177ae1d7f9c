package standby

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/session"
)

// errCannotFollow is returned for a directory whose WAL is not known to be part of the primary's.
var errCannotFollow = errors.New("the data directory cannot follow the primary")

// checkFollows returns errCannotFollow if a directory on which a primary ran has WAL that the current primary
// lacks. Unlike a rewind it requests no checkpoint, which could remove the WAL that it compares.
func (d dir) checkFollows(ctx context.Context, o RewindOptions, control pg.ControlData) error {
	limited, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	conn, err := o.connect(limited, d.Major)
	if err != nil {
		return err
	}
	defer session.Close(conn)
	source, _, err := queryRewindSource(limited, conn)
	if err != nil {
		return err
	}
	if control.SystemID != source.systemID {
		return datadir.WrongSystem("the server at "+o.Source["host"]+":"+o.Source["port"], source.systemID, control.SystemID)
	}
	end, err := d.endOfWAL(ctx, control)
	if err != nil {
		return err
	}
	if !source.history.Contains(control.Timeline, end) {
		return fmt.Errorf("%w: it has WAL up to %s on timeline %d, which the primary left at an earlier position",
			errCannotFollow, end, control.Timeline)
	}
	return d.compareWAL(ctx, conn, control, source.history, end)
}

// endOfWAL returns the end of the last valid record in the WAL that follows the latest checkpoint.
func (d dir) endOfWAL(ctx context.Context, control pg.ControlData) (pg.LSN, error) {
	var dump pg.WALDump
	if err := d.WAL.Dump(ctx, d.Path, pg.Switchpoint{Timeline: control.Timeline, LSN: control.Checkpoint}, &dump); err != nil {
		return 0, err
	}
	// To is the start of the last valid record, or zero if there is none.
	if dump.To < control.Checkpoint {
		return 0, fmt.Errorf("%w: it lacks the WAL of its latest checkpoint at %s, from which it would have to recover",
			errCannotFollow, control.Checkpoint)
	}
	var length [4]byte // xl_tot_len, which never crosses a page
	if err := d.readWAL(control, dump.To, length[:]); err != nil {
		return 0, err
	}
	return pg.RecordEnd(dump.To, int64(binary.NativeEndian.Uint32(length[:])), int64(control.SegmentSize)), nil
}

// readWAL fills into with the directory's WAL at the given position. The range must be within one segment.
func (d dir) readWAL(control pg.ControlData, at pg.LSN, into []byte) error {
	size := uint64(control.SegmentSize)
	file, err := d.User.OpenRegular(filepath.Join(d.Path, "pg_wal", pg.SegmentName(control.Timeline, uint64(at)/size, int64(size))))
	if err != nil {
		return err
	}
	defer file.Close()
	_, err = file.ReadAt(into, int64(uint64(at)%size))
	return err
}

// compareChunkSize is the maximum number of bytes of WAL compared in one query.
const compareChunkSize = 16 << 20

// compareWAL compares the directory's WAL, from its latest checkpoint to end, with the primary's. This range suffices:
// servers that have diverged have either different checkpoints, or different WAL after their last common checkpoint.
func (d dir) compareWAL(ctx context.Context, conn *pgx.Conn, control pg.ControlData, history pg.TimelineHistory, end pg.LSN) error {
	size := pg.LSN(control.SegmentSize)
	for at := control.Checkpoint; at < end; {
		next := min(end, at-at%size+size, at+compareChunkSize)
		own := make([]byte, next-at)
		if err := d.readWAL(control, at, own); err != nil {
			return err
		}
		number := uint64(at / size)
		name := pg.SegmentName(history.SegmentTimeline(number, int64(size)), number, int64(size))
		var sum []byte
		err := conn.QueryRow(ctx, "SELECT sha256(pg_read_binary_file($1, $2, $3))", "pg_wal/"+name, int64(at%size),
			int64(next-at)).Scan(&sum)
		if session.HasCode(err, undefinedFile) {
			return fmt.Errorf("%w: it cannot be checked for divergence, because the primary lacks the WAL from %s on",
				errCannotFollow, at)
		}
		if err != nil {
			return fmt.Errorf("read WAL of the primary: %w", err)
		}
		if sha256.Sum256(own) != [sha256.Size]byte(sum) {
			return fmt.Errorf("%w: it has WAL that the primary lacks, because a server was started on it", errCannotFollow)
		}
		at = next
	}
	return nil
}

const undefinedFile = "58P01"
