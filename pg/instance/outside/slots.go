package outside

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// TransferSlot replaces the target replication slot (to) with a copy of the source slot (from), so that the target
// retains the same WAL. The standby that uses the slots may be offline, and would have to be re-cloned without that
// WAL. TransferSlot does nothing if the target is active or already retains WAL, or if the source retains none. It
// returns an error if a statement fails.
func TransferSlot(ctx context.Context, conn *pgx.Conn, from, to string) error {
	if err := transferSlot(ctx, conn, from, to); err != nil {
		return fmt.Errorf("make replication slot %s retain the WAL of slot %s: %w", to, from, err)
	}
	return nil
}

func transferSlot(ctx context.Context, conn *pgx.Conn, from, to string) error {
	var needed bool
	err := conn.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $1 AND restart_lsn IS NOT NULL)
		AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $2 AND (restart_lsn IS NOT NULL OR active))`, from, to).Scan(&needed)
	if err != nil || !needed {
		return err
	}
	const drop = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = $1"
	if _, err := conn.Exec(ctx, drop, to); err != nil {
		return err
	}
	_, err = conn.Exec(ctx, "SELECT pg_copy_physical_replication_slot($1, $2)", from, to)
	return err
}

// DropIdleSlots drops the named replication slots that are inactive. It returns an error if the statement
// fails.
func DropIdleSlots(ctx context.Context, conn *pgx.Conn, names []string) error {
	const drop = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE NOT active " +
		"AND slot_name::text = ANY ($1::text[])"
	if _, err := conn.Exec(ctx, drop, names); err != nil {
		return fmt.Errorf("drop the copies of the primary's replication slots: %w", err)
	}
	return nil
}

// DropSlots drops the replication slots whose names begin with prefix, except those in keep. It terminates the
// connections that are using them, and returns an error if a slot is still in use after that.
func DropSlots(ctx context.Context, conn *pgx.Conn, prefix string, keep ...string) error {
	const ofPrefix = " FROM pg_replication_slots WHERE starts_with(slot_name::text, $1) " +
		"AND coalesce(slot_name::text <> ALL ($2::text[]), true)"
	if _, err := conn.Exec(ctx, "SELECT pg_terminate_backend(active_pid)"+ofPrefix+" AND active", prefix, keep); err != nil {
		return fmt.Errorf("disconnect the users of replication slots: %w", err)
	}
	if _, err := conn.Exec(ctx, "SELECT pg_drop_replication_slot(slot_name)"+ofPrefix, prefix, keep); err != nil {
		return fmt.Errorf("drop the replication slots of ram: %w", err)
	}
	return nil
}
