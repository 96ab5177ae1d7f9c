package pooler

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/cmd/internal/routing/pooler/pgbouncer"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// change changes the pooler block of the spec, and waits until PgBouncer has loaded a configuration that contains line.
func (h *host) change(line string, change func(*spec.Pooler)) {
	h.Helper()
	rec := *h.rec.Load()
	desired, changed := *rec.Spec, h.pooler
	change(&changed)
	desired.Pooler, rec.Spec = &changed, &desired
	h.rec.Store(&rec)
	pgtest.WaitFor(h.T, "PgBouncer has "+line, func() bool {
		text, err := os.ReadFile(pooling.Config{Dir: h.node.writes.dir}.File())
		return err == nil && strings.Contains(string(text), line+"\n")
	})
	if _, err := (pgbouncer.Client{Dir: h.node.writes.dir}).Status(h.Context()); err != nil { // returns once PgBouncer has read the file
		h.Fatal(err)
	}
}

// restart restarts the server while clients are held, and checks that a client notices nothing.
func (h *host) restart(conn *pgx.Conn) {
	h.Helper()
	query := h.query(conn)
	h.wantBlocked(query)
	h.server.MustStop(h.T)
	h.server.MustStart(h.T)
	h.wantCompleted(query)
}

func TestTransactionMode(t *testing.T) {
	h := newHost(t)
	conn := h.mustConnect(h.pooler.Port)
	t.Run("a hold waits for a COPY", func(t *testing.T) {
		h.server.SQL(t, "CREATE TABLE public.copied (n int)")
		h.server.SQL(t, "GRANT ALL ON public.copied TO app")
		from, rows := io.Pipe()
		copied := make(chan error, 1)
		go func() {
			_, err := conn.PgConn().CopyFrom(t.Context(), from, "COPY copied FROM STDIN")
			copied <- err
		}()
		fmt.Fprintln(rows, 1)
		h.awaitStatement("COPY copied FROM STDIN")
		held := make(chan error, 1)
		go func() {
			_, err := h.node.Hold(t.Context())
			held <- err
		}()
		h.wantBlocked(held)
		fmt.Fprintln(rows, 2)
		rows.Close()
		h.wantCompleted(copied)
		h.wantCompleted(held)
		h.restart(conn)
		if got := h.server.SQL(t, "SELECT sum(n) FROM public.copied"); got != "3" {
			t.Errorf("the sum of the rows is %s", got)
		}
	})
	t.Run("a cancel request reaches the server that was started after the client had connected", func(t *testing.T) {
		ended := make(chan error, 1)
		go func() {
			_, err := conn.Exec(t.Context(), "SELECT pg_sleep(60)")
			ended <- err
		}()
		h.awaitStatement("SELECT pg_sleep(60)")
		if err := conn.PgConn().CancelRequest(t.Context()); err != nil {
			t.Fatal(err)
		}
		if rejection, ok := errors.AsType[*pgconn.PgError](<-ended); !ok || rejection.Code != "57014" {
			t.Errorf("the statement has ended with %v", rejection)
		}
	})
	t.Run("prepared statements survive a restart unless the plan warns about them", func(t *testing.T) {
		if _, err := conn.PgConn().Prepare(t.Context(), "one", "SELECT 1", nil); err != nil {
			t.Fatal(err)
		}
		h.hold(waitTimeout)
		h.restart(conn)
		_, err := conn.PgConn().ExecPrepared(t.Context(), "one", nil, nil, nil).Close()
		if found := new(Node).CheckProgram(t.Context(), h.rec.Load().Spec); found.Problem != "" || found.KeepsPreparedStatements != (err == nil) {
			t.Errorf("%+v, and the statement ends with %v", found, err)
		}
	})
	t.Run("a full pooler also holds its clients", func(t *testing.T) {
		h.change("max_client_conn = 1", func(p *spec.Pooler) { p.MaxClientConn = 1 })
		if _, err := h.connect(h.pooler.Port, "app", "secret"); err == nil || !strings.Contains(err.Error(), "max_client_conn") {
			t.Errorf("one client too many: %v", err)
		}
		if !h.hold(waitTimeout) {
			t.Error("the hold reports an open transaction")
		}
		h.restart(conn)
		pgtest.WaitFor(t, "the report has the client", func() bool {
			var r state.Report
			h.node.AddToReport(&r)
			return r.Pooler.Problem == "" && r.Pooler.Clients == 1
		})
	})
}

func (h *host) awaitStatement(text string) {
	h.Helper()
	pgtest.WaitFor(h.T, text+" runs", func() bool {
		return h.server.SQL(h.T, "SELECT count(*) FROM pg_stat_activity WHERE state = 'active' AND query = '"+text+"'") == "1"
	})
}

