package instance_test

import (
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestProbeCountsCrashes(t *testing.T) {
	a := pgtest.StartPrimary(t)
	before := pgtest.Probe(t, a)
	if before.Crashes != 0 || before.CrashRecoveryFor != 0 {
		t.Fatalf("after a normal start: got %+v, want no crashes", before)
	}
	crash := func() {
		t.Helper()
		session := a.Monitor.SessionPID()
		pgtest.Kill(t, session, syscall.SIGKILL)
		if err := guard.AwaitExit(t.Context(), session); err != nil {
			t.Fatal(err)
		}
	}
	for want := 1; want <= 2; want++ {
		crash()
		pgtest.WaitFor(t, "the end of crash recovery", func() bool {
			s, err := a.Monitor.Probe(t.Context(), nil)
			if s.Crashes > want {
				t.Fatalf("%d crashes are counted, want %d", s.Crashes, want)
			}
			return err == nil && s.State == pg.ServerRunning && s.Crashes == want && s.CrashRecoveryFor == 0
		})
	}
	a.SQL(t, "ALTER SYSTEM SET restart_after_crash = off")
	a.SQL(t, "SELECT pg_reload_conf()::text")
	pgtest.WaitFor(t, "the reload", func() bool { return a.SQL(t, "SHOW restart_after_crash") == "off" })
	crash()
	pgtest.WaitFor(t, "the exit of the postmaster", func() bool {
		s, err := a.Monitor.Probe(t.Context(), nil)
		return err == nil && s.State == pg.ServerStopped
	})
	if s := pgtest.Probe(t, a.MustStart(t)); s.Crashes != 3 {
		t.Errorf("after a crash that has ended the postmaster, %d crashes are counted, want 3", s.Crashes)
	}
	a.MustStop(t)
	if s := pgtest.Probe(t, a.MustStart(t)); s.Crashes != 0 {
		t.Errorf("a new postmaster has %d crashes", s.Crashes)
	}
}
