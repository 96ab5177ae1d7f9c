package pooler

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/procfs"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/routing/pooler/pgbouncer"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// poolerCommand is the argument that makes the test binary run PgBouncer.
const poolerCommand = "pooler"

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == poolerCommand {
		os.Exit(pgbouncer.Main(os.Stdin, os.Stdout, os.Stderr))
	}
	pgtest.Main(m)
}

// waitTimeout is the timeout for expected events. It allows for a heavily loaded machine.
const waitTimeout = time.Minute

// messages collects the warnings that a Node has logged.
type messages struct {
	mu       sync.Mutex // guards warnings
	warnings []string
}

func (m *messages) Write(line []byte) (int, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if strings.Contains(string(line), `"level":"warn"`) {
		m.warnings = append(m.warnings, string(line))
	}
	return len(line), nil
}

func (m *messages) about(what string) (found []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, w := range m.warnings {
		if strings.Contains(w, what) {
			found = append(found, w)
		}
	}
	return found
}

// host is a server with a pooler.
type host struct {
	*testing.T
	server *pgtest.Node
	node   *Node
	pooler spec.Pooler
	log    messages
	rec    atomic.Pointer[state.Record]
}

func newHost(t *testing.T) *host {
	t.Helper()
	if testing.Short() {
		t.Skip("integration test")
	}
	if _, err := findProgram(); err != nil {
		t.Skip("needs pgbouncer: run .ci/install/prerequisites.sh --integration as root")
	}
	h := &host{T: t, server: pgtest.StartPrimary(t), pooler: spec.NewPooler()}
	h.server.SQL(t, "CREATE ROLE app LOGIN PASSWORD 'secret'")
	h.server.SQL(t, "CREATE DATABASE broken")
	h.server.SQL(t, "UPDATE pg_database SET datconnlimit = -2 WHERE datname = 'broken'") // the state after an interrupted DROP DATABASE
	h.pooler.Port, h.pooler.ReadPort, h.pooler.HoldTimeout = pgtest.FreePort(t), pgtest.FreePort(t), spec.Duration(waitTimeout)
	desired := spec.NewCluster("test")
	desired.Nodes, desired.Pooler = []spec.Node{spec.NewNode("a", 1)}, &h.pooler
	rec := &state.Record{
		ClusterID: "test", Format: state.RecordFormat, Spec: desired, Primary: "a", SystemID: 1, Secrets: state.Secrets{Superuser: pgtest.Password},
		Assignments: map[string]state.Assignment{"a": {
			Duty:   state.Primary{}.Duty(),
			Config: state.Config{Server: state.Server{Host: "127.0.0.1", Port: h.server.Config.Port}},
		}},
	}
	h.rec.Store(rec)
	// PostgreSQL's user cannot access the directory of the test binary.
	program := filepath.Join(h.server.Dir, "ramd")
	text, err := os.ReadFile(os.Args[0])
	if err == nil {
		err = testenv.WriteProgram(program, text)
	}
	if err != nil {
		t.Fatal(err)
	}
	h.node = NewNode(Config{
		Node: "a", DataDir: h.server.Config.StateDir, Command: []string{program, poolerCommand},
		RolePassword: func(r spec.Role) (string, error) { return r.Password, nil },
		Record:       h.rec.Load, Changed: func() <-chan struct{} { return nil },
		Instance: func(context.Context) (*instance.Instance, error) { return h.server.Instance, nil }, Logger: zerolog.New(&h.log),
	})
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = h.node.Run(ctx)
	}()
	t.Cleanup(func() {
		cancel()
		<-ended
		if err := h.node.Stop(context.Background()); err != nil {
			t.Error(err)
		}
		if t.Failed() {
			for _, file := range []string{h.node.writes.logFile, h.node.reads.logFile} {
				text, _ := os.ReadFile(file)
				t.Logf("%s", text)
			}
		}
	})
	pgtest.WaitFor(t, "the pooler runs", func() bool {
		var r state.Report
		h.node.AddToReport(&r)
		return r.Pooler != nil && r.Pooler.Problem == "" && r.ReadPooler != nil && r.ReadPooler.Problem == ""
	})
	h.finishRun(state.TriggerApply) // the first check would refresh the pools that exist by then
	return h
}

