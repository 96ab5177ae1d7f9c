package guard

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/base/clock"
)

// wantFenced waits for the server to exit and checks that its lease had expired.
func wantFenced(t *testing.T, w *testServer, c *Client) {
	t.Helper()
	waitDone(t, c)
	if n := w.processes(t); n != 0 {
		t.Errorf("%d processes survived", n)
	}
	exit, err := c.Exit()
	if err != nil {
		t.Fatal(err)
	}
	want := Exit{Signal: "killed", Requested: "lease"}
	if diff := cmp.Diff(want, exit, ignoreTimeAndPID, cmpopts.IgnoreFields(Exit{}, "Cleared")); diff != "" {
		t.Error(diff)
	}
}

func renew(t *testing.T, c *Client, term uint64, ttl time.Duration) {
	t.Helper()
	if err := c.Renew(t.Context(), term, ttl); err != nil {
		t.Fatal(err)
	}
}

// shortLease is the initial duration of a lease that a test lets expire.
const shortLease = 300 * time.Millisecond

// renewShortly grants a lease that expires soon. It retries if a stall has delayed the renewal beyond that expiry.
func renewShortly(t *testing.T, c *Client, term uint64) {
	t.Helper()
	waitFor(t, "a renewal that arrives in time", func() bool {
		err := c.Renew(t.Context(), term, shortLease)
		if err != nil && !errors.Is(err, ErrLate) {
			t.Fatal(err)
		}
		return err == nil
	})
}

// duringShortLease starts a busy server, grants it a short lease of term 1, and calls act before the lease expires. If
// the machine is too slow for that, duringShortLease starts over with a lease twice as long. The lease has expired at
// the returned time, unless act has renewed it.
func duringShortLease(t *testing.T, act func(*testServer, *Client) error) (*testServer, *Client, time.Time) {
	t.Helper()
	for ttl := shortLease; ; ttl *= 2 {
		w := newTestServer(t)
		c := w.spawn(t)
		w.keepCommitting(t)
		begun := time.Now()
		err := c.Renew(t.Context(), 1, ttl)
		expired := time.Now().Add(ttl)
		if err == nil {
			err = act(w, c)
		}
		if time.Since(begun) < ttl {
			if err != nil {
				t.Fatal(err)
			}
			return w, c, expired
		}
		t.Logf("a lease of %s is too short for this machine", ttl)
		_ = syscall.Kill(c.Last().GuardPID, syscall.SIGCONT)
		w.end(t)
	}
}

func TestServerIsKilledWhenItsLeaseExpires(t *testing.T) {
	t.Run("the initial lease", func(t *testing.T) {
		for ttl := shortLease; ; ttl *= 2 {
			w := newTestServer(t)
			w.cfg.Lease, w.cfg.Term = ttl, 1
			begun := time.Now()
			c, err := Spawn(t.Context(), helperCommand("guard"), w.cfg)
			if err != nil && time.Since(begun) >= ttl {
				t.Logf("a lease of %s is too short for this machine: %v", ttl, err)
				continue
			}
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			wantFenced(t, w, c)
			if took := time.Since(begun); took < ttl {
				t.Errorf("killed after %s, before the end of its lease of %s", took, ttl)
			}
			return
		}
	})
	for name, act := range map[string]func(*testServer, *Client) error{
		"a lease acquired by a renewal": func(*testServer, *Client) error { return nil },
		"while the postmaster hangs": func(_ *testServer, c *Client) error {
			return syscall.Kill(c.Last().PID, syscall.SIGSTOP)
		},
		"during a shutdown that waits for a session": func(_ *testServer, c *Client) error {
			return c.Stop(t.Context(), Smart, 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			w, c, _ := duringShortLease(t, act)
			wantFenced(t, w, c)
		})
	}
}

func TestKillThatFailsIsRepeated(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	const failingGuard = "guard whose first kills fail"
	checkLog := func(t *testing.T, w *testServer) {
		t.Helper()
		text, err := os.ReadFile(w.cfg.GuardLog)
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Count(string(text), "could not kill PostgreSQL"); got != 1 {
			t.Errorf("the log has %d failures, want 1", got)
		}
	}
	t.Run("when the lease has expired", func(t *testing.T) {
		w := newTestServer(t)
		c := w.spawnAs(t, failingGuard)
		w.keepCommitting(t)
		renewShortly(t, c, 1)
		waitFor(t, "the first attempt to kill", func() bool {
			text, _ := os.ReadFile(w.cfg.GuardLog)
			return strings.Contains(string(text), "could not kill PostgreSQL")
		})
		if err := c.Renew(t.Context(), 1, time.Minute); !errors.Is(err, ErrEnded) {
			t.Errorf("a renewal while the server is being killed: %v, want ErrEnded", err)
		}
		wantFenced(t, w, c)
		checkLog(t, w)
	})
	t.Run("at ramd's request", func(t *testing.T) {
		w := newTestServer(t)
		c := w.spawnAs(t, failingGuard)
		if err := c.KillTree(t.Context()); err == nil {
			t.Error("the failure of the first attempt is not reported")
		}
		waitDone(t, c)
		checkLog(t, w)
	})
	t.Run("when a shutdown took too long", func(t *testing.T) {
		w := newTestServer(t)
		c := w.spawnAs(t, failingGuard)
		kill(t, c.Last().PID, syscall.SIGSTOP) // the suspended postmaster exits only when it is killed
		if err := c.Stop(t.Context(), Immediate, 0); err != nil {
			t.Fatal(err)
		}
		waitDone(t, c)
		checkLog(t, w)
	})
}