func TestSessionModeHoldsOnlyNewClients(t *testing.T) {
	h := newHost(t)
	h.change("pool_mode = session", func(p *spec.Pooler) { p.Mode = spec.PoolSessions })
	listener, other := h.mustConnect(h.pooler.Port), h.mustConnect(h.pooler.Port)
	if _, err := listener.PgConn().Exec(t.Context(), "LISTEN news; SELECT pg_advisory_lock(7)").ReadAll(); err != nil {
		t.Fatal(err)
	}
	var locked bool
	if err := other.QueryRow(t.Context(), "SELECT pg_try_advisory_lock(7) FROM pg_notify('news', '')").Scan(&locked); err != nil || locked {
		t.Errorf("another client gets the advisory lock: %t, %v", locked, err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if _, err := listener.WaitForNotification(ctx); err != nil {
		t.Error(err)
	}

	began := time.Now()
	if h.hold(waitTimeout) || time.Since(began) >= waitTimeout {
		t.Error("the hold has waited for the end of the sessions")
	}
	pgtest.WaitFor(t, "the hold to take effect", func() bool { // in this mode, the response does not wait for that
		log, _ := os.ReadFile(h.node.writes.logFile)
		return strings.Contains(string(log), "PAUSE command issued")
	})
	h.wantCompleted(h.query(listener))
	newClient := make(chan error, 1)
	go func() {
		conn, err := h.connect(h.pooler.Port, "app", "secret")
		if err == nil {
			err = errors.Join(<-h.query(conn), conn.Close(context.Background()))
		}
		newClient <- err
	}()
	h.wantBlocked(newClient)
	h.server.MustStop(t)
	h.server.MustStart(t)
	h.wantCompleted(newClient)
	if err := <-h.query(listener); err == nil {
		t.Error("a session continues although it has lost its lock")
	}
}

func TestPortConflictIsReportedAndRetried(t *testing.T) {
	h := newHost(t)
	port := pgtest.FreePort(t)
	occupant, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
	if err != nil {
		t.Fatal(err)
	}
	defer occupant.Close()
	h.change(fmt.Sprintf("listen_port = %d", port), func(p *spec.Pooler) { p.Port = port })
	pgtest.WaitFor(t, "the port conflict is reported", func() bool {
		return strings.Contains(h.node.writes.report.Load().Problem, fmt.Sprintf("port %d is taken", port))
	})
	free := pgtest.FreePort(t)
	h.change("pool_mode = transaction", func(p *spec.Pooler) { p.Port = free }) // the new port is written only at the next start
	pgtest.WaitFor(t, "the pooler listens on a free port", func() bool {
		r := h.node.writes.report.Load()
		if r.Port == free && strings.Contains(r.Problem, fmt.Sprint(":", port)) {
			t.Fatalf("the new port is reported with the problem of the previous one: %s", r.Problem)
		}
		return r.Port == free && r.Problem == ""
	})
	h.change(fmt.Sprintf("listen_port = %d", port), func(p *spec.Pooler) { p.Port = port })
	pgtest.WaitFor(t, "the port conflict is reported again", func() bool {
		return strings.Contains(h.node.writes.report.Load().Problem, fmt.Sprintf("port %d is taken", port))
	})
	occupant.Close()
	pgtest.WaitFor(t, "clients can connect", func() bool {
		conn, err := h.connect(port, "app", "secret")
		return err == nil && conn.Close(t.Context()) == nil
	})
}

// Without a hold, PgBouncer rejects new transactions from its first refused login until one succeeds.
func TestClientsAreServedAfterAnUnplannedRestart(t *testing.T) {
	h := newHost(t)
	waiting, idle := h.mustConnect(h.pooler.Port), h.mustConnect(h.pooler.Port)
	h.wantCompleted(h.query(waiting))
	h.server.MustStop(t)
	pgtest.WaitFor(t, "PgBouncer has lost its connections", func() bool {
		resp, err := (pgbouncer.Client{Dir: h.node.writes.dir}).Status(t.Context())
		return err == nil && resp.Status.Connections == 0
	})
	query := h.query(waiting)
	h.wantBlocked(query)
	h.server.MustStart(t)
	h.wantCompleted(query)
	h.wantCompleted(h.query(idle))

	t.Run("a drain waits for an open transaction, and lets no other one begin", func(t *testing.T) {
		tx, err := waiting.Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		drained := make(chan error, 1)
		go func() { drained <- h.node.Drain(t.Context()) }()
		h.wantBlocked(drained)
		if err := tx.Commit(t.Context()); err != nil {
			t.Error(err)
		}
		h.wantCompleted(drained)
		query := h.query(idle)
		h.wantBlocked(query)
		idle.PgConn().Conn().Close()
		<-query
	})
}

// The path of ramd's directory may be as long as PostgreSQL's socket path allows. See instance.CheckStateDir.
func TestPoolerSocketPathLength(t *testing.T) {
	n := NewNode(Config{DataDir: "/ram"})
	for _, s := range []*service{n.writes, n.reads} {
		for _, socket := range []string{pgbouncer.SocketPath(s.dir), filepath.Join(s.dir, ".s.PGSQL.6433")} {
			if len(socket) > len("/ram/run/.s.PGSQL.5432") {
				t.Errorf("%s is too long", socket)
			}
		}
	}
}

func TestStopOfASupervisorThatIsAlreadyExiting(t *testing.T) {
	s := &service{dir: testenv.TempDir(t)}
	listener, err := net.Listen("unix", pgbouncer.SocketPath(s.dir))
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	go func() {
		if conn, err := listener.Accept(); err == nil {
			_, _ = conn.Read(make([]byte, 1)) // closing with the rest unread resets the connection
			conn.Close()
		}
	}()
	if err := s.stop(t.Context()); err != nil {
		t.Error(err)
	}
}
