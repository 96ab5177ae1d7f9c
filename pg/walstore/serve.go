package walstore

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/socket"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/internal/replication"
)

// sendSize is the most WAL in one message. It divides every segment size.
const sendSize = 128 << 10

// Listen creates the Unix socket to which libpq connects for a directory and a port. Only the given user can use it.
func Listen(dir string, port int, user sysuser.User) (*net.UnixListener, error) {
	return socket.Listen(filepath.Join(dir, fmt.Sprintf(".s.PGSQL.%d", port)), user)
}

// Serve sends the stored WAL to the WAL receiver of a standby, until that disconnects or ctx is done. It closes conn.
// The caller must have authenticated the client. Serve validates records before it sends them, and returns ErrDamaged
// at an invalid one.
func (s *Store) Serve(ctx context.Context, conn io.ReadWriteCloser) error {
	return (&sender{store: s}).serve(ctx, conn)
}

// Tail is like Serve, but also sends the WAL that Receive adds, and ends the stream when Receive has none. Receive must
// stay on one timeline meanwhile.
func (s *Store) Tail(ctx context.Context, conn io.ReadWriteCloser) error {
	return (&sender{store: s, tails: true}).serve(ctx, conn)
}

func (x *sender) serve(ctx context.Context, conn io.ReadWriteCloser) error {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	x.control, x.client = x.store.current(), pgproto3.NewBackend(conn, conn)
	x.client.SetMaxBodyLen(maxMessage)
	err := x.run()
	// pgproto3 returns io.ErrUnexpectedEOF when the client disconnects, which is the normal end.
	if err == nil || errors.Is(err, io.ErrUnexpectedEOF) || ctx.Err() != nil {
		return nil
	}
	x.client.Send(&pgproto3.ErrorResponse{Severity: "FATAL", Code: "XX000", Message: err.Error()})
	_ = x.client.Flush() // the client may be gone
	return err
}

// sender is the state of one call of Serve or Tail.
type sender struct {
	control
	store  *Store
	client *pgproto3.Backend
	tails  bool
}

// run responds to the startup message, and executes commands. Any message other than a query, such as Terminate, ends
// the session.
func (x *sender) run() error {
	if _, err := x.client.ReceiveStartupMessage(); err != nil {
		return err
	}
	if x.WAL.SystemID == 0 {
		return errors.New("the WAL store is empty")
	}
	x.client.Send(&pgproto3.AuthenticationOk{})
	x.client.Send(&pgproto3.ParameterStatus{Name: "server_version", Value: x.Version})
	for {
		x.client.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
		if err := x.client.Flush(); err != nil {
			return err
		}
		m, err := x.client.Receive()
		query, ok := m.(*pgproto3.Query)
		if !ok {
			return err
		}
		if err := x.execute(query.String); err != nil {
			return err
		}
	}
}

// execute implements the three replication commands that a WAL receiver without a slot sends.
func (x *sender) execute(command string) error {
	var (
		timeline  pg.Timeline
		high, low uint32
	)
	matches := func(format string, args ...any) bool {
		_, err := fmt.Sscanf(command, format, args...)
		return err == nil
	}
	switch {
	case command == "IDENTIFY_SYSTEM":
		x.sendRow(x.WAL.SystemID, uint32(x.WAL.Timeline()), x.WAL.End, "")
	case matches("TIMELINE_HISTORY %d", &timeline):
		text, ok := x.Histories[timeline]
		if !ok {
			return fmt.Errorf("the WAL store has no history of timeline %d", timeline)
		}
		x.sendRow(timeline.HistoryFileName(), string(text))
	case matches("START_REPLICATION %X/%X TIMELINE %d", &high, &low, &timeline):
		return x.replicate(timeline, pg.LSN(high)<<32|pg.LSN(low))
	default:
		return fmt.Errorf("a WAL store does not support the command %.80q", command)
	}
	return nil
}

// sendRow sends a result with one row of text. A WAL receiver ignores the names of the columns.
func (x *sender) sendRow(values ...any) {
	const textOID = 25
	var row pgproto3.DataRow
	for _, v := range values {
		row.Values = append(row.Values, fmt.Append([]byte{}, v))
	}
	column := pgproto3.FieldDescription{Name: []byte("?column?"), DataTypeOID: textOID, DataTypeSize: -1, TypeModifier: -1}
	x.client.Send(&pgproto3.RowDescription{Fields: slices.Repeat([]pgproto3.FieldDescription{column}, len(values))})
	x.client.Send(&row)
	x.client.Send(&pgproto3.CommandComplete{CommandTag: []byte("SELECT 1")})
}

