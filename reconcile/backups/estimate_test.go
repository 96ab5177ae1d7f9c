package backups_test

import (
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/backups"
	"github.com/ramhq/ram/reconcile/state"
)

func TestRecoveryTime(t *testing.T) {
	verified := func(day int, fetch, replay pg.Bytes) state.CatalogBackup {
		at := time.Date(2026, 11, day, 0, 0, 0, 0, time.UTC)
		return state.CatalogBackup{VerifiedAt: at, FetchRate: fetch * pg.MB, ReplayRate: replay * pg.MB}
	}
	b := state.CatalogBackup{Size: 1000 * pg.MB, StartLSN: 100 << 20, StopLSN: 200 << 20}
	for _, rule := range []struct {
		name    string
		catalog []state.CatalogBackup
		to      pg.LSN
		seconds int
	}{
		{"there is none without a verification", []state.CatalogBackup{b}, 600 << 20, 0},
		{"the latest rates apply", []state.CatalogBackup{verified(2, 100, 10), verified(1, 1, 1), b}, 600 << 20, 5 + 10 + 50},
		{"an earlier rate of replay is kept", []state.CatalogBackup{verified(1, 1, 5), verified(2, 100, 0)}, 600 << 20, 5 + 10 + 100},
		{"or else assumed", []state.CatalogBackup{verified(1, 100, 0)}, 600 << 20, 5 + 10 + 10},
		{"the backup's own WAL is always replayed", []state.CatalogBackup{verified(1, 100, 10)}, 0, 5 + 10 + 10},
	} {
		got := backups.RecoveryTime(state.Catalog{Backups: rule.catalog}, b, rule.to)
		if got != time.Duration(rule.seconds)*time.Second {
			t.Errorf("%s: got %s, want %d s", rule.name, got, rule.seconds)
		}
	}
}
