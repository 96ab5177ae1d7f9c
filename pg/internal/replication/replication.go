// Package replication implements the commands and messages of PostgreSQL's physical replication protocol that clones
// and WAL stores have in common.
//
// See https://www.postgresql.org/docs/current/protocol-replication.html.
package replication

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/ramhq/ram/pg"
)

// Config returns the configuration of a replication connection. It omits libpq's own parameters, which pgconn would send
// to the server as settings, and sets those that libpq's environment variables could otherwise change. With a password,
// it requires SCRAM, which does not reveal the password to an impostor on a stopped server's port.
func Config(c pg.Conninfo, password string) (*pgconn.Config, error) {
	all := pg.Conninfo{"sslmode": "prefer", "target_session_attrs": "any"}
	maps.Copy(all, c)
	maps.DeleteFunc(all, func(keyword, _ string) bool {
		return strings.HasPrefix(keyword, "keepalives") || keyword == "gssencmode"
	})
	// The placeholder keeps pgconn from using PGPASSWORD or a password file. The real password is set below.
	all["password"], all["replication"] = "unset", "yes"
	config, err := pgconn.ParseConfig(all.String())
	if err != nil {
		return nil, err
	}
	config.Password = password
	if password != "" {
		config.RequireAuth = pg.SCRAM
	}
	return config, nil
}

// QueryRow runs a command whose result is one row with at least the given number of columns.
func QueryRow(ctx context.Context, conn *pgconn.PgConn, command string, columns int) ([]string, error) {
	results, err := conn.Exec(ctx, command).ReadAll()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", command, err)
	}
	if len(results) != 1 || len(results[0].Rows) != 1 || len(results[0].Rows[0]) < columns {
		return nil, fmt.Errorf("%s: the result is not one row with %d columns; is this a PostgreSQL server?", command, columns)
	}
	var row []string
	for _, value := range results[0].Rows[0] {
		row = append(row, string(value))
	}
	return row, nil
}

// SegmentSize returns the server's wal_segment_size.
func SegmentSize(ctx context.Context, conn *pgconn.PgConn) (pg.Bytes, error) {
	row, err := QueryRow(ctx, conn, "SHOW wal_segment_size", 1)
	if err != nil {
		return 0, err
	}
	size, err := pg.ParseBytes(row[0])
	if err != nil || !pg.ValidSegmentSize(int64(size)) {
		return 0, fmt.Errorf("wal_segment_size is %q, which is not a segment size", row[0])
	}
	return size, nil
}

// History returns the contents of the history file of a timeline above 1.
func History(ctx context.Context, conn *pgconn.PgConn, timeline pg.Timeline) (string, error) {
	row, err := QueryRow(ctx, conn, fmt.Sprintf("TIMELINE_HISTORY %d", timeline), 2)
	if err != nil {
		return "", err
	}
	return row[1], nil
}

// Start sends START_REPLICATION. The caller reads the response. slot may be empty.
func Start(conn *pgconn.PgConn, slot string, from pg.LSN, timeline pg.Timeline) error {
	if slot != "" {
		slot = `SLOT "` + strings.ReplaceAll(slot, `"`, `""`) + `" `
	}
	command := fmt.Sprintf("START_REPLICATION %sPHYSICAL %s TIMELINE %d", slot, from, timeline)
	conn.Frontend().Send(&pgproto3.Query{String: command})
	return conn.Frontend().Flush()
}

// SlotInUse reports whether the server has rejected START_REPLICATION because another connection holds the slot.
func SlotInUse(err error) bool {
	const objectInUse = "55006"
	failure, ok := errors.AsType[*pgconn.PgError](err)
	return ok && failure.Code == objectInUse
}

// XLogDataHeader is the size of the fields that precede the WAL in an XLogData message.
const XLogDataHeader = 25

// ParseXLogData returns the WAL in the contents of a CopyData message, and its position. ok is false unless the message
// is XLogData.
func ParseXLogData(m []byte) (wal []byte, at pg.LSN, ok bool) {
	if len(m) < XLogDataHeader || m[0] != 'w' {
		return nil, 0, false
	}
	return m[XLogDataHeader:], pg.LSN(binary.BigEndian.Uint64(m[1:])), true
}

// StatusUpdate returns a standby status update that confirms the WAL before flushed, or none if that is zero. It has no
// replay position, and so never satisfies remote_apply.
func StatusUpdate(flushed pg.LSN, requestReply bool) *pgproto3.CopyData {
	update := []byte{'r'}
	for _, field := range []uint64{uint64(flushed), uint64(flushed), 0, Now()} { // written, flushed, replayed, time
		update = binary.BigEndian.AppendUint64(update, field)
	}
	if requestReply {
		return &pgproto3.CopyData{Data: append(update, 1)}
	}
	return &pgproto3.CopyData{Data: append(update, 0)}
}

// Now returns the current time as the protocol represents it.
func Now() uint64 {
	return uint64(time.Since(time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)).Microseconds())
}