// replicate executes START_REPLICATION. The stream of an earlier timeline ends at its switchpoint; that of the last one
// stays open.
func (x *sender) replicate(timeline pg.Timeline, from pg.LSN) error {
	end, earlier := x.WAL.End, timeline < x.WAL.Timeline()
	if earlier {
		end, _ = x.WAL.History.Switchpoint(timeline)
	}
	if from < x.WAL.Start || from > end || timeline > x.WAL.Timeline() {
		return fmt.Errorf("the WAL store has no WAL at %s on timeline %d", from, timeline)
	}
	x.client.Send(&pgproto3.CopyBothResponse{})
	done := make(chan error, 1)
	go func() { done <- x.discardReplies() }() // after an error, it ends when Serve closes the connection
	c := x.newCursor(from)
	if err := x.sendWAL(c, end); err != nil {
		return err
	}
	switch {
	case earlier:
		x.client.Send(&pgproto3.CopyDone{})
	case x.tails:
		if err := x.tail(c, timeline, done); err != nil {
			return err
		}
	}
	if err := x.client.Flush(); err != nil {
		return err
	}
	if err := <-done; err != nil {
		return err
	}
	if !earlier {
		// No timeline follows, so the session ends as if the client had disconnected.
		return io.ErrUnexpectedEOF
	}
	// After an earlier timeline, the protocol requires a row with the next timeline and its switchpoint.
	x.sendRow(uint32(pg.StoredWAL{History: x.WAL.History, End: end + 1}.Timeline()), end)
	x.client.Send(&pgproto3.CommandComplete{CommandTag: []byte("START_REPLICATION")})
	return nil
}

// discardReplies reads status updates until the client ends the stream.
func (x *sender) discardReplies() error {
	for {
		m, err := x.client.Receive()
		if _, done := m.(*pgproto3.CopyDone); done || err != nil {
			return err
		}
	}
}

// tailPoll is the interval at which Tail looks for new WAL.
const tailPoll = 5 * time.Millisecond

// tail sends new WAL of a timeline for as long as the store receives it, and done is empty. The client closes the
// connection, because a failed status update would make it discard the WAL that it has not read yet.
func (x *sender) tail(c *cursor, timeline pg.Timeline, done chan error) error {
	for ; len(done) == 0; time.Sleep(tailPoll) {
		now := x.store.State()
		if now.WAL.Timeline() == timeline {
			if err := x.sendWAL(c, now.WAL.End); err != nil {
				return err
			}
		}
		if !now.Streaming || now.WAL.Timeline() != timeline {
			// No more WAL will arrive. Only a spool is tailed: the store in which ramd keeps WAL for a standby that has
			// a replay backlog.
			const adminShutdown = "57P01"
			x.client.Send(&pgproto3.ErrorResponse{
				Severity: "FATAL", Code: adminShutdown, Message: "ramd has sent all spooled WAL",
			})
			break
		}
	}
	return nil
}

// cursor is the position of a stream. The records before valid have been validated.
type cursor struct {
	files     *segments
	at, valid pg.LSN
	message   []byte
}

func (x *sender) newCursor(at pg.LSN) *cursor {
	files := x.store.segmentsOf(x.control)
	files.start = max(files.size, files.floor(at)) - files.size // the first record may begin there
	return &cursor{files: files, at: at, message: make([]byte, replication.XLogDataHeader+sendSize)}
}

// sendWAL sends the WAL up to a position.
func (x *sender) sendWAL(c *cursor, end pg.LSN) error {
	for c.at < end {
		to := min(c.at-c.at%sendSize+sendSize, end)
		message := c.message[:replication.XLogDataHeader+to-c.at]
		if err := x.store.readValid(c, message[replication.XLogDataHeader:]); err != nil {
			return err
		}
		// The header of XLogData has the position of the WAL, the end of the server's WAL, and the time.
		message[0] = 'w'
		for i, field := range []uint64{uint64(c.at), uint64(end), replication.Now()} {
			binary.BigEndian.PutUint64(message[1+8*i:], field)
		}
		x.client.Send(&pgproto3.CopyData{Data: message})
		if err := x.client.Flush(); err != nil {
			return err
		}
		c.at = to
	}
	return nil
}

// readValid reads the WAL at a cursor. A standby overwrites its own last segment with it, so nothing may be invalid.
func (s *Store) readValid(c *cursor, p []byte) error {
	s.files.RLock()
	defer s.files.RUnlock()
	defer c.files.close() // Receive may replace the file
	wal, to := s.current().WAL, c.at+pg.LSN(len(p))
	if c.at < wal.Start || to > wal.End {
		return fmt.Errorf("the WAL store no longer has the WAL at %s", c.at)
	}
	c.files.start = max(c.files.start, wal.Start)
	// Validate all records that overlap p. The result is the end of the last valid one.
	c.valid, _ = c.files.checkFrom(max(c.valid, c.files.start)).check(to, wal.End)
	if c.valid < to {
		// An I/O error may be transient, and is no proof of damage.
		if c.files.readErr != nil {
			return c.files.readErr // the standby reconnects
		}
		return s.markDamaged(c.valid)
	}
	_, err := c.files.ReadAt(p, int64(c.at))
	return err
}
