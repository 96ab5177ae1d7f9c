package instance_test

import (
	"context"
	"fmt"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestFreeTemporarySpaceTerminatesTheFewestSessions(t *testing.T) {
	n := pgtest.StartPrimary(t, "work_mem = 64kB")
	// occupy returns the process ID of a new session that is in a transaction and stores rows of 1 kB.
	occupy := func(statement string, rows int) int {
		conn, err := n.Session().Connect(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close(context.Background()) })
		fill := fmt.Sprintf("%s SELECT repeat('x', 1000) FROM generate_series(1, %d)", statement, rows)
		for _, sql := range []string{"SET idle_in_transaction_session_timeout = 0", fill, "BEGIN"} {
			if _, err := conn.Exec(t.Context(), sql); err != nil {
				t.Fatal(err)
			}
		}
		return int(conn.PgConn().PID())
	}
	const cursor, table = "DECLARE c CURSOR WITH HOLD FOR", "CREATE TEMPORARY TABLE t AS"
	small := occupy(cursor, 1000)
	large := []int{occupy(cursor, 4000), occupy(table, 4000)}
	var stat unix.Stat_t
	if err := unix.Stat(n.DataDir(), &stat); err != nil {
		t.Fatal(err)
	}
	files := datadir.MeasureUnreplicated(n.SystemUser(), n.DataDir(), stat.Dev)

	if ended, err := n.Monitor.FreeTemporarySpace(t.Context(), files, 100*pg.MB); err != nil || len(ended) != 0 {
		t.Fatalf("terminated %+v, %v; want none, because all sessions together have too little", ended, err)
	}
	if ended, err := n.Monitor.FreeTemporarySpace(t.Context(), files, 6*pg.MB); err != nil || len(ended) != len(large) {
		t.Fatalf("terminated %+v, %v; want the processes %v", ended, err, large)
	}
	for _, pid := range large {
		pgtest.WaitFor(t, "the exit of a large session", func() bool { return unix.Kill(pid, 0) != nil })
	}
	left := datadir.MeasureUnreplicated(n.SystemUser(), n.DataDir(), stat.Dev)
	if len(left.FilesByPID) != 1 || left.FilesByPID[small] == 0 || len(left.TablesByBackend) != 0 {
		t.Errorf("%+v remains, want only the cursor of process %d", left, small)
	}
}
