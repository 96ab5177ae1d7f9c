package pg

import (
	"strings"
	"testing"
)

func TestSlotName(t *testing.T) {
	long := strings.Repeat("n", 63)
	for _, c := range []struct{ node, slot string }{
		{"a", "ram_a"},
		{"db-1", "ram_db_1"},
		{"DB.example", "ram_db_example"},
		{"é", "ram__"},
		{long[:59], "ram_" + long[:59]},
		{long[:60], "ram_" + long[:50] + "_820f61f5"},
		{long, "ram_" + long[:50] + "_8213b529"},
		{long + "n", "ram_" + long[:50] + "_0c065ec5"},
	} {
		if got := SlotName(c.node); got != c.slot {
			t.Errorf("slot of %s: got %s, want %s", c.node, got, c.slot)
		}
	}
}

func FuzzSlotNamesAreValidInPostgreSQL(f *testing.F) {
	f.Add("db-1")
	f.Add(strings.Repeat("ä", 41))
	f.Fuzz(func(t *testing.T, node string) {
		slot := SlotName(node)
		if len(slot) > MaxNameBytes || strings.Trim(slot, "abcdefghijklmnopqrstuvwxyz0123456789_") != "" {
			t.Errorf("%q is not a valid slot name", slot)
		}
	})
}

// checkSlotNames checks that the server accepts the names.
func (s *testServer) checkSlotNames(t *testing.T) {
	for _, node := range []string{"a", "db-1", "UPPER.example", strings.Repeat("n", 100)} {
		var created string
		err := s.Conn.QueryRow(t.Context(), "SELECT slot_name FROM pg_create_physical_replication_slot($1)", SlotName(node)).Scan(&created)
		if err != nil || created != SlotName(node) {
			t.Errorf("%s: the server created %q, %v", SlotName(node), created, err)
		}
	}
}