func (h *host) connect(port int, role, password string) (*pgx.Conn, error) {
	return h.connectTo(port, "postgres", role, password)
}

func (h *host) connectTo(port int, database, role, password string) (*pgx.Conn, error) {
	config, err := pgx.ParseConfig(fmt.Sprintf("postgres://127.0.0.1:%d?sslmode=disable", port))
	if err != nil {
		return nil, err
	}
	config.Database = database
	config.User, config.Password, config.DefaultQueryExecMode = role, password, pgx.QueryExecModeExec
	ctx, cancel := context.WithTimeout(h.Context(), waitTimeout)
	defer cancel()
	return pgx.ConnectConfig(ctx, config)
}

func (h *host) mustConnect(port int) *pgx.Conn {
	h.Helper()
	conn, err := h.connect(port, "app", "secret")
	if err != nil {
		h.Fatal(err)
	}
	h.Cleanup(func() { conn.Close(context.Background()) })
	return conn
}

// hold holds the clients as a planned change does.
func (h *host) hold(limit time.Duration) (idle bool) {
	h.Helper()
	return h.holdFor(limit).Idle
}

func (h *host) holdFor(limit time.Duration) pgbouncer.Response {
	h.Helper()
	a, err := (pgbouncer.Client{Dir: h.node.writes.dir}).Hold(h.Context(), limit)
	if err != nil {
		h.Fatal(err)
	}
	if !a.Status.Held {
		h.Error("clients are not held")
	}
	return a
}

// query starts a query. The channel receives nil once it has succeeded.
func (h *host) query(conn *pgx.Conn) <-chan error {
	done := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
		defer cancel()
		_, err := conn.Exec(ctx, "SELECT 1")
		done <- err
	}()
	return done
}

func (h *host) wantBlocked(query <-chan error) {
	h.Helper()
	select {
	case err := <-query:
		h.Errorf("a client does not wait: %v", err)
	case <-time.After(200 * time.Millisecond):
	}
}

func (h *host) wantCompleted(query <-chan error) {
	h.Helper()
	if err := <-query; err != nil {
		h.Error(err)
	}
}

func TestClientAuthentication(t *testing.T) {
	h := newHost(t)
	for _, c := range []struct {
		rule, role, password string
		allowed              bool
	}{
		{"a role with its password", "app", "secret", true},
		{"a wrong password", "app", "Secret", false},
		{"a superuser", "postgres", pgtest.Password, false},
		{"an unknown role", "nobody", "secret", false},
	} {
		conn, err := h.connect(h.pooler.Port, c.role, c.password)
		if err == nil {
			conn.Close(t.Context())
		}
		if (err == nil) != c.allowed {
			t.Errorf("%s: %v", c.rule, err)
		}
	}
	if got := h.server.SQL(t, "SELECT count(*) FROM pg_catalog.ram_pooler_login('app') WHERE rolpassword IS NOT NULL"); got != "0" {
		t.Error("the function returns a password verifier to a role other than the poolers'")
	}
	var log []byte
	pgtest.WaitFor(t, "the log names the rejected client", func() bool {
		log, _ = os.ReadFile(h.node.writes.logFile)
		return bytes.Contains(log, []byte("authentication failed"))
	})
	if bytes.Contains(log, []byte("from unix socket")) {
		t.Error("each console query is logged")
	}
}

func TestClientsThatWaitForAConnectionAreReported(t *testing.T) {
	h := newHost(t)
	h.change("default_pool_size = 1", func(p *spec.Pooler) { p.PoolSize = 1 })
	busy, waiting := h.mustConnect(h.pooler.Port), h.mustConnect(h.pooler.Port)
	tx, err := busy.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	query := h.query(waiting)
	var r state.Report
	pgtest.WaitFor(t, "a client waits", func() bool {
		h.node.AddToReport(&r)
		return r.Pooler.LongestWait > 0 && r.Pooler.Clients >= 2 // the first client also waited, while it logged in
	})
	if r.Pooler.Clients != 2 || r.Pooler.Waiting != 1 || r.Pooler.Connections == 0 || r.ReadPooler.Clients != 0 {
		t.Errorf("the poolers have %+v and %+v", r.Pooler, r.ReadPooler)
	}
	h.wantRecentClient(2)
	if err := tx.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	h.wantCompleted(query)
	pgtest.WaitFor(t, "no client waits", func() bool {
		h.node.AddToReport(&r)
		return r.Pooler.Waiting == 0 && r.Pooler.LongestWait == 0
	})
	busy.Close(t.Context())
	waiting.Close(t.Context())
	pgtest.WaitFor(t, "the clients have disconnected", func() bool {
		h.node.AddToReport(&r)
		return r.Pooler.Clients == 0
	})
	h.wantRecentClient(0)
}

