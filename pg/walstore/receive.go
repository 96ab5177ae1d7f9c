package walstore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/internal/replication"
)

const (
	// keepaliveSize is the size of a keepalive message.
	keepaliveSize = 18
	// maxQueued limits the messages that arrive during a flush, and thereby the memory of a receiver.
	maxQueued = 32
	// maintenanceInterval is how often a receiver prunes, requests a keepalive, and validates scrubSize of older WAL.
	maintenanceInterval = time.Second
	scrubSize           = 1 << 20
)

var errEndOfTimeline = errors.New("the primary has sent all WAL of an earlier timeline")

// Receive streams WAL from a primary until ctx is done or an error occurs, such as ErrFull or ErrDamaged. It confirms
// only complete, valid records that it has flushed, and nothing while the store is incomplete. When it returns, its
// connection is closed and State covers all that it has confirmed. The result is never nil.
func (s *Store) Receive(ctx context.Context, src Source) error {
	for switched := false; ; {
		conn, err := s.begin(ctx, src)
		if err != nil {
			return err
		}
		before := s.written
		switch err := s.stream(ctx, src, conn); {
		case errors.Is(err, errEndOfTimeline) && s.written != before:
			// Continue with the next timeline. Without progress, the same stream would be requested forever.
			switched = true
		case switched && replication.SlotInUse(err): // the WAL sender of the earlier timeline is about to exit
			time.Sleep(promotionPoll)
		default:
			return err
		}
	}
}

// stream stores the WAL that arrives on conn until an error occurs, and closes conn. A second goroutine reads ahead
// during each flush.
func (s *Store) stream(ctx context.Context, src Source, conn *pgconn.HijackedConn) error {
	defer context.AfterFunc(ctx, func() { conn.Conn.Close() })()
	messages := make(chan []byte, maxQueued)
	var readErr error
	go func() {
		defer close(messages)
		readErr = readStream(conn, messages)
	}()
	r := s.newReceiver(src, conn.Conn)
	defer r.close()
	err := r.run(messages)
	conn.Conn.Close()
	// Let the reader exit, after which readErr is set.
	for range messages {
	}
	if err != nil {
		return err
	}
	return readErr
}

// readStream passes on the contents of CopyData messages, preceded by nil when the stream begins.
func readStream(conn *pgconn.HijackedConn, messages chan<- []byte) error {
	for {
		if err := conn.Conn.SetDeadline(time.Now().Add(timeout)); err != nil {
			return err
		}
		m, err := conn.Frontend.Receive()
		if err != nil {
			return fmt.Errorf("receive WAL: %w", err)
		}
		switch m := m.(type) {
		case *pgproto3.CopyBothResponse:
			messages <- nil
		case *pgproto3.CopyData:
			messages <- bytes.Clone(m.Data)
		case *pgproto3.CopyDone:
			return errEndOfTimeline
		case *pgproto3.ErrorResponse:
			return pgconn.ErrorResponseToPgError(m)
		case *pgproto3.CommandComplete:
			return errors.New("the primary has shut down")
		}
	}
}

// receiver is the state of one stream.
type receiver struct {
	*Store
	src     Source
	primary io.Writer
	// out writes the current segment, and in reads the written WAL back.
	out, in *segments
	// synced is the end of the flushed WAL, which may be within a record. scrubbed is where scrub continues.
	synced, scrubbed pg.LSN
	// received validates new WAL. stored validates older WAL; it is nil between two passes.
	received, stored *checker
	// switchpoint is the end of the stream's timeline, or pg.UnknownLSN on the last one. The primary sends abandoned WAL
	// beyond it if the switchpoints in its history file decrease; see pg.HistoryFile.
	switchpoint pg.LSN
}

func (s *Store) newReceiver(src Source, primary io.Writer) *receiver {
	c := s.current()
	r := &receiver{Store: s, src: src, primary: primary, out: s.segmentsOf(c), in: s.segmentsOf(c), synced: s.written}
	r.received = r.in.checkFrom(c.WAL.End)
	// This is the timeline that begin has requested.
	timeline := c.WAL.History.SegmentTimeline(uint64(s.written)/uint64(c.SegmentSize), int64(c.SegmentSize))
	r.switchpoint = pg.UnknownLSN
	if end, earlier := c.WAL.History.Switchpoint(timeline); earlier {
		r.switchpoint = end
	}
	return r
}

func (r *receiver) close() {
	r.out.close()
	r.in.close()
	r.locked(func() { r.streaming = false })
}

// run returns nil when messages is closed.
func (r *receiver) run(messages <-chan []byte) error {
	if _, begun := <-messages; !begun {
		return nil
	}
	ticker := time.NewTicker(maintenanceInterval)
	defer ticker.Stop()
	if err := r.confirm(true); err != nil {
		return err
	}
	for {
		select {
		case m, open := <-messages:
			if !open {
				return nil
			}
			if err := r.handleBatch(m, messages); err != nil {
				return err
			}
			if r.written == r.switchpoint {
				return errEndOfTimeline
			}
		case <-ticker.C:
			if err := r.maintain(); err != nil {
				return err
			}
		}
	}
}

