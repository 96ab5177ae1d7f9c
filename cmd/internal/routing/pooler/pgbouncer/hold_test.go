package pgbouncer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// testTimeout is the timeout for any expected event, and allows for a loaded machine.
const testTimeout = time.Minute

const loginPassword = "pooler-secret"

// ensureLogin creates the role with which the supervisor probes a server.
func ensureLogin(t *testing.T, server *pgtest.Node) {
	t.Helper()
	login := instance.PoolerLogin{
		Role:     session.Role{Name: state.PoolerRole, Password: loginPassword, OnlyLogin: true},
		Function: pooling.LoginFunction,
	}
	if _, err := server.Roles.EnsurePoolerLogin(t.Context(), login, nil); err != nil {
		t.Fatal(err)
	}
}

// host is a test fixture with a running primary, node a.
type host struct{ server *pgtest.Node }

func newHost(t *testing.T) *host {
	t.Helper()
	if testing.Short() {
		t.Skip("integration test")
	}
	h := &host{pgtest.NewPrimary(t).MustStart(t)}
	ensureLogin(t, h.server)
	return h
}

// newTestProcess returns a supervisor for the host's server, in a new directory. It does not start PgBouncer.
func (h *host) newTestProcess(t *testing.T, change func(*Settings)) *process {
	t.Helper()
	s := Settings{
		Node: "a", Primary: "a", Password: loginPassword,
		Config:  pooling.Config{Host: "127.0.0.1", Pooler: spec.NewPooler(), Dir: testenv.TempDir(t)},
		Servers: []pooling.Server{{Node: "a", Host: "127.0.0.1", Port: h.server.Config.Port}},
	}
	s.Config.Pooler.Port, s.Config.Pooler.HoldTimeout = pgtest.FreePort(t), spec.Duration(testTimeout)
	if change != nil {
		change(&s)
	}
	p := newProcess(s, io.Discard, zerolog.Nop())
	t.Cleanup(func() {
		p.resumeClients()
		p.close()
	})
	return p
}

// runFakeBouncer runs an idle process in place of PgBouncer.
func runFakeBouncer(t *testing.T, p *process) {
	t.Helper()
	p.startedTLS = p.identifyTLS()
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		p.bouncer.run(ctx, func(context.Context) ([]string, error) { return []string{"sleep", "1000"}, nil })
	})
	t.Cleanup(func() {
		cancel()
		running.Wait()
	})
	pgtest.WaitFor(t, "the program runs", p.bouncer.running)
}

