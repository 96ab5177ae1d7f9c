package recovery_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/pg/pgtest"
)

// execIn runs statements in a database.
func execIn(t *testing.T, w *pgtest.ArchivedPrimary, database, sql string) {
	t.Helper()
	conn, err := w.Session().ConnectTo(t.Context(), database)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	if _, err := conn.Exec(t.Context(), sql); err != nil {
		t.Fatal(err)
	}
}

// meetingIndex creates an index that does not match its table, and whose check waits until two have begun. Its
// arguments are the number of rows and the name of the database. The checks are registered in the data directory.
const meetingIndex = `
CREATE TABLE public.t AS SELECT n FROM generate_series(1, %d) n;
CREATE FUNCTION public.meet() RETURNS void LANGUAGE plpgsql AS $$BEGIN
	COPY (SELECT 1) TO PROGRAM 'touch began.%s; until [ $(ls began.* | wc -l) -ge 2 ]; do sleep 0.05; done; cat >/dev/null';
END$$;
CREATE FUNCTION public.f(n int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT n';
CREATE INDEX outdated ON public.t (public.f(n));
CREATE OR REPLACE FUNCTION public.f(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS
	$$BEGIN PERFORM public.meet(); RETURN -n; END$$`

func TestVerifyChecksTheLargestIndexesOfAllDatabasesFirstAndConcurrently(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	w := pgtest.NewArchivedPrimary(t, "max_connections = 12")
	for database, rows := range map[string]int{"a": 100000, "z": 150000} {
		w.SQL(t, "CREATE DATABASE "+database)
		execIn(t, w, database, fmt.Sprintf(meetingIndex, rows, database))
	}
	w.BackUp(t)
	b := pgtest.New(t, "b")
	for _, workers := range []int{2, 20} {
		o := recovery.VerifyOptions{Fetch: w.Fetch, Workers: workers}
		o.Progress = func(p recovery.RecoveryProgress) {
			if p.Phase != recovery.PhaseIndexes || p.Done != 1 || workers > 2 {
				return
			}
			if began, _ := filepath.Glob(b.DataDir() + ".ram-verify/data/began.*"); len(began) != 2 {
				t.Errorf("an index was checked when only these large ones had begun: %q", began)
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute) // a single session would wait forever
		_, err := b.Recovery.Verify(ctx, o)
		cancel()
		pgtest.WantError(t, err, recovery.ErrCorrupt, "2 indexes: database a, index public.outdated",
			"; database z, index public.outdated")
	}
}

func TestVerifyNamesTheIndexWhoseCheckCrashesTheServer(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	w := pgtest.NewArchivedPrimary(t)
	execIn(t, w, "postgres", strings.Replace(fmt.Sprintf(meetingIndex, 100000, ""), "touch began.;", "kill -9 $PPID; exit;", 1))
	w.BackUp(t)
	_, err := w.Recovery.Verify(t.Context(), recovery.VerifyOptions{Fetch: w.Fetch, Workers: 3})
	pgtest.WantError(t, err, nil, "database postgres, index public.outdated")
	noScratch(t, w.Node)
}

func TestVerifyNumbersPagesAcrossTheFilesOfARelation(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	w := pgtest.NewArchivedPrimary(t)
	w.SQL(t, "CREATE TABLE public.t AS SELECT 1 AS n")
	file := w.SQL(t, "SELECT pg_relation_filepath('public.t')")
	w.BackUp(t)
	// The page is valid only as the first one of its relation.
	if err := w.Programs.User.CopyFile(filepath.Join(w.Backup, file), filepath.Join(w.Backup, file+".1")); err != nil {
		t.Fatal(err)
	}
	_, err := w.Recovery.Verify(t.Context(), recovery.VerifyOptions{Fetch: w.Fetch, Workers: 3})
	pgtest.WantError(t, err, recovery.ErrPageChecksums, "1 pages have invalid checksums: "+file+".1 block 0")
}

// priorityOf describes the nice value, the I/O priority and the autogroup of a process.
func priorityOf(pid int) string {
	inverse, _ := unix.Getpriority(unix.PRIO_PROCESS, pid)
	io, _, _ := unix.Syscall(unix.SYS_IOPRIO_GET, 1, uintptr(pid), 0)
	autogroup, _ := os.ReadFile(fmt.Sprintf("/proc/%d/autogroup", pid))
	_, nice, _ := strings.Cut(strings.TrimSpace(string(autogroup)), " ")
	return fmt.Sprintf("low nice %t, I/O %d/%d, autogroup %s", 20-inverse >= 10, io>>13, io&7, nice)
}

func TestOnlyTheTemporaryServerOfAVerificationHasALowPriority(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	w := pgtest.NewArchivedPrimary(t)
	w.BackUp(t)
	before := priorityOf(os.Getpid())
	want := "low nice true, I/O 2/7, autogroup "
	if _, err := os.Stat("/proc/self/autogroup"); err == nil {
		want += "nice 10"
	}
	data, inspected := w.DataDir()+".ram-verify/data", false
	o := recovery.VerifyOptions{Fetch: w.Fetch, Memory: func() pg.Bytes { return 0 }}
	o.Progress = func(p recovery.RecoveryProgress) {
		if p.Phase != recovery.PhaseIndexes || p.Done != 1 {
			return
		}
		inspected = true
		for deadline := time.Now().Add(time.Minute); ; time.Sleep(20 * time.Millisecond) {
			found, _ := guard.Processes(data)
			var got []string
			for _, process := range found {
				if session, _ := unix.Getsid(process.PID); session == process.PID && priorityOf(process.PID) != want {
					got = append(got, priorityOf(process.PID))
				}
			}
			if len(found) > 2 && len(got) == 0 {
				return
			}
			if time.Now().After(deadline) {
				t.Errorf("of %d processes, some have %q, want %q", len(found), got, want)
				return
			}
		}
	}
	if _, err := w.Recovery.Verify(t.Context(), o); err != nil || !inspected {
		t.Fatalf("Verify returned %v; inspected: %t", err, inspected)
	}
	if after := priorityOf(os.Getpid()); after != before {
		t.Errorf("this process had %s, and now has %s", before, after)
	}
}

func TestAVerificationReadsPagesWithALowDiskPriority(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	w := pgtest.NewArchivedPrimary(t)
	w.BackUp(t)
	var priorities sync.Map
	o := recovery.VerifyOptions{Fetch: w.Fetch, Workers: 2}
	o.Pace = func(context.Context, int) error {
		const callingThread = 0
		io, _, _ := unix.Syscall(unix.SYS_IOPRIO_GET, 1, callingThread, 0)
		priorities.Store(fmt.Sprintf("%d/%d", io>>13, io&7), true)
		return nil
	}
	if _, err := w.Recovery.Verify(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	var got []any
	for priority := range priorities.Range {
		got = append(got, priority)
	}
	if len(got) != 1 || got[0] != "2/7" {
		t.Errorf("the readers have the classes and levels %v, want 2/7", got)
	}
}
