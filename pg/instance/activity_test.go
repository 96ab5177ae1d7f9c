package instance_test

import (
	"context"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/pg/pgtest"
)

// beginWaiting runs SQL in a new session until it has a wait event. The channel delivers its result.
func beginWaiting(t *testing.T, n *pgtest.Node, sql, event string) (pg.BackendSignal, <-chan error) {
	t.Helper()
	conn, err := n.Sessions.ConnectTo(t.Context(), "")
	if err != nil {
		t.Fatal(err)
	}
	signal := pg.BackendSignal{PID: int(conn.PgConn().PID())}
	result := make(chan error, 1)
	go func() {
		defer session.Close(conn)
		_, err := conn.Exec(t.Context(), sql)
		result <- err
	}()
	pgtest.WaitFor(t, "the wait event "+event, func() bool {
		activity, _ := n.Monitor.Activity(t.Context(), false)
		i := slices.IndexFunc(activity.Backends, func(b pg.Backend) bool { return b.PID == signal.PID && b.WaitEvent == event })
		if i >= 0 {
			signal.Started = activity.Backends[i].Started
			signal.StateChanged = activity.Backends[i].StateChanged
		}
		return i >= 0
	})
	return signal, result
}

func TestSignal(t *testing.T) {
	n := pgtest.StartPrimary(t, "synchronous_standby_names = 'nobody'", "max_prepared_transactions = 1")
	n.SQL(t, "CREATE TABLE public.signaled (n int)")
	n.SQL(t, "CHECKPOINT") // commits wait for standbys once the checkpointer runs
	pgtest.Probe(t, n)
	send := func(t *testing.T, s pg.BackendSignal, want string) {
		t.Helper()
		got, err := n.Monitor.Signal(t.Context(), s)
		if err != nil || !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Fatalf("got the rejection %q, %v; want %q", got, err, want)
		}
	}
	t.Run("only the observed statement is stopped", func(t *testing.T) {
		s, result := beginWaiting(t, n, "SELECT pg_sleep(600)", "PgSleep")
		s.Terminate = true
		send(t, pg.BackendSignal{PID: s.PID, Started: s.Started.Add(-time.Second), Terminate: true}, "it has ended")
		send(t, pg.BackendSignal{PID: s.PID, Started: s.Started, StateChanged: s.Started, Terminate: true}, "statement has ended")
		send(t, s, "")
		pgtest.WantError(t, <-result, nil)
	})
	t.Run("no statement of a synchronous primary is canceled, because any may commit next (S2)", func(t *testing.T) {
		holder, _ := beginWaiting(t, n, "SELECT pg_advisory_lock(2), pg_sleep(600)", "PgSleep")
		waiter, result := beginWaiting(t, n, "SELECT pg_advisory_lock(2); INSERT INTO public.signaled VALUES (1)", "advisory")
		send(t, holder, "without a standby")
		send(t, waiter, "without a standby")
		send(t, pg.BackendSignal{PID: waiter.PID, Started: waiter.Started, Terminate: true}, "")
		pgtest.WantError(t, <-result, nil)
	})
	t.Run("an unreplicated commit is neither acknowledged nor made visible (S2)", func(t *testing.T) {
		s, result := beginWaiting(t, n, "SET synchronous_commit = on; INSERT INTO public.signaled VALUES (2)", "SyncRep")
		send(t, s, "waits for a standby")
		s.Terminate = true
		send(t, s, "waits for a standby")
		if rows := n.SQL(t, "SELECT count(*) FROM public.signaled"); rows != "0" || len(result) > 0 {
			t.Errorf("%s rows are visible, and the client has %d results", rows, len(result))
		}
	})
	t.Run("a prepared transaction is a blocker", func(t *testing.T) {
		beginWaiting(t, n, "BEGIN; SELECT pg_advisory_xact_lock(1); PREPARE TRANSACTION 'p'; SELECT pg_sleep(600)", "PgSleep")
		s, _ := beginWaiting(t, n, "SELECT pg_advisory_lock(1)", "advisory")
		activity, err := n.Monitor.SampleActivity(t.Context())
		if got := activity.Blockers()[s.PID]; got.Type != pg.BackendPrepared {
			t.Errorf("the blocker is %+v, %v", got, err)
		}
	})
	t.Run("without synchronous replication, a statement is canceled", func(t *testing.T) {
		n.SQL(t, "ALTER SYSTEM SET synchronous_standby_names = ''")
		n.SQL(t, "SELECT pg_reload_conf()")
		pgtest.WaitFor(t, "the reload", func() bool {
			activity, err := n.Monitor.Activity(t.Context(), false)
			return err == nil && !activity.Synchronous
		})
		s, result := beginWaiting(t, n, "INSERT INTO public.signaled VALUES (3); SELECT pg_sleep(600)", "PgSleep")
		send(t, pg.BackendSignal{PID: s.PID, Started: s.Started, StateChanged: s.Started}, "statement has ended")
		send(t, s, "")
		pgtest.WantError(t, <-result, nil, "57014")
	})
}

func TestWriteProbeWithLoggedConnections(t *testing.T) {
	n := pgtest.StartPrimary(t, "log_connections = on")
	probe := func() (logins int) {
		if err := writeProbe(t, n, 2*time.Minute); err != nil {
			t.Fatal(err)
		}
		log, err := os.ReadFile(n.LogFile())
		if err != nil {
			t.Fatal(err)
		}
		return strings.Count(string(log), "connection authorized")
	}
	pgtest.WaitFor(t, "a probe without a login", func() bool {
		before := probe()
		return before > 0 && probe() == before
	})

	before := probe()
	conn, err := n.Sessions.ConnectTo(t.Context(), "template1")
	if err != nil {
		t.Fatal(err)
	}
	session.Close(conn)
	if log, _ := os.ReadFile(n.LogFile()); strings.Count(string(log), "connection authorized") != before+1 {
		t.Errorf("want one login for a session in another database:\n%s", log)
	}

	n.SQL(t, "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE usename = user AND pid <> pg_backend_pid()")
	probe()

	pid := n.Guard().Last().PID
	pgtest.Kill(t, pid, syscall.SIGSTOP)
	defer pgtest.Kill(t, pid, syscall.SIGCONT)
	pgtest.WantError(t, writeProbe(t, n, 200*time.Millisecond), context.DeadlineExceeded)
}
