package routine

import (
	"fmt"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

func TestPostgreSQLAcceptsTheBounds(t *testing.T) {
	for name, b := range tuning {
		setting, isKnown := pg.LookupSetting(name, pg.NewestKnownMajor)
		if !isKnown {
			t.Errorf("%s is not a parameter", name)
		}
		for _, value := range append([]string{b.min, b.max}, b.others...) {
			if value == "" {
				continue
			}
			if err := setting.Check(value); err != nil || !b.permits(setting, value) {
				t.Errorf("%s = %s is invalid or not routine: %v", name, value, err)
			}
		}
	}
}

func TestTheDefaultsAreThoseOfPostgreSQL(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	server := pgtest.StartPrimary(t)
	major := pg.ParseRelease(server.SQL(t, "SHOW server_version")).Major()
	for name, r := range tuning {
		setting, isKnown := pg.LookupSetting(name, major)
		if r.kind == preference || !isKnown {
			continue
		}
		if name == "shared_buffers" && major < 15 {
			continue // ram sets the later default; see pgconf.SetPlainDefaults
		}
		want := server.SQL(t, fmt.Sprintf("SELECT boot_val FROM pg_settings WHERE name = '%s'", name))
		if got := defaultOf(name, major); !setting.Equal(got, want) {
			t.Errorf("%s: got the default %q, but PostgreSQL %d has %q", name, got, major, want)
		}
	}
}
