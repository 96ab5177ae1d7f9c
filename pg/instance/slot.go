package instance

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/session"
)

// Slots manages replication slots.
type Slots struct {
	*installation
	sessions *Sessions
}

var (
	// ErrSlotActive is returned by DropSlot while a standby streams through the slot.
	ErrSlotActive = errors.New("the replication slot is in use")
	// ErrSlotKind is returned by CreateSlot if a logical slot has the requested name.
	ErrSlotKind = errors.New("the replication slot is a logical slot")
)

// slotState is a subset of a row of pg_replication_slots.
type slotState struct {
	kind      string
	activePID *int32
}

// CreateSlot creates a physical replication slot that reserves WAL immediately. It does nothing if the slot exists, and
// returns ErrSlotKind if a logical slot has that name.
func (sl *Slots) CreateSlot(ctx context.Context, name string) error {
	return sl.createSlot(ctx, name, true)
}

// CreateUnusedSlot is like CreateSlot, but the slot reserves no WAL until a standby first uses it.
func (sl *Slots) CreateUnusedSlot(ctx context.Context, name string) error {
	return sl.createSlot(ctx, name, false)
}

func (sl *Slots) createSlot(ctx context.Context, name string, keepsWAL bool) error {
	return sl.sessions.withSession(ctx, func(conn *pgx.Conn) error {
		existing, err := findSlot(ctx, conn, name)
		if existing != nil && existing.kind != "physical" {
			return fmt.Errorf("%w: %s; drop it or choose another name", ErrSlotKind, name)
		}
		if err != nil || existing != nil {
			return err
		}
		if _, err := conn.Exec(ctx, "SELECT pg_create_physical_replication_slot($1, $2)", name, keepsWAL); err != nil {
			return fmt.Errorf("create replication slot %s: %w", name, err)
		}
		sl.logger.Info().Str("slot", name).Msg("replication slot created")
		return nil
	})
}

// findSlot returns nil if there is no such slot.
func findSlot(ctx context.Context, conn *pgx.Conn, name string) (*slotState, error) {
	var s slotState
	err := conn.QueryRow(ctx, "SELECT slot_type, active_pid FROM pg_replication_slots WHERE slot_name = $1", name).
		Scan(&s.kind, &s.activePID)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("look up replication slot %s: %w", name, err)
	}
	return &s, nil
}

// DropSlot drops a replication slot if it exists. It returns ErrSlotActive if the slot is in use.
func (sl *Slots) DropSlot(ctx context.Context, name string) error {
	return sl.sessions.withSession(ctx, func(conn *pgx.Conn) error {
		have, err := findSlot(ctx, conn, name)
		if have == nil {
			return err
		}
		if have.activePID != nil {
			return fmt.Errorf("%w: %s, by process %d; stop the standby that uses it first", ErrSlotActive, name, *have.activePID)
		}
		if _, err := conn.Exec(ctx, "SELECT pg_drop_replication_slot($1)", name); err != nil {
			return fmt.Errorf("drop replication slot %s: %w", name, err)
		}
		sl.logger.Info().Str("slot", name).Msg("replication slot dropped")
		return nil
	})
}

// FreeSlot terminates the connection that is using a slot, so that the slot can be dropped before the client
// reconnects.
func (sl *Slots) FreeSlot(ctx context.Context, name string) error {
	return sl.sessions.withSession(ctx, func(conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, `SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots
			WHERE slot_name = $1 AND active_pid IS NOT NULL`, name)
		if err != nil {
			return fmt.Errorf("free replication slot %s: %w", name, err)
		}
		return nil
	})
}

// AdvanceSlot advances an inactive physical slot to the given position, so that it does not retain WAL that its node
// already has. PostgreSQL never moves a slot backwards, or beyond the position that this server has replayed or
// flushed. AdvanceSlot does nothing if the slot does not exist, is in use or has never reserved WAL.
func (sl *Slots) AdvanceSlot(ctx context.Context, name string, to pg.LSN) error {
	return sl.sessions.withCachedSession(ctx, func(conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, `SELECT pg_replication_slot_advance(slot_name, $2::text::pg_lsn) FROM pg_replication_slots
			WHERE slot_name = $1 AND slot_type = 'physical' AND NOT active AND restart_lsn < $2::text::pg_lsn`, name, to.String())
		if err != nil {
			return fmt.Errorf("advance replication slot %s to %s: %w", name, to, err)
		}
		return nil
	})
}