func TestRenewedLeaseHolds(t *testing.T) {
	if got := newTestServer(t).spawn(t).Last().Lease; got != nil {
		t.Errorf("a server without a lease has %+v", got)
	}
	const ttl = time.Hour
	w, c, expired := duringShortLease(t, func(_ *testServer, c *Client) error { return c.Renew(t.Context(), 7, ttl) })
	time.Sleep(time.Until(expired.Add(shortLease))) // the first lease would have expired
	status, err := c.Status(t.Context())
	if err != nil || status.State != Running || status.Lease == nil {
		t.Fatalf("Status() = %+v, %v; want a running server with a lease", status, err)
	}
	if got := *status.Lease; got.Term != 7 || got.Left <= 0 || got.Left > ttl {
		t.Errorf("the lease is %+v", got)
	}
	renewShortly(t, c, 7)
	wantFenced(t, w, c)
	if got := c.Last().Lease; got == nil || got.Left != 0 {
		t.Errorf("after the exit, the lease is %+v", got)
	}
}

func TestRejectedRenewals(t *testing.T) {
	w := newTestServer(t)
	c := w.spawn(t)
	begun := time.Now()
	renew(t, c, 5, time.Hour)
	for name, test := range map[string]struct {
		term uint64
		ttl  time.Duration
		want error
	}{
		"for a lower term":    {4, 2 * time.Hour, ErrStaleTerm},
		"with a zero TTL":     {5, 0, ErrLate},
		"with a negative TTL": {6, -time.Second, ErrLate},
	} {
		t.Run(name, func(t *testing.T) {
			if err := c.Renew(t.Context(), test.term, test.ttl); !errors.Is(err, test.want) {
				t.Errorf("%v, want %v", err, test.want)
			}
			if got := c.Last().Lease; got.Term != 5 || got.Left > time.Hour || got.Left < time.Hour-time.Since(begun)-time.Second {
				t.Errorf("the lease is %+v", got)
			}
		})
	}
	t.Run("delayed for longer than its TTL", func(t *testing.T) {
		_, err := c.call(t.Context(), request{Op: opRenew, Term: 5, TTLMS: 1000, SentNS: int64(clock.SinceBoot() - 2*time.Second)})
		if !errors.Is(err, ErrLate) || errors.Is(err, ErrStaleTerm) {
			t.Errorf("%v, want ErrLate", err)
		}
	})
	t.Run("after the kill began", func(t *testing.T) {
		if err := c.KillTree(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := c.Renew(t.Context(), 6, time.Minute); !errors.Is(err, ErrEnded) {
			t.Errorf("%v, want ErrEnded", err)
		}
		waitDone(t, c)
		if exit, _ := c.Exit(); exit.Requested != "kill" {
			t.Errorf("Exit() = %+v, want Requested to be kill", exit)
		}
	})
}

func TestLeaseCountsFromSendTime(t *testing.T) {
	w := newTestServer(t)
	c := w.spawn(t)
	for name, test := range map[string]struct {
		sent time.Duration // relative to now; zero omits the send time
		most time.Duration
	}{
		"a delayed renewal":           {-20 * time.Second, 40 * time.Second},
		"a lease without a send time": {0, time.Minute},
		"a send time in the future":   {time.Hour, time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			begun := time.Now()
			r := request{Op: opRenew, Term: 1, TTLMS: time.Minute.Milliseconds()}
			if test.sent != 0 {
				r.SentNS = int64(clock.SinceBoot() + test.sent)
			}
			status, err := c.call(t.Context(), r)
			if err != nil {
				t.Fatal(err)
			}
			if got := status.Lease.Left; got > test.most || got < test.most-time.Since(begun)-time.Second {
				t.Errorf("left is %s, want at most %s", got, test.most)
			}
		})
	}
}

