package instance

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/ramhq/ram/pg"
)

// heldRowsQuery returns a row if an inactive physical slot has an xmin: the slot's catalog_xmin or zero, a recent
// transaction ID with its epoch, and the end of the WAL.
const heldRowsQuery = `
SELECT coalesce(catalog_xmin::text::bigint, 0), pg_snapshot_xmax(pg_current_snapshot())::text::bigint,
  CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END
FROM pg_replication_slots WHERE slot_name = $1 AND slot_type = 'physical' AND NOT active AND xmin IS NOT NULL
  AND restart_lsn IS NOT NULL`

// ReleaseRows lets VACUUM remove the rows of ordinary tables that an inactive physical slot retains for the queries of its
// standby. Unlike ClearFeedback, it keeps the slot's WAL, and the catalog rows that the standby's logical slots need. It
// does nothing if the slot is absent, is in use or has no xmin.
//
// No function changes the xmin, so ReleaseRows uses the slot for a moment and sends feedback in place of the standby.
func (sl *Slots) ReleaseRows(ctx context.Context, name string) error {
	var catalogXmin, recent int64
	var end pg.LSN
	var config *pgconn.Config
	err := sl.sessions.withCachedSession(ctx, func(conn *pgx.Conn) error {
		config = &conn.Config().Config
		return conn.QueryRow(ctx, heldRowsQuery, name).Scan(&catalogXmin, &recent, &end)
	})
	if errors.Is(err, pgx.ErrNoRows) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("clear the xmin of replication slot %s: %w", name, err)
	}
	if catalogXmin != 0 {
		catalogXmin = recent + int64(int32(catalogXmin-recent)) // adds the epoch: the two are less than 2^31 apart
	}
	if err := sendFeedback(ctx, config, name, end, catalogXmin); err != nil {
		return fmt.Errorf("clear the xmin of replication slot %s: %w", name, err)
	}
	sl.logger.Info().Str("slot", name).Msg("a disconnected standby no longer holds back VACUUM")
	return nil
}

// sendFeedback streams from a slot just long enough to send hot standby feedback without an xmin. It confirms no WAL, so
// the slot keeps its position, and no commit that waits for a standby is acknowledged. It modifies config.
//
// See https://www.postgresql.org/docs/current/protocol-replication.html.
func sendFeedback(ctx context.Context, config *pgconn.Config, slot string, from pg.LSN, catalogXmin int64) error {
	config.RuntimeParams["replication"] = "database" // pg_hba.conf treats it as an ordinary session
	config.AfterConnect, config.OnNotification = nil, nil
	conn, err := pgconn.ConnectConfig(ctx, config)
	if err != nil {
		return err
	}
	defer conn.Close(ctx)

	// The message has the client's clock, xmin and its epoch, which are all zero here, and then catalog_xmin and its
	// epoch.
	const timeAndXminBytes = 16
	feedback := append([]byte{'h'}, make([]byte, timeAndXminBytes)...)
	feedback = binary.BigEndian.AppendUint32(feedback, uint32(catalogXmin))
	feedback = binary.BigEndian.AppendUint32(feedback, uint32(catalogXmin>>32))
	start := fmt.Sprintf("START_REPLICATION SLOT %s PHYSICAL %s", pgx.Identifier{slot}.Sanitize(), from)
	conn.Frontend().Send(&pgproto3.Query{String: start})
	for {
		if err := conn.Frontend().Flush(); err != nil {
			return err
		}
		message, err := conn.ReceiveMessage(ctx)
		if err != nil {
			return err
		}
		switch m := message.(type) {
		case *pgproto3.CopyBothResponse:
			conn.Frontend().Send(&pgproto3.CopyData{Data: feedback})
			conn.Frontend().Send(&pgproto3.CopyDone{})
		case *pgproto3.ErrorResponse:
			return pgconn.ErrorResponseToPgError(m)
		case *pgproto3.ReadyForQuery:
			return nil
		}
	}
}
