package take

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/delta"
	"github.com/ramhq/ram/pg/internal/replication"
)

// walRelay streams the WAL of a base backup while the backup's files are copied, so that the server need not retain WAL
// for the hours that a clone can take. Only stopAt may be called concurrently with run.
//
// See START_REPLICATION in https://www.postgresql.org/docs/current/protocol-replication.html.
type walRelay struct {
	ctx         context.Context
	timeline    pg.Timeline
	segmentSize int64
	conn        *pgconn.PgConn

	// copying is done once stop is set, or when ctx is done.
	copying context.Context
	copied  context.CancelCauseFunc
	stop    pg.LSN

	next pg.LSN // the position of data
	data []byte // the unread part of the current message
}

var errCopied = errors.New("all files have been copied")

func newWALRelay(ctx context.Context, start position, segmentSize int64) *walRelay {
	r := &walRelay{
		ctx: ctx, timeline: start.timeline, segmentSize: segmentSize, next: start.lsn - start.lsn%pg.LSN(segmentSize),
	}
	r.copying, r.copied = context.WithCancelCause(ctx)
	return r
}

// stopAt makes run return once it has written the WAL up to the end of the backup.
func (r *walRelay) stopAt(end pg.LSN) {
	r.stop = end
	r.copied(errCopied)
}

// run writes the history file and the segments. As in pg_basebackup, complete files are marked as archived.
func (r *walRelay) run(o RelayOptions, w *delta.Writer) error {
	src, err := connect(r.ctx, o.Source, o.Password)
	if err != nil {
		return err
	}
	defer src.close()
	r.conn = src.conn
	if err := errors.Join(w.Dir("pg_wal", 0o700), w.Dir("pg_wal/archive_status", 0o700)); err != nil {
		return err
	}
	if err := r.writeHistory(src, w); err != nil {
		return err
	}
	if err := r.start(o.Slot); err != nil {
		return fmt.Errorf("stream WAL: %w", err)
	}
	for previous := r.next; ; {
		// The slot is advanced only to the start of the previous segment. If the new standby's WAL ends in an
		// incomplete record, the standby requests that record again from its beginning, which may be in that segment.
		if err := r.advanceSlot(previous); err != nil {
			return fmt.Errorf("stream WAL: %w", err)
		}
		if more, err := r.fill(); !more {
			return err
		}
		previous = r.next
		name := pg.SegmentName(r.timeline, uint64(r.next)/uint64(r.segmentSize), r.segmentSize)
		if err := w.File("pg_wal/"+name, 0o600, r.segmentSize, r); err != nil {
			return err
		}
		if r.next < previous+pg.LSN(r.segmentSize) {
			// The backup ended within this segment, and Read has padded it with zeros. It must not count as archived.
			return nil
		}
		if err := markArchived(w, name); err != nil {
			return err
		}
	}
}

func markArchived(w *delta.Writer, name string) error {
	return w.File("pg_wal/archive_status/"+name+".done", 0o600, 0, nil)
}

func (r *walRelay) writeHistory(src *source, w *delta.Writer) error {
	if r.timeline == 1 {
		return nil
	}
	history, err := replication.History(r.ctx, src.conn, r.timeline)
	if err != nil {
		return err
	}
	name := r.timeline.HistoryFileName()
	if err := w.File("pg_wal/"+name, 0o600, int64(len(history)), strings.NewReader(history)); err != nil {
		return err
	}
	return markArchived(w, name)
}

// slotTimeout is how long start waits for an interrupted clone or a stopped standby to release the slot.
const slotTimeout = time.Minute

// start begins streaming. slot may be empty.
func (r *walRelay) start(slot string) error {
	var err error
	clock.PollFor(r.ctx, slotTimeout, 250*time.Millisecond, func() bool {
		err = r.beginCopy(slot)
		return !replication.SlotInUse(err)
	})
	return err
}

// beginCopy requests the stream once. If the server rejects that, the connection remains usable.
func (r *walRelay) beginCopy(slot string) error {
	if err := replication.Start(r.conn, slot, r.next, r.timeline); err != nil {
		return err
	}
	// The server skips the COPY without an error if the timeline ends at the requested position.
	for failure := errTimelineChanged; ; {
		m, err := r.conn.ReceiveMessage(r.ctx)
		if err != nil {
			return err
		}
		switch m := m.(type) {
		case *pgproto3.CopyBothResponse:
			return nil
		case *pgproto3.ErrorResponse:
			failure = pgconn.ErrorResponseToPgError(m)
		case *pgproto3.ReadyForQuery:
			return failure
		}
	}
}

// advanceSlot sends a standby status update with a write and flush position.
func (r *walRelay) advanceSlot(to pg.LSN) error {
	r.conn.Frontend().Send(replication.StatusUpdate(to, false))
	return r.conn.Frontend().Flush()
}

// Read implements io.Reader. It returns WAL up to the end of the backup, and zeros after it.
func (r *walRelay) Read(p []byte) (int, error) {
	more, err := r.fill()
	if err != nil {
		return 0, err
	}
	if !more {
		clear(p)
		return len(p), nil
	}
	n := copy(p, r.data)
	r.data, r.next = r.data[n:], r.next+pg.LSN(n)
	return n, nil
}

// fill waits for WAL to read. It returns false after the end of the backup.
func (r *walRelay) fill() (more bool, err error) {
	for len(r.data) == 0 {
		ctx := r.copying
		if context.Cause(r.copying) == errCopied {
			// The files have been copied, so the end of the backup is known.
			ctx = r.ctx
			if r.next >= r.stop {
				return false, nil
			}
		}
		m, err := r.conn.ReceiveMessage(ctx)
		copyingEnded := ctx == r.copying && context.Cause(ctx) == errCopied
		if err != nil && copyingEnded && !r.conn.IsClosed() {
			continue // interrupted by stopAt
		}
		if err != nil {
			return false, fmt.Errorf("stream WAL: %w", err)
		}
		switch m := m.(type) {
		case *pgproto3.CopyData:
			wal, at, ok := replication.ParseXLogData(m.Data)
			if !ok {
				continue // a keepalive message
			}
			if at != r.next {
				return false, fmt.Errorf("the server sent WAL at %s instead of %s", at, r.next)
			}
			r.data = wal
		case *pgproto3.ErrorResponse:
			return false, fmt.Errorf("stream WAL: %w", pgconn.ErrorResponseToPgError(m))
		case *pgproto3.CopyDone, *pgproto3.CommandComplete:
			return false, errors.New("the server ended the WAL stream: it was stopped or promoted")
		}
	}
	return true, nil
}
