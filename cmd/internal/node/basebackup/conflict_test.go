package basebackup_test

import (
	"strings"
	"sync/atomic"
	"testing"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestABackupIsRepeatedAfterARecoveryConflict(t *testing.T) {
	f := newFixtureWith(t, 17, "autovacuum = off")
	// The start of a backup now waits for a lock, and holds its snapshot meanwhile, as it does during a slow restartpoint.
	f.exec(t, "ALTER FUNCTION pg_catalog.pg_backup_start RENAME TO original_start",
		`CREATE FUNCTION pg_catalog.pg_backup_start(text, bool) RETURNS pg_lsn LANGUAGE sql
			AS 'SELECT pg_advisory_xact_lock(1); SELECT original_start($1, $2)'`)
	standby := f.primary.StartStandby(t, "b", "hot_standby_feedback = off", "max_standby_streaming_delay = 0")
	holder, err := standby.Sessions.Connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer session.Close(holder)
	// The simple protocol leaves no snapshot behind.
	if err := holder.PgConn().Exec(t.Context(), "SELECT pg_advisory_lock(1)").Close(); err != nil {
		t.Fatal(err)
	}

	var log strings.Builder
	var isRepeated atomic.Bool
	r := f.request(t, standby)
	r.Options.Logger = zerolog.New(zerolog.SyncWriter(&log)).Hook(zerolog.HookFunc(func(_ *zerolog.Event, _ zerolog.Level, text string) {
		if strings.HasPrefix(text, "repeating") {
			isRepeated.Store(true)
		}
	}))
	done := make(chan error, 1)
	go func() {
		_, err := r.Take(t.Context())
		done <- err
	}()
	pgtest.WaitFor(t, "the backup to wait for the lock", func() bool {
		return len(done) > 0 || standby.SQL(t, "SELECT count(*)::text FROM pg_locks WHERE locktype = 'advisory' AND NOT granted") == "1"
	})
	f.exec(t, "DELETE FROM public.t WHERE id = 1", "VACUUM public.t", "CHECKPOINT")
	pgtest.WaitFor(t, "the end of the first attempt", func() bool { return len(done) > 0 || isRepeated.Load() })
	session.Close(holder)
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(log.String(), "SQLSTATE 40001") {
		t.Errorf("the log has no recovery conflict: %s", &log)
	}
	if listed, err := f.repository.Backups(t.Context()); err != nil || len(listed) != 1 {
		t.Errorf("the repository lists %d backups, want one: %v", len(listed), err)
	}
}
