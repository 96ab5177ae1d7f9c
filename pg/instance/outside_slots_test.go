package instance_test

import (
	"testing"

	"github.com/ramhq/ram/pg/instance/outside"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestTransferAndDropSlots(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a := pgtest.StartPrimary(t)
	slots := func() string {
		t.Helper()
		return a.SQL(t, "SELECT coalesce(string_agg(slot_name || CASE WHEN restart_lsn IS NULL THEN ' retains no WAL' ELSE '' END, ', ' ORDER BY slot_name), '') FROM pg_replication_slots")
	}
	for _, name := range []string{"standby_b", "standby_c"} {
		if err := a.Slots.CreateUnusedSlot(t.Context(), name); err != nil {
			t.Fatal(err)
		}
	}
	if got := slots(); got != "ram_b, standby_b retains no WAL, standby_c retains no WAL" {
		t.Errorf("before they are released: %s", got)
	}
	conn, err := a.Session().Connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	for _, name := range []string{"b", "c", "b"} {
		if err := outside.TransferSlot(t.Context(), conn, "ram_"+name, "standby_"+name); err != nil {
			t.Fatal(err)
		}
	}
	if err := a.Slots.CreateSlot(t.Context(), "ram_1"); err != nil {
		t.Fatal(err)
	}
	if err := outside.DropSlots(t.Context(), conn, "ram_", "ram_1"); err != nil {
		t.Fatal(err)
	}
	if got := slots(); got != "ram_1, standby_b, standby_c retains no WAL" {
		t.Errorf("got slots %s, want ram_b dropped and its WAL retained by standby_b", got)
	}
	if err := outside.DropSlots(t.Context(), conn, "ram_"); err != nil {
		t.Fatal(err)
	}
	if got := slots(); got != "standby_b, standby_c retains no WAL" {
		t.Errorf("got slots %s, want all slots of ram dropped", got)
	}
}
