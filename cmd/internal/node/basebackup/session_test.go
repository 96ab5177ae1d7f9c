package basebackup_test

import (
	"sync"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestABackupHasNoSessionInTheTemplate(t *testing.T) {
	f := newFixtureWith(t, pgtest.Major(t))
	f.exec(t, "CREATE DATABASE app", "CREATE DATABASE later")
	observer, err := f.primary.Sessions.ConnectTo(t.Context(), "later")
	if err != nil {
		t.Fatal(err)
	}
	defer session.Close(observer)
	for _, c := range []struct{ statement, want string }{
		{"DROP DATABASE postgres WITH (FORCE)", "app"},
		{"CREATE DATABASE postgres TEMPLATE template0", "postgres"},
	} {
		if _, err := observer.Exec(t.Context(), c.statement); err != nil {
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
		if got != c.want {
			t.Errorf("after %s, the backup's session is in %q, want %q", c.statement, got, c.want)
		}
	}
}
