package guard

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

// awaitSuspension lets a suspendable lease of term 1 expire.
func awaitSuspension(t *testing.T, c *Client) {
	t.Helper()
	waitFor(t, "a renewal that arrives in time", func() bool { return c.RenewSuspendable(t.Context(), 1, shortLease) == nil })
	waitFor(t, "the event of the suspension", func() bool { return c.Last().State == Suspended })
	awaitStopped(t, c)
}

// awaitStopped waits until the postmaster has acted on SIGSTOP. Until then, it takes any other signal first, and stops
// before it has run the handler. The guard does not see such a signal, which has its effect only after a renewal.
func awaitStopped(t *testing.T, c *Client) {
	t.Helper()
	waitFor(t, "the postmaster to stop", func() bool {
		stat, _ := readStat(c.Last().PID)
		return stat.state == 'T'
	})
}

func wantTerminated(t *testing.T, conn *pgx.Conn) {
	t.Helper()
	if err := conn.Ping(t.Context()); err == nil {
		t.Error("a session outlives the lease")
	}
}

func TestSuspendedServerIsResumedByARenewal(t *testing.T) {
	w, address := newTCPServer(t)
	c := w.spawn(t)
	session := w.connect(t)
	awaitSuspension(t, c)
	wantTerminated(t, session)
	t.Run("connections are refused", func(t *testing.T) {
		sockets, err := copyListeners(c.Last().PID)
		closeAll(sockets)
		if errors.Is(err, os.ErrPermission) {
			t.Skip(err)
		}
		if _, err := net.Dial("tcp", address); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("a new connection: %v, want ECONNREFUSED", err)
		}
	})
	t.Run("a postmaster that another program resumes is stopped again", func(t *testing.T) {
		kill(t, c.Last().PID, syscall.SIGCONT)
		awaitStopped(t, c)
	})

	renew(t, c, 1, time.Hour)
	conn, err := pgx.Connect(t.Context(), "postgres://postgres@"+address+"/postgres")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	// That renewal was not suspendable.
	renewShortly(t, c, 1)
	wantFenced(t, w, c)
}

func TestSuspendedServerShutsDownCleanly(t *testing.T) {
	for name, stop := range map[string]func(*Client) error{
		"ramd":   func(c *Client) error { return c.Stop(t.Context(), Fast, 0) },
		"pg_ctl": func(c *Client) error { return syscall.Kill(c.Last().PID, syscall.SIGINT) },
	} {
		t.Run(name, func(t *testing.T) {
			c := newTestServer(t).spawn(t)
			awaitSuspension(t, c)
			if err := stop(c); err != nil {
				t.Fatal(err)
			}
			waitDone(t, c)
			if exit, err := c.Exit(); err != nil || !exit.Clean() {
				t.Errorf("Exit() = %+v, %v; want a clean one", exit, err)
			}
		})
	}
}

func TestServerThatNoRamdCouldResumeIsKilled(t *testing.T) {
	w := newTestServer(t)
	c := w.spawn(t)
	awaitSuspension(t, c)
	if err := errors.Join(os.Remove(w.cfg.Socket), c.Close()); err != nil {
		t.Fatal(err)
	}
	waitFor(t, "the end of the server", func() bool { return w.processes(t) == 0 })
}

func TestServerThatCannotBeSuspendedIsKilled(t *testing.T) {
	w := newTestServer(t)
	c := w.spawnAs(t, "guard whose first kills fail")
	waitFor(t, "a renewal that arrives in time", func() bool { return c.RenewSuspendable(t.Context(), 1, shortLease) == nil })
	wantFenced(t, w, c)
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
				t.Errorf("the delegation of a lease that is not suspendable: %v", err)
			}
			if err := c.RenewSuspendable(t.Context(), 1, 2*time.Second); err != nil {
				t.Fatal(err)
			}
			if _, err := c.Delegate(t.Context(), delegation, login); err != nil {
				t.Fatal(err)
			}
			waitFor(t, "the suspension", func() bool { return c.Last().State == Suspended })
		})
	}
}

// The checkpointer does not even begin the shutdown checkpoint, as when it still flushes an earlier one.
func TestStalledShutdownOutlastsTheLease(t *testing.T) {
	w := newTestServer(t)
	c := w.spawn(t)
	session := w.connect(t)
	var checkpointer int
	waitFor(t, "the checkpointer", func() bool {
		checkpointer = checkpointerOf(c.Last().PID)
		return checkpointer != 0
	})
	const ttl = 3 * time.Second
	kill(t, checkpointer, syscall.SIGSTOP)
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
