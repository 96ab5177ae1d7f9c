package guard

import (
	"errors"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

// awaitExpiry waits until the lease has expired.
func awaitExpiry(t *testing.T, c *Client) {
	t.Helper()
	waitFor(t, "the expiry of the lease", func() bool {
		status, err := c.Status(t.Context())
		return err == nil && status.Lease.Left == 0
	})
}

// enterGrace lets a lease of term 1 with a grace period expire.
func enterGrace(t *testing.T, c *Client, grace time.Duration) {
	t.Helper()
	waitFor(t, "a renewal that arrives in time", func() bool {
		return c.RenewWith(t.Context(), 1, shortLease, Policy{Delegable: true, Grace: grace}) == nil
	})
	awaitExpiry(t, c)
}

// stallCheckpointer stops the checkpointer, so that no shutdown completes, and returns its process ID.
func stallCheckpointer(t *testing.T, c *Client) (checkpointer int) {
	t.Helper()
	waitFor(t, "the checkpointer", func() bool {
		checkpointer = checkpointerOf(c.Last().PID)
		return checkpointer != 0
	})
	kill(t, checkpointer, syscall.SIGSTOP)
	return checkpointer
}

func wantTerminated(t *testing.T, conn *pgx.Conn) {
	t.Helper()
	if err := conn.Ping(t.Context()); err == nil {
		t.Error("a session outlives the lease")
	}
}

func TestServerRunsUnchangedInTheGracePeriod(t *testing.T) {
	w := newTestServer(t)
	c := w.spawn(t)
	session := w.connect(t)
	enterGrace(t, c, time.Hour)
	if err := errors.Join(session.Ping(t.Context()), w.connect(t).Ping(t.Context())); err != nil {
		t.Fatal(err)
	}
	// A renewal without a grace period withdraws it, as before a change to async mode.
	renewShortly(t, c, 1)
	wantFenced(t, w, c)
}

func TestGracePeriodEndsWithAShutdownThatNothingProlongs(t *testing.T) {
	w := newTestServer(t)
	c := w.spawn(t)
	w.connect(t)
	stallCheckpointer(t, c)
	enterGrace(t, c, 15*time.Second)
	waitFor(t, "the shutdown", func() bool {
		status, err := c.Status(t.Context())
		return err == nil && status.State != Running
	})
	if state := c.Last().State; state != Stopping {
		t.Errorf("the state is %q, want a fast shutdown before the kill", state)
	}
	if err := c.Renew(t.Context(), 1, time.Hour); !errors.Is(err, ErrEnded) {
		t.Errorf("a renewal during the shutdown: %v, want ErrEnded", err)
	}
	wantFenced(t, w, c)
}

func TestHungPostmasterDoesNotOutlastTheGracePeriod(t *testing.T) {
	for _, grace := range []time.Duration{0, time.Second} {
		t.Run(grace.String(), func(t *testing.T) {
			w := newTestServer(t)
			c := w.spawn(t)
			w.connect(t)
			kill(t, c.Last().PID, syscall.SIGSTOP)
			enterGrace(t, c, grace)
			wantFenced(t, w, c)
		})
	}
}

func TestDelegationRenewsNoLeaseWithoutStandbys(t *testing.T) {
	for _, names := range []string{"", "ANY 1 (absent)"} {
		t.Run(names, func(t *testing.T) {
			w := newTestServer(t, "-c", "synchronous_standby_names="+names)
			c := w.spawn(t)
			login := Login{
				SocketDir: filepath.Join(w.dir, "run"), Port: 5432, Role: "postgres", Database: "postgres",
				Settings: map[string]string{"synchronous_commit": "local"},
			}
			delegation := Delegation{Term: 1, TTL: time.Hour}
			renew(t, c, 1, time.Hour)
			if _, err := c.Delegate(t.Context(), delegation, login); !errors.Is(err, ErrNotDelegable) {
				t.Errorf("the delegation of a lease that is not delegable: %v", err)
			}
			if err := c.RenewWith(t.Context(), 1, 2*time.Second, Policy{Delegable: true, Grace: time.Hour}); err != nil {
				t.Fatal(err)
			}
			if _, err := c.Delegate(t.Context(), delegation, login); err != nil {
				t.Fatal(err)
			}
			awaitExpiry(t, c)
		})
	}
}

// The checkpointer does not even begin the shutdown checkpoint, as when it still flushes an earlier one.
func TestStalledShutdownOutlastsTheLease(t *testing.T) {
	w := newTestServer(t)
	c := w.spawn(t)
	session := w.connect(t)
	checkpointer := stallCheckpointer(t, c)
	const ttl = 3 * time.Second
	renew(t, c, 1, ttl)
	if err := c.Stop(t.Context(), Fast, 0); err != nil {
		t.Fatal(err)
	}
	time.Sleep(ttl + shortLease) // the duration of the stall
	wantTerminated(t, session)
	Signal(w.cfg.DataDir, checkpointer, syscall.SIGCONT)
	waitDone(t, c)
	if exit, err := c.Exit(); err != nil || !exit.Clean() {
		t.Errorf("Exit() = %+v, %v; want a clean one", exit, err)
	}
}
