package pgconf_test

import (
	"fmt"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/reconcile/config/pgconf"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

func TestStartDefaultsAreThoseOfPostgreSQL(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	server := pgtest.StartPrimary(t)
	major := pg.ParseRelease(server.SQL(t, "SHOW server_version")).Major()
	bootValue := func(name string) string {
		return server.SQL(t, fmt.Sprintf("SELECT boot_val FROM pg_settings WHERE name = '%s'", name))
	}
	for name, value := range pgconf.StartDefaults {
		if pgconf.NeedsRestart(name, major) && !pgconf.IsStartDefault(name, bootValue(name), major) {
			t.Errorf("%s: got the default %q, but PostgreSQL %d has %q", name, value, major, bootValue(name))
		}
	}
	want := bootValue("shared_buffers") == "16384"
	if got := pgconf.IsStartDefault("shared_buffers", "128MB", major); got != want {
		t.Errorf("128MB counts as the default of shared_buffers in PostgreSQL %d: %t, want %t", major, got, want)
	}
}