// unreadBytes returns the size of the data that was sent on a Unix socket and that the peer has not read. See unix(7).
func unreadBytes(t *testing.T, conn net.Conn) (n int) {
	t.Helper()
	raw, err := conn.(*net.UnixConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	controlErr := raw.Control(func(fd uintptr) { n, err = unix.IoctlGetInt(int(fd), unix.SIOCOUTQ) })
	if err := errors.Join(controlErr, err); err != nil {
		t.Fatal(err)
	}
	return n
}

func TestResumedGuardFencesBeforeItHandlesRequests(t *testing.T) {
	var conn net.Conn
	w, c, expired := duringShortLease(t, func(w *testServer, c *Client) error {
		dialed, err := net.Dial("unix", w.cfg.Socket)
		if err != nil {
			return err
		}
		t.Cleanup(func() { dialed.Close() })
		conn = dialed
		if _, err := conn.Read(make([]byte, 1)); err != nil { // the hello event shows that the guard has accepted the connection
			return err
		}
		return suspend(t, c.Last().GuardPID)
	})
	guardPID := c.Last().GuardPID
	time.Sleep(time.Until(expired))
	if w.processes(t) == 0 {
		t.Fatal("the server has already exited, so the test is inconclusive")
	}
	responded := make(chan error, 1)
	go func() { responded <- c.Renew(t.Context(), 1, time.Minute) }()
	// An old ramd does not include the time at which it sent the renewal.
	fmt.Fprintln(conn, `{"v":1,"id":1,"op":"renew","term":2,"ttl_ms":60000}`)
	waitFor(t, "the renewal of the client to reach the socket", func() bool { return unreadBytes(t, c.conn) > 0 })
	kill(t, guardPID, syscall.SIGCONT)
	if err := <-responded; !errors.Is(err, ErrEnded) {
		t.Errorf("the renewal that waited: %v, want ErrEnded", err)
	}
	wantFenced(t, w, c)
}

func TestServerIsNotStartedUnderExpiredLease(t *testing.T) {
	w := newTestServer(t)
	w.cfg.Lease, w.cfg.Term = time.Nanosecond, 1
	wantSpawnError(t, w, "the lease expired before")
	if n := w.processes(t); n != 0 {
		t.Errorf("%d processes run", n)
	}
}

func TestWatchdogIsFedWhileTheLeaseHolds(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	// A pipe replaces the device, so that the test can read each write.
	pipe := func(t *testing.T, w *testServer) *os.File {
		t.Helper()
		path := filepath.Join(w.dir, "watchdog")
		if err := unix.Mkfifo(path, 0o600); err != nil {
			t.Fatal(err)
		}
		f, err := os.OpenFile(path, os.O_RDWR|syscall.O_NONBLOCK, 0)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { f.Close() })
		w.cfg.Watchdog = path
		return f
	}
	written := func(t *testing.T, f *os.File) string {
		t.Helper()
		raw, err := f.SyscallConn()
		if err != nil {
			t.Fatal(err)
		}
		all, n := make([]byte, 1000), 0
		if err := raw.Control(func(fd uintptr) { n, _ = unix.Read(int(fd), all) }); err != nil {
			t.Fatal(err)
		}
		n = max(n, 0) // reading an empty nonblocking pipe returns -1
		return string(all[:n])
	}
	t.Run("not without a lease", func(t *testing.T) {
		w := newTestServer(t)
		f := pipe(t, w)
		c := w.spawn(t)
		if err := c.Stop(t.Context(), Fast, 0); err != nil {
			t.Fatal(err)
		}
		waitDone(t, c)
		if got := written(t, f); got != "" {
			t.Errorf("wrote %q, want nothing", got)
		}
	})
	t.Run("until the server has exited", func(t *testing.T) {
		w := newTestServer(t)
		f := pipe(t, w)
		c := w.spawn(t)
		renew(t, c, 1, time.Minute)
		all := ""
		waitFor(t, "three writes", func() bool { all += written(t, f); return len(all) >= 3 })
		if err := c.Stop(t.Context(), Fast, 0); err != nil {
			t.Fatal(err)
		}
		waitDone(t, c)
		all += written(t, f)
		if strings.Trim(all, ".") != "V" || !strings.HasSuffix(all, "V") {
			t.Errorf("wrote %q, want dots and one V at the end", all)
		}
	})
	t.Run("not while the guard is stopped", func(t *testing.T) {
		w := newTestServer(t)
		f := pipe(t, w)
		w.cfg.Lease, w.cfg.Term = time.Minute, 1
		c := w.spawn(t)
		waitFor(t, "the first write", func() bool { return written(t, f) != "" })
		if err := suspend(t, c.Last().GuardPID); err != nil {
			t.Fatal(err)
		}
		written(t, f) // drains the pipe
		time.Sleep(3 * watchdogFeedInterval)
		if got := written(t, f); got != "" {
			t.Errorf("wrote %q, want nothing", got)
		}
		kill(t, c.Last().GuardPID, syscall.SIGCONT)
	})
	t.Run("a missing device causes one warning", func(t *testing.T) {
		w := newTestServer(t)
		w.cfg.Watchdog = filepath.Join(w.dir, "none")
		w.cfg.Lease, w.cfg.Term = time.Minute, 1
		c := w.spawn(t)
		renew(t, c, 1, time.Minute)
		text, err := os.ReadFile(w.cfg.GuardLog)
		if err != nil || strings.Count(string(text), "the kernel watchdog cannot be used") != 1 {
			t.Errorf("%v, the log is:\n%s", err, text)
		}
	})
}

func TestUnsupportedOperationReturnsErrUnknownOp(t *testing.T) {
	w := newTestServer(t)
	c := w.spawn(t)
	_, err := c.call(t.Context(), request{Op: "future_operation"})
	if !errors.Is(err, ErrUnknownOp) || errors.Is(err, ErrEnded) {
		t.Errorf("%v, want ErrUnknownOp", err)
	}
}