func TestHoldClients(t *testing.T) {
	h := newHost(t)
	t.Run("a hold does not wait for a stopped PgBouncer", func(t *testing.T) {
		p := h.newTestProcess(t, nil)
		if idle, err := p.holdClients(t.Context(), testTimeout); !idle || err != nil {
			t.Errorf("holdClients() = %t, %v; want true", idle, err)
		}
	})
	t.Run("a major upgrade extends a hold, and other settings do not shorten it", func(t *testing.T) {
		p := h.newTestProcess(t, nil)
		if _, err := p.holdClients(t.Context(), testTimeout); err != nil {
			t.Fatal(err)
		}
		least, s := time.Now().Add(time.Hour), p.settings
		for _, s.ExtendHold = range []time.Duration{time.Hour, 0} {
			p.execute(t.Context(), request{Op: opSettings, Settings: &s})
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.hold.deadline.Before(least) {
			t.Errorf("the hold ends at %s, before %s", p.hold.deadline, least)
		}
	})
	t.Run("readers on a standby are not held", func(t *testing.T) {
		p := h.newTestProcess(t, func(s *Settings) { s.Config.Reads = true })
		runFakeBouncer(t, p)
		p.target = pooling.Server{Node: "b"}
		if idle, err := p.holdClients(t.Context(), testTimeout); !idle || err != nil || p.hold != nil {
			t.Errorf("idle %t, %v, hold %v", idle, err, p.hold)
		}
	})
	t.Run("a hold ends after a failover", func(t *testing.T) {
		lost := pooling.Server{Node: "lost", Host: "127.0.0.1", Port: pgtest.FreePort(t)}
		p := h.newTestProcess(t, func(s *Settings) { s.Servers, s.Primary = append(s.Servers, lost), lost.Node })
		if _, err := p.holdClients(t.Context(), testTimeout); err == nil {
			t.Error("clients are held although the primary is unreachable")
		}
		s := p.settings
		s.Primary = "a"
		if err := p.apply(t.Context(), s); err != nil {
			t.Fatal(err)
		}
		pgtest.WaitFor(t, "clients are connected to the new primary", func() bool { return p.status(t.Context()).Server == "a" })
	})
	t.Run("a hold cannot begin if the primary rejects poolers", func(t *testing.T) {
		full := pooling.Server{Node: "full", Host: "127.0.0.1", Port: pgtest.FreePort(t)}
		p := h.newTestProcess(t, func(s *Settings) { s.Servers, s.Primary = []pooling.Server{full}, full.Node })
		if idle, err := p.holdClients(t.Context(), time.Second); idle || err == nil {
			t.Errorf("idle %t, %v; want an error", idle, err)
		}
	})
	t.Run("PAUSE never comes after RESUME", func(t *testing.T) {
		p := h.newTestProcess(t, nil)
		runFakeBouncer(t, p)
		c := listenAsPgBouncer(t, p.settings.Config)
		held := make(chan struct{})
		go func() {
			defer close(held)
			if idle, err := p.holdClients(t.Context(), testTimeout); idle || err != nil {
				t.Errorf("idle %t, %v; want false and no error after another change has resumed clients", idle, err)
			}
		}()
		pgtest.WaitClosed(t, "the login before PAUSE", c.firstLogin)
		p.resumeClients()
		<-held
		pgtest.WaitClosed(t, "the end of the first session", c.firstEnded)
		if got := c.received(); slices.Contains(got, "PAUSE") {
			t.Errorf("PgBouncer received %q, want no PAUSE", got)
		}
	})
	t.Run("in session mode the request returns early, and the hold begins once the primary responds", func(t *testing.T) {
		h.server.MustStop(t)
		p := h.newTestProcess(t, func(s *Settings) { s.Config.Pooler.Mode = spec.PoolSessions })
		if idle, err := p.holdClients(t.Context(), testTimeout); idle || err != nil {
			t.Fatalf("holdClients() = %t, %v; want false and no error", idle, err)
		}
		p.mu.Lock()
		held := p.hold
		p.mu.Unlock()
		if held == nil {
			t.Fatal("the hold has ended")
		}
		h.server.MustStart(t)
		pgtest.WaitClosed(t, "PgBouncer holds its clients", held.idle)
	})
}

func TestFailedReloadIsRetried(t *testing.T) {
	s := Settings{Config: pooling.Config{Pooler: spec.NewPooler(), Dir: testenv.TempDir(t)}}
	p := newProcess(s, io.Discard, zerolog.Nop())
	runFakeBouncer(t, p)
	s.Password = "new"
	if err := p.apply(t.Context(), s); err == nil {
		t.Fatal("no error although PgBouncer does not respond")
	}
	c := listenAsPgBouncer(t, s.Config)
	c.unblock()
	for range 2 {
		if err := p.apply(t.Context(), s); err != nil {
			t.Fatal(err)
		}
	}
	if got := c.received(); !slices.Equal(got, []string{"RELOAD"}) {
		t.Errorf("PgBouncer received %q, want one RELOAD", got)
	}
}

func TestAChangeOfTLSRestartsOnlyAVersionThatCannotReloadIt(t *testing.T) {
	for _, rule := range []struct {
		name     string
		minor    int
		change   func(*Settings)
		restarts bool
	}{
		{"1.15, servers are no longer verified", 15, func(s *Settings) { s.Config.CAFile = "" }, true},
		{"1.15, another setting", 15, func(s *Settings) { s.Config.Pooler.PoolSize++ }, false},
		{"1.16, servers are no longer verified", 16, func(s *Settings) { s.Config.CAFile = "" }, false},
	} {
		t.Run(rule.name, func(t *testing.T) {
			s := Settings{Config: pooling.Config{Pooler: spec.NewPooler(), Dir: testenv.TempDir(t)}}
			s.Config.CAFile = filepath.Join(s.Config.Dir, "ca.crt")
			p := newProcess(s, io.Discard, zerolog.Nop())
			p.version = pooling.Version{Major: 1, Minor: rule.minor}
			runFakeBouncer(t, p)
			first, _ := p.bouncer.state()
			console := listenAsPgBouncer(t, s.Config)
			console.unblock()

			rule.change(&s)
			if err := p.apply(t.Context(), s); err != nil {
				t.Fatal(err)
			}
			if reloaded := slices.Contains(console.received(), "RELOAD"); reloaded == rule.restarts {
				t.Errorf("PgBouncer received %q", console.received())
			}
			if rule.restarts {
				pgtest.WaitFor(t, "another process runs", func() bool {
					pid, _ := p.bouncer.state()
					return pid != 0 && pid != first
				})
			}
		})
	}
}

// fakeConsole simulates PgBouncer's console. The first login blocks until a RESUME arrives or unblock is called.
type fakeConsole struct {
	firstLogin, firstEnded chan struct{}
	unblock                func()

	mu       sync.Mutex // guards the following fields
	commands []string
}

func listenAsPgBouncer(t *testing.T, config pooling.Config) *fakeConsole {
	t.Helper()
	listener, err := net.Listen("unix", filepath.Join(config.Dir, ".s.PGSQL."+strconv.Itoa(config.Pooler.Port)))
	if err != nil {
		t.Fatal(err)
	}
	unblocked := make(chan struct{})
	c := &fakeConsole{firstLogin: make(chan struct{}), firstEnded: make(chan struct{}), unblock: sync.OnceFunc(func() { close(unblocked) })}
	var sessions sync.WaitGroup
	sessions.Go(func() {
		for first := true; ; first = false {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			sessions.Go(func() {
				defer conn.Close()
				if first {
					close(c.firstLogin)
					<-unblocked
					defer close(c.firstEnded)
				}
				c.serve(conn)
			})
		}
	})
	t.Cleanup(func() {
		listener.Close()
		c.unblock()
		sessions.Wait()
	})
	return c
}

func (c *fakeConsole) serve(conn net.Conn) {
	b := pgproto3.NewBackend(conn, conn)
	if _, err := b.ReceiveStartupMessage(); err != nil {
		return
	}
	b.Send(&pgproto3.AuthenticationOk{})
	for {
		b.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
		if b.Flush() != nil {
			return
		}
		message, err := b.Receive()
		query, ok := message.(*pgproto3.Query)
		if err != nil || !ok {
			return
		}
		c.mu.Lock()
		c.commands = append(c.commands, query.String)
		c.mu.Unlock()
		if query.String == "RESUME" {
			c.unblock()
			<-c.firstEnded // a PAUSE in flight arrives now
		}
		b.Send(&pgproto3.CommandComplete{CommandTag: []byte(query.String)})
	}
}

func (c *fakeConsole) received() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.commands)
}

