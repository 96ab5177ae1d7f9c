package pooler

import (
	"bytes"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"testing"

	_ "github.com/lib/pq"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// The old primary neither responds nor closes its connections, as if its host were lost.
func TestLibPQDoesNotRepeatAStatementOfALostPrimary(t *testing.T) {
	h := newHost(t)
	h.server.SQL(t, "CREATE TABLE public.sales (n int)")
	h.server.SQL(t, "GRANT ALL ON public.sales TO app")
	next := h.server.StartStandby(t, "b")
	h.server.SQL(t, "ALTER SYSTEM SET synchronous_standby_names = 'absent'")
	h.reloadServer("synchronous_standby_names", "absent")
	db, err := sql.Open("postgres", fmt.Sprintf(
		"host=127.0.0.1 port=%d user=app password=secret dbname=postgres sslmode=disable binary_parameters=yes", h.pooler.Port))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	inserted := make(chan error, 1)
	go func() {
		_, err := db.Exec("INSERT INTO public.sales VALUES ($1)", 1)
		inserted <- err
	}()
	const count = "SELECT count(*) FROM public.sales"
	pgtest.WaitFor(t, "the standby has the commit", func() bool { return next.SQL(t, count) == "1" })

	h.promote(next)
	if err := <-inserted; err == nil {
		t.Error("the statement has succeeded, although its outcome is unknown")
	}
	if rows := next.SQL(t, count); rows != "1" {
		t.Errorf("the row exists %s times", rows)
	}
}

// promote makes a standby the primary, as node b. The old primary keeps running.
func (h *host) promote(next *pgtest.Node) {
	h.Helper()
	next.SQL(h.T, "SELECT pg_promote()::text")
	rec := *h.rec.Load()
	promoted := rec.Assignments["a"]
	promoted.Server.Port = next.Config.Port
	rec.Assignments = maps.Clone(rec.Assignments)
	rec.Assignments["b"] = promoted
	rec.Primary = "b"
	h.rec.Store(&rec)
}

// In many containers, the supervisor may not copy PgBouncer's sockets. A program that it cannot read has that effect.
func TestAReplacedPrimaryIsDroppedWithoutTheRightToTrace(t *testing.T) {
	if installed, err := findProgram(); err == nil { // otherwise newHost skips the test
		dir := testenv.TempDir(t)
		program := filepath.Join(dir, "pgbouncer")
		text, err := os.ReadFile(installed)
		if err := errors.Join(err, testenv.WriteProgram(program, text), os.Chmod(program, 0o111)); err != nil {
			t.Fatal(err)
		}
		t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	}
	h := newHost(t)
	next := h.server.StartStandby(t, "b")
	conn := h.mustConnect(h.pooler.Port)
	const statement = "SELECT pg_sleep(3600)"
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_, _ = conn.Exec(t.Context(), statement)
	}()
	h.awaitStatement(statement)
	h.promote(next)
	pgtest.WaitClosed(t, "the statement fails", ended)
	h.wantCompleted(h.query(h.mustConnect(h.pooler.Port)))
	pgtest.WaitFor(t, "the log shows that KILL was needed", func() bool {
		log, _ := os.ReadFile(h.node.writes.logFile)
		return bytes.Contains(log, []byte("disconnecting all clients"))
	})
}
