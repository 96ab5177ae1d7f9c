package upgrade_test

import (
	"fmt"
	"testing"

	"github.com/ramhq/ram/pg/instance/upgrade"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/reconcile/state"
)

func TestConvertRejectsALogicalSlotThatWouldBeLost(t *testing.T) {
	t.Parallel()
	if pgtest.Major(t) >= state.SlotUpgradeVersion {
		t.Skip("optional: pg_upgrade keeps the logical slots of this version")
	}
	to := targetFor(t, pgtest.Major(t), map[string]string{"wal_level": "logical"})
	to.Slots = []string{"declared"}
	n := pgtest.NewPrimary(t, "wal_level = logical").MustStart(t)
	// Slots are examined in alphabetical order, so the error shows that the first two are accepted.
	exec(t, n, "SELECT pg_create_physical_replication_slot('barman')::text",
		"SELECT pg_create_logical_replication_slot('declared', 'pgoutput')::text",
		"SELECT pg_create_logical_replication_slot('late', 'pgoutput')::text")
	stop(t, n)
	h := upgrade.New(n.Data)
	wantText(t, []string{fmt.Sprint(h.Convert(t.Context(), to))}, "slot late would be lost")
	must(t, h.Revert(t.Context()))
	wantSQL(t, n.MustStart(t), "SELECT count(*) FROM pg_replication_slots", "3")
}
