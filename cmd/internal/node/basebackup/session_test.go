package basebackup_test

import (
	"sync"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestABackupOfThePrimaryHasItsSessionInPostgres(t *testing.T) {
	f := newFixtureWith(t, pgtest.Major(t))
	f.exec(t, "CREATE DATABASE app")
	observer, err := f.primary.Sessions.ConnectTo(t.Context(), "app")
	if err != nil {
		t.Fatal(err)
	}
	defer session.Close(observer)
	for _, statement := range []string{
		"DROP DATABASE postgres WITH (FORCE)", "ALTER DATABASE postgres ALLOW_CONNECTIONS false",
	} {
		if _, err := observer.Exec(t.Context(), statement); err != nil {
			t.Fatal(err)
		}
		var once sync.Once
		var got string
		r := f.request(t, f.primary)
		r.Full = true
		r.Options.Progress = func(pg.Bytes, pg.Bytes) {
			once.Do(func() {
				// The slot of the previous backup may still exist.
				const query = "SELECT datname FROM pg_stat_activity JOIN pg_replication_slots ON pid = active_pid " +
					"ORDER BY backend_start DESC LIMIT 1"
				if err := observer.QueryRow(t.Context(), query).Scan(&got); err != nil {
					t.Error(err)
				}
			})
		}
		backUp(t, r, backup.MethodFull, "")
		if got != pg.Database {
			t.Errorf("after %s, the backup's session is in %q, want %q", statement, got, pg.Database)
		}
	}
}
