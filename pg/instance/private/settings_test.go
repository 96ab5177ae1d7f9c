package private

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
)

// Upgrades by other tools have failed on an IPv6 address, and on max_slot_wal_keep_size with PostgreSQL 17.0 to 17.5.
func TestForUpgradeOmitsUnneededSettings(t *testing.T) {
	got := ForUpgrade(map[string]string{
		"listen_addresses": "2001:db8::1", "port": "5432", "max_slot_wal_keep_size": "1GB", "archive_mode": "on",
		"default_transaction_read_only": "on", "wal_level": "logical", "pg_stat_statements.max": "100",
	})
	if diff := cmp.Diff(map[string]string{"wal_level": "logical", "pg_stat_statements.max": "100"}, got); diff != "" {
		t.Errorf("settings (-want +got):\n%s", diff)
	}
}

func TestRecoveryTakesOnlyNumbersFromTheBackup(t *testing.T) {
	r := Recovery{
		Major: 18, Control: pg.ControlData{Settings: map[string]string{"max_connections": "7", "wal_level": "minimal"}},
		BackedUp: map[string]string{
			"max_active_replication_origins": "40", "max_replication_slots": "2", "max_stack_depth": "1GB",
			"shared_preload_libraries": "theirs",
		},
		Own: map[string]string{
			"max_connections": "500", "max_pred_locks_per_transaction": "99", "dynamic_library_path": "/lib",
			"shared_preload_libraries": "ours", "ours.key": "1", "archive_mode": "on",
		},
	}
	settings := r.Settings()
	want := map[string]string{
		"max_connections": "7", "wal_level": "replica", "max_active_replication_origins": "40", "max_replication_slots": "10",
		"max_pred_locks_per_transaction": "99", "dynamic_library_path": "/lib",
	}
	if diff := cmp.Diff(want, settings); diff != "" {
		t.Errorf("settings (-want +got):\n%s", diff)
	}
	for log, changed := range map[string]string{
		"FATAL:  could not find free replication state slot for replication origin": "max_active_replication_origins",
		`HINT:  You might need to increase "max_locks_per_transaction".`:            "max_locks_per_transaction",
		"HINT:  You might need to increase max_pred_locks_per_transaction.":         "max_pred_locks_per_transaction",
		"FATAL:  invalid checkpoint record":                                         "",
	} {
		before, attempts := settings[changed], 0
		for ; attempts < 10 && r.Relieve(settings, log); attempts++ {
		}
		if attempts == 10 || (attempts > 0) != (changed != "") || changed != "" && settings[changed] == before {
			t.Errorf("after %q, %d attempts led to %v", log, attempts, settings)
		}
	}
}
