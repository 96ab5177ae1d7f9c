package upgrade_test

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/upgrade"
	"github.com/ramhq/ram/pg/pgtest"
)

// pg_upgrade would succeed, and discard the slot and the position of the subscription.
func TestConvertRejectsObjectsThatWereCreatedAfterTheCheck(t *testing.T) {
	t.Parallel()
	if pgtest.Major(t) >= pg.SlotUpgradeVersion {
		t.Skip("optional: pg_upgrade keeps the logical slots of this version")
	}
	to := targetFor(t, pgtest.Major(t), map[string]string{"wal_level": "logical"})
	to.Slots = []string{"declared"}
	n := pgtest.NewPrimary(t, "wal_level = logical").MustStart(t)
	h := upgrade.New(n.Data)
	must(t, h.Prepare(t.Context(), to, n.Sessions.ConnectTo))
	exec(t, n, "SELECT pg_create_physical_replication_slot('barman')::text",
		"SELECT pg_create_logical_replication_slot('declared', 'pgoutput')::text",
		"SELECT pg_create_logical_replication_slot('late', 'pgoutput')::text",
		"CREATE SUBSCRIPTION orders CONNECTION '' PUBLICATION p WITH (connect = false)")
	stop(t, n)
	problems := fmt.Sprint(h.Convert(t.Context(), to))
	wantText(t, []string{problems}, "slot late would be lost", "subscription orders would lose")
	if strings.Contains(problems, "barman") || strings.Contains(problems, "declared") {
		t.Errorf("Convert rejected a slot that causes only a warning: %s", problems)
	}
	must(t, h.Revert(t.Context()))
	wantSQL(t, n.MustStart(t), "SELECT count(*) FROM pg_replication_slots", "3")
}

// The standbys keep their own files of each table, so no server may change the primary's after the shutdown. Autovacuum
// freezes old tables even if it is turned off.
func TestConvertDoesNotVacuumOldTables(t *testing.T) {
	t.Parallel()
	to := targetFor(t, pgtest.Major(t), nil)
	n := pgtest.NewPrimary(t, "autovacuum = off", "synchronous_commit = off").MustStart(t)
	exec(t, n, "CREATE TABLE public.old AS SELECT generate_series(1, 1000) AS i", "DELETE FROM public.old WHERE i > 500",
		"DO $$ BEGIN FOR i IN 1..100000 LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP; END $$",
		"ALTER SYSTEM SET autovacuum_freeze_max_age = 100000") // takes effect at the next start
	table := filepath.Join(n.DataDir(), n.SQL(t, "SELECT pg_relation_filepath('public.old')"))
	stop(t, n)
	before, err := os.ReadFile(table)
	must(t, err)
	file, err := os.Open(table) // the upgrade links the file into another directory
	must(t, err)
	defer file.Close()
	must(t, upgrade.New(n.Data).Convert(t.Context(), to))
	after, err := io.ReadAll(file)
	must(t, err)
	if !bytes.Equal(before, after) {
		t.Error("the table was changed after the primary had stopped")
	}
}

// No slot is active once the server has stopped, which must not count as a slot without a consumer.
func TestConvertKeepsALogicalSlotThatHasCaughtUp(t *testing.T) {
	t.Parallel()
	const plugin = "test_decoding.so" // stands for a plugin that is not in PostgreSQL's default list
	to := targetFor(t, pg.SlotUpgradeVersion, map[string]string{"wal_level": "logical"})
	settings := []string{"wal_level = logical", "autovacuum = off"}
	old, err := program.Find(pgtest.BinDirOf(t, pg.SlotUpgradeVersion), pg.SlotUpgradeVersion, sysuser.User{})
	must(t, err)
	if pg.ParseRelease(old.Version).RestrictsOutputPlugins() {
		settings = append(settings, pg.OutputPluginsSetting+" = '"+plugin+"'")
	}
	n := pgtest.StartPrimaryOf(t, pg.SlotUpgradeVersion, settings...)
	exec(t, n, "SELECT pg_create_logical_replication_slot('events', '"+plugin+"')::text")
	wantText(t, upgrade.New(n.Data).Check(t.Context(), to, n.Sessions.ConnectTo).Problems, "does not permit the plugin "+plugin)
	to.Settings[pg.OutputPluginsSetting] = plugin
	stop(t, n)
	must(t, upgrade.New(n.Data).Convert(t.Context(), to))
	wantText(t, []string{fmt.Sprint(n.SystemUser().ReadDir(filepath.Join(n.DataDir(), "pg_replslot")))}, "events")
}