// handleBatch stores a message and those that are queued, with one flush and one reply.
func (r *receiver) handleBatch(first []byte, queued <-chan []byte) error {
	before := r.State()
	defer r.useDisk()()
	err := r.handle(first)
	for n := len(queued); n > 0 && err == nil; n-- {
		err = r.handle(<-queued)
	}
	if err != nil {
		return err
	}
	if err := r.flush(); err != nil {
		return err
	}
	r.locked(func() { r.streaming = true })
	// OnChange reports a stream that has begun to work, or a store that has become complete. It follows the
	// confirmation, for which commits wait.
	if !before.Streaming || before.WAL.Complete() != r.current().WAL.Complete() {
		defer r.src.OnChange()
	}
	return r.confirm(false)
}

// handle writes the WAL of one replication message, without flushing it. It ignores WAL beyond the switchpoint.
func (r *receiver) handle(m []byte) error {
	wal, at, ok := replication.ParseXLogData(m)
	isKeepalive := len(m) == keepaliveSize && m[0] == 'k'
	switch {
	case isKeepalive, r.written == r.switchpoint:
		return nil
	case !ok:
		return errors.New("the primary sent an invalid replication message")
	case at != r.written:
		return fmt.Errorf("the primary sent WAL at %s instead of %s", at, r.written)
	}
	for len(wal) > 0 && r.written < r.switchpoint {
		if err := r.openSegment(); err != nil {
			return err
		}
		offset := r.written % r.out.size
		n := min(pg.LSN(len(wal)), r.out.size-offset, r.switchpoint-r.written)
		r.written += n
		if _, err := r.out.file.WriteAt(wal[:n], int64(offset)); err != nil {
			return err
		}
		wal = wal[n:]
	}
	return nil
}

// openSegment opens the file for the next write. A segment is flushed before the next one is created.
func (r *receiver) openSegment() error {
	if r.written%r.out.size != 0 {
		return r.out.open(r.written)
	}
	if err := r.flush(); err != nil {
		return err
	}
	if err := r.makeRoom(r.src, r.written); err != nil {
		return err
	}
	return r.out.create(r.written)
}

// flush makes the written WAL durable, and advances the end of the store over its valid records.
func (r *receiver) flush() error {
	if r.synced == r.written {
		return nil
	}
	c := r.current()
	if c.WAL.CatchUpTo == pg.UnknownLSN { // Tail has found damage
		return fmt.Errorf("%w after %s", ErrDamaged, c.WAL.End)
	}
	if err := r.out.sync(); err != nil {
		return errors.Join(err, r.trim(c)) // Linux keeps the lost pages in its cache, where Open would find them
	}
	r.synced, r.in.start = r.written, c.WAL.Start
	end, state := r.received.check(r.written, r.written)
	// trim removes everything after the previous end, so that it is received again.
	if state == pg.RecordDamaged {
		return errors.Join(fmt.Errorf("the WAL received after %s is invalid", end), r.trim(c))
	}
	r.locked(func() {
		// Otherwise Tail has found damage meanwhile, and has ended the store there.
		if r.control.WAL.End == c.WAL.End {
			r.control.WAL.End = end
		}
	})
	return r.writeFlushed(end)
}

// confirm sends a standby status update, which confirms nothing while the store is incomplete.
func (r *receiver) confirm(requestReply bool) error {
	var flushed pg.LSN
	if wal := r.current().WAL; wal.Complete() {
		r.locked(func() { r.confirmed = true })
		flushed = wal.End
	}
	message, err := replication.StatusUpdate(flushed, requestReply).Encode(nil)
	if err != nil {
		return err
	}
	_, err = r.primary.Write(message)
	return err
}

// maintain removes the WAL that all promotable standbys have flushed, validates a part of the rest, and requests a
// keepalive, without which an idle stream would time out.
func (r *receiver) maintain() error {
	defer r.useDisk()()
	if err := r.prune(r.src.Retention().Everywhere); err != nil {
		return err
	}
	if err := r.scrub(); err != nil {
		return err
	}
	return r.confirm(true)
}

// scrub validates the next part of the stored WAL, so that damage is found while the primary can still repair it.
func (r *receiver) scrub() error {
	c := r.current()
	if r.stored == nil || r.stored.valid < c.WAL.Start {
		r.stored = r.segmentsOf(c).checkFrom(c.WAL.Start)
		r.scrubbed = c.WAL.Start
	}
	defer r.stored.files.close()
	r.scrubbed = min(r.scrubbed+scrubSize, c.WAL.End)
	valid, state := r.stored.check(r.scrubbed, r.scrubbed)
	atEnd := r.scrubbed == c.WAL.End
	if atEnd {
		r.stored = nil // the next call begins again
	}
	// A part may end within a record, but the stored WAL may not.
	if state == pg.RecordDamaged || (atEnd && state != pg.RecordValid) {
		return r.markDamaged(valid)
	}
	return nil
}
