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

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/internal/socket"
	"github.com/ramhq/ram/pg/sysuser"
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
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	x := sender{store: s, control: s.current(), client: pgproto3.NewBackend(conn, conn)}
	x.client.SetMaxBodyLen(maxMessage)
	err := x.run()
	if err == nil || errors.Is(err, io.ErrUnexpectedEOF) || ctx.Err() != nil {
		return nil
	}
	x.client.Send(&pgproto3.ErrorResponse{Severity: "FATAL", Code: "XX000", Message: err.Error()})
	_ = x.client.Flush() // the client may be gone
	return err
}

// sender is the state of one call of Serve.
type sender struct {
	control
	store  *Store
	client *pgproto3.Backend
}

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
	if err := x.sendWAL(from, end); err != nil {
		return err
	}
	if earlier {
		x.client.Send(&pgproto3.CopyDone{})
	}
	if err := x.client.Flush(); err != nil {
		return err
	}
	if err := <-done; err != nil {
		return err
	}
	if !earlier {
		return io.ErrUnexpectedEOF
	}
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

// sendWAL sends a range of WAL. A standby overwrites its own last segment with it, so nothing invalid may be sent.
func (x *sender) sendWAL(from, end pg.LSN) error {
	files := x.store.segmentsOf(x.control)
	defer files.close()
	files.start = max(files.start+files.size, files.floor(from)) - files.size // the first record may begin there
	message := make([]byte, xlogDataHeader+sendSize)
	message[0] = 'w'
	for valid := files.start; from < end; {
		to := min(from-from%sendSize+sendSize, end)
		if valid, _ = files.check(valid, to, x.WAL.End); valid < to {
			if files.readErr != nil {
				return files.readErr // the standby reconnects
			}
			return x.store.markDamaged(valid)
		}
		message = message[:xlogDataHeader+to-from]
		if _, err := files.ReadAt(message[xlogDataHeader:], int64(from)); err != nil {
			return err
		}
		for i, field := range []uint64{uint64(from), uint64(end), timestamp()} {
			binary.BigEndian.PutUint64(message[1+8*i:], field)
		}
		x.client.Send(&pgproto3.CopyData{Data: message})
		if err := x.client.Flush(); err != nil {
			return err
		}
		from = to
	}
	return nil
}