// ClearFeedback removes the xmin that hot_standby_feedback has left in an inactive physical slot. After the standby has
// moved to another upstream, that value would hold back VACUUM forever.
//
// No function resets it, so the slot is created again. A new slot retains WAL from the latest checkpoint; ClearFeedback
// therefore does nothing while the slot retains older WAL.
func (sl *Slots) ClearFeedback(ctx context.Context, name string) error {
	return sl.sessions.withCachedSession(ctx, func(conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, `WITH dropped AS MATERIALIZED (
			SELECT slot_name, pg_drop_replication_slot(slot_name) FROM pg_replication_slots
			WHERE slot_name = $1 AND slot_type = 'physical' AND NOT active AND coalesce(xmin, catalog_xmin) IS NOT NULL
			AND restart_lsn >= (SELECT redo_lsn FROM pg_control_checkpoint()))
			SELECT pg_create_physical_replication_slot(slot_name, true) FROM dropped`, name)
		if err != nil {
			return fmt.Errorf("clear the xmin of replication slot %s: %w", name, err)
		}
		return nil
	})
}

// AdvanceLogicalSlot advances an inactive logical slot of a standby to the given position, at most as far as it has
// replayed. That works in every version. It reads all WAL from the slot's restart position, which can take long.
func (sl *Slots) AdvanceLogicalSlot(ctx context.Context, slot pg.Slot, to pg.LSN) error {
	conn, err := sl.sessions.ConnectTo(ctx, slot.Database)
	if err != nil {
		return fmt.Errorf("advance replication slot %s to %s: %w", slot.Name, to, err)
	}
	defer session.Close(conn)
	_, err = conn.Exec(ctx, `SELECT pg_replication_slot_advance(slot_name, $2::text::pg_lsn) FROM pg_replication_slots
			WHERE slot_name = $1 AND NOT active AND confirmed_flush_lsn < $2::text::pg_lsn AND pg_is_in_recovery()`,
		slot.Name, to.String())
	if err != nil {
		return fmt.Errorf("advance replication slot %s to %s: %w", slot.Name, to, err)
	}
	return nil
}

// prepareTimeout limits the creation of one slot, and one switch of WAL segments. Applications wait meanwhile.
const prepareTimeout = 10 * time.Second

// SkipWAL makes a primary begin new WAL segments until its WAL ends at or after the given position. It returns an error
// if one segment takes more than ten seconds. After a failover, logical consumers may have confirmed positions beyond
// the end of this WAL, and would miss the commits at lower positions.
func (sl *Slots) SkipWAL(ctx context.Context, to pg.LSN) error {
	for end := pg.LSN(0); end < to; {
		var err error
		end, err = sl.switchWAL(ctx)
		if err != nil {
			return fmt.Errorf("skip the WAL up to %s: %w", to, err)
		}
	}
	sl.logger.Info().Stringer("to", to).Msg("skipped the WAL positions that logical consumers may have reached")
	return nil
}

// switchWAL begins a new segment, and returns the end of the WAL.
func (sl *Slots) switchWAL(ctx context.Context) (end pg.LSN, err error) {
	ctx, cancel := context.WithTimeout(ctx, prepareTimeout)
	defer cancel()
	err = sl.sessions.withCachedSession(ctx, func(conn *pgx.Conn) error {
		// A segment without any record is not switched.
		const query = "SELECT pg_logical_emit_message(false, 'ram', ''), pg_switch_wal(), pg_current_wal_flush_lsn()"
		return conn.QueryRow(ctx, query).Scan(nil, nil, &end)
	})
	return end, err
}

// CreateLogicalSlots creates logical slots at the current position of a primary, with the option failover if the version
// has it. Each waits for the transactions that are writing. It returns an error if one of the slots exists, or is not
// ready within ten seconds. After any other failure it continues with the remaining slots.
func (sl *Slots) CreateLogicalSlots(ctx context.Context, slots []pg.SlotDefinition) error {
	var failures []error
	for _, slot := range slots {
		err := sl.createLogicalSlot(ctx, slot)
		if err != nil {
			failures = append(failures, fmt.Errorf("create replication slot %s: %w", slot.Name, err))
		}
		if errors.Is(err, context.DeadlineExceeded) {
			break // the others would wait for the same transaction
		}
	}
	return errors.Join(failures...)
}

func (sl *Slots) createLogicalSlot(ctx context.Context, slot pg.SlotDefinition) error {
	ctx, cancel := context.WithTimeout(ctx, prepareTimeout) // pgx then also cancels the statement on the server
	defer cancel()
	options := ""
	if slot.TwoPhase {
		options = ", twophase => true"
	}
	if sl.cfg.Major >= pg.FailoverSlotVersion {
		options += ", failover => true"
	}
	conn, err := sl.sessions.ConnectTo(ctx, slot.Database)
	if err != nil {
		return err
	}
	defer session.Close(conn)
	_, err = conn.Exec(ctx, "SELECT pg_create_logical_replication_slot($1, $2"+options+")", slot.Name, slot.Plugin)
	return err
}
