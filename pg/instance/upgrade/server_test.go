package upgrade

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

// Upgrades by other tools have failed on an IPv6 address, and on max_slot_wal_keep_size with PostgreSQL 17.0 to 17.5.
func TestInheritedFromOmitsUnneededSettings(t *testing.T) {
	got := inheritedFrom(map[string]string{
		"listen_addresses": "2001:db8::1", "port": "5432", "max_slot_wal_keep_size": "1GB", "archive_mode": "on",
		"default_transaction_read_only": "on", "wal_level": "logical", "pg_stat_statements.max": "100",
	})
	if diff := cmp.Diff(map[string]string{"wal_level": "logical", "pg_stat_statements.max": "100"}, got); diff != "" {
		t.Errorf("settings (-want +got):\n%s", diff)
	}
}