// If Write returned an error, the copying of PgBouncer's output would stop, and all later messages would be lost.
func TestPgBouncerErrorsAreReportedWithoutAWritableLog(t *testing.T) {
	full, err := os.OpenFile("/dev/full", os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer full.Close()
	b := bouncer{logs: full}
	if _, err := fmt.Fprintln(&b, "2026-01-31 12:00:00.000 UTC [7] FATAL cannot listen"); err != nil || b.problem != "cannot listen" {
		t.Errorf("the problem is %q; %v", b.problem, err)
	}
}

func TestErrorsOfPreviousSettingsAreNotReported(t *testing.T) {
	s := Settings{Config: pooling.Config{Pooler: spec.NewPooler()}}
	p := newProcess(s, io.Discard, zerolog.Nop())
	p.bouncer.startError = "the previous files could not be written"
	s.Config.Pooler.Port++
	for range 2 {
		if err := p.apply(t.Context(), s); err != nil {
			t.Fatal(err)
		}
		p.bouncer.handleLogLine("2026-01-31 12:00:00.000 UTC [7] FATAL a late message of the killed process")
		if got := p.status(t.Context()).Problem; got != state.PoolerStarting {
			t.Errorf("the problem is %q", got)
		}
		p.bouncer.problem = "the error of a process that was about to start with the previous files"
	}
}

func TestFailureToStartIsReportedAfterARestart(t *testing.T) {
	var b bouncer
	b.restart()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		b.run(ctx, func(context.Context) ([]string, error) {
			cancel()
			return nil, errors.New("the disk is full")
		})
	}()
	<-ended
	b.restart()
	if _, got := b.state(); got != "the disk is full" {
		t.Errorf("the problem is %q", got)
	}
}