// wantRecentClient checks that the poolers have seen only the role app, which has the given number of sessions now.
func (h *host) wantRecentClient(sessions int) {
	h.Helper()
	var seen state.SeenClients
	h.node.AddClients(h.Context(), &seen)
	if len(seen.Clients) != 1 || seen.Problem != "" || seen.PoolerAddress != "127.0.0.1" {
		h.Fatalf("the recent clients are %+v", seen)
	}
	got := seen.Clients[0]
	want := state.ClientKind{Route: state.ViaPooler}
	want.Client.Role = "app"
	want.Client.Database = "postgres"
	want.Client.Address = "127.0.0.1"
	if got.Kind != want || got.Sessions != sessions {
		h.Errorf("the recent client is %+v, want %+v with %d sessions", got, want, sessions)
	}
}

func TestAHoldEnds(t *testing.T) {
	h := newHost(t)
	conn := h.mustConnect(h.pooler.Port)
	t.Run("when the primary was restarted", func(t *testing.T) {
		if !h.hold(waitTimeout) {
			t.Error("the hold reports an open transaction")
		}
		h.restart(conn)
	})
	t.Run("when the change does not happen", func(t *testing.T) {
		h.hold(waitTimeout)
		query := h.query(conn)
		h.wantBlocked(query)
		if err := h.node.Resume(t.Context()); err != nil {
			t.Fatal(err)
		}
		h.wantCompleted(query)
	})
	t.Run("after a timeout, without aborting an open transaction", func(t *testing.T) {
		slow := h.mustConnect(h.pooler.Port)
		tx, err := slow.Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := tx.Exec(t.Context(), "SELECT 1"); err != nil {
			t.Fatal(err)
		}
		var a pgbouncer.Response
		var began time.Time
		limit := time.Second
		for ; ; limit *= 2 {
			began = time.Now()
			a, err = (pgbouncer.Client{Dir: h.node.writes.dir}).Hold(t.Context(), limit)
			if err == nil && a.Status.Held && len(a.Open) > 0 {
				break
			}
			if limit > waitTimeout/4 {
				t.Fatalf("clients are not held, or no transaction is open: %+v, %v", a, err)
			}
			t.Logf("a hold of %s is too short for this machine: %+v, %v", limit, a, err)
			if err := h.node.Resume(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if a.Idle {
			t.Error("the transaction was not waited for")
		}
		pid := int(slow.PgConn().PID()) // a fake PID, assigned by PgBouncer
		if len(a.Open) != 1 || a.Open[0].User != "app" || a.Open[0].Database != "postgres" || a.Open[0].Client != "127.0.0.1" || a.Open[0].PID == pid {
			t.Fatalf("the open transactions are %+v", a.Open)
		}
		starts, err := h.server.Clients.TransactionStarts(t.Context(), []int{a.Open[0].PID, 1})
		if since := time.Since(starts[a.Open[0].PID]); err != nil || len(starts) != 1 || since < limit || since > time.Hour {
			t.Errorf("transactions began at %v, %v", starts, err)
		}
		h.wantCompleted(h.query(conn))
		if took := time.Since(began); took < 2*limit {
			t.Errorf("a client continued after %s, before the end of the hold", took)
		}
		if err := tx.Commit(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestReadersWaitForARestartOfTheOnlyServer(t *testing.T) {
	h := newHost(t)
	conn := h.mustConnect(h.pooler.ReadPort)
	if _, err := h.node.Hold(t.Context()); err != nil {
		t.Fatal(err)
	}
	h.restart(conn)
}

// removePooler removes the pooler from the spec.
func (h *host) removePooler() {
	rec := *h.rec.Load()
	desired := *rec.Spec
	desired.Pooler, rec.Spec = nil, &desired
	h.rec.Store(&rec)
}

func TestPoolerRoleIsDroppedWithThePoolerBlock(t *testing.T) {
	h := newHost(t)
	h.server.SQL(t, "REVOKE CONNECT ON DATABASE postgres FROM PUBLIC")
	const granted = "SELECT count(*) FROM pg_database WHERE datacl::text LIKE '%ram_pooler%'"
	pgtest.WaitFor(t, "the role may connect to the database again", func() bool { return h.server.SQL(t, granted) == "1" })
	h.removePooler()
	pgtest.WaitFor(t, "the role and its function are dropped", func() bool {
		return h.server.SQL(t, "SELECT (SELECT count(*) FROM pg_roles WHERE rolname = 'ram_pooler') + (SELECT count(*) FROM pg_proc WHERE proname = 'ram_pooler_login')") == "0"
	})
	pgtest.WaitFor(t, "the pooler does not run any more", func() bool {
		return h.node.writes.report.Load() == nil && h.node.reads.report.Load() == nil
	})
}

func TestAPoolerRoleThatOwnsObjectsIsKept(t *testing.T) {
	h := newHost(t)
	h.server.SQL(t, "CREATE TABLE public.kept ()")
	h.server.SQL(t, "ALTER TABLE public.kept OWNER TO ram_pooler")
	h.removePooler()
	pgtest.WaitFor(t, "a warning with PostgreSQL's reason", func() bool { return len(h.log.about("owner of table")) == 1 })
	time.Sleep(3 * interval) // lets the node check its pooler again
	if log, err := os.ReadFile(h.server.LogFile()); err != nil || strings.Count(string(log), "cannot be dropped") != 1 {
		t.Errorf("PostgreSQL's log, %v:\n%s", err, log)
	}
	if warnings := h.log.about("role of the poolers"); len(warnings) != 1 {
		t.Errorf("the node has warned %d times: %s", len(warnings), warnings)
	}

	login := loginWith(h.rec.Load().Secrets)
	done, err := h.server.Roles.RemovePoolerLogin(t.Context(), login, nil)
	if err == nil || !slices.Equal(done, []string{"template1"}) {
		t.Errorf("the finished databases are %q, %v", done, err)
	}
	h.server.SQL(t, "DROP TABLE public.kept")
	if _, err := h.server.Roles.RemovePoolerLogin(t.Context(), login, done); err != nil {
		t.Error(err)
	}
	if exists, err := h.server.Roles.HasPoolerLogin(t.Context(), login); exists || err != nil {
		t.Errorf("the function still exists: %t, %v", exists, err)
	}
}

// Stop cannot reach a process that does not listen yet, so an interrupted spawn must kill the process itself.
func TestNoProcessLeaksWhenRamdExitsDuringItsStart(t *testing.T) {
	h := newHost(t)
	settings, err := h.node.settings(t.Context(), h.rec.Load(), h.server.Instance)
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(h.server.Config.StateDir, "run", "new")
	settings.Config.Dir, settings.Config.Pooler.Port = dir, pgtest.FreePort(t)
	s := &service{cfg: h.node.cfg, dir: dir, logFile: filepath.Join(h.server.Config.StateDir, "new.log")}
	s.cfg.Command = append(slices.Clone(s.cfg.Command), dir) // the process ignores this argument
	defer func() {
		if t.Failed() {
			_ = s.stop(t.Context())
		}
	}()
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if err := s.spawn(ended, settings, h.server.SystemUser()); err == nil {
		t.Error("the start was not interrupted")
	}
	pgtest.WaitFor(t, "the process to exit", func() bool {
		all, err := procfs.AllProcs()
		return err == nil && !slices.ContainsFunc(all, func(p procfs.Proc) bool {
			args, _ := p.CmdLine()
			return slices.Contains(args, dir)
		})
	})
	if _, err := (pgbouncer.Client{Dir: dir}).Status(t.Context()); !isNotRunning(err) {
		t.Errorf("a process is still running: %v", err)
	}
}
