package wal

import (
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
)

func TestPostgreSQLArchivesABacklog(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	t.Parallel()
	s := newServer(t)
	d := newDaemon(t, s, newRepository(t, s.systemID(t)), NoRole)
	s.start(t, d.archiving(t)...)
	s.switchWAL(t, 200)
	waitFor(t, "PostgreSQL to run archive_command", func() bool { return strings.Contains(s.log(), ErrNoRole.Error()) })
	if n := d.stored(t); n != 0 {
		t.Errorf("a node without a confirmed role has archived %d segments", n)
	}
	if b := d.Backlog(); b.Files < 200 || b.Bytes < 200<<20 || b.Oldest <= 0 {
		t.Errorf("Backlog() = %+v, want at least 200 segments", b)
	}
	d.role.set(Primary)
	waitFor(t, "the backlog in the repository", func() bool { return d.stored(t) >= 200 })
	s.switchWAL(t, 1) // this wakes the archiver, which sleeps for a minute after three failures
	waitFor(t, "PostgreSQL to record the archived files", func() bool { return d.Backlog().Files == 0 })
	waitFor(t, "PostgreSQL to count the archived files", func() bool {
		return s.sql(t, "SELECT (archived_count >= 201)::text FROM pg_stat_archiver") == "true"
	})
	s.signal(t, syscall.SIGINT)
}

func TestPostgreSQLCountsEachSegmentOfABatch(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	t.Parallel()
	s := newServer(t)
	d := newDaemon(t, s, newRepository(t, s.systemID(t)), Primary)
	s.start(t, d.archiving(t)...)
	for n := range 5 {
		s.sql(t, "SELECT pg_logical_emit_message(true, 'test', repeat('x', 1 << 20))::text")
		waitFor(t, "a filled segment in the repository", func() bool { return d.stored(t) > n })
	}
	last := s.sql(t, "SELECT pg_walfile_name(pg_switch_wal())")
	waitFor(t, "the last segment", func() bool { return slices.Contains(names(t, d.repo, "wal/"), last) })
	counted := fmt.Sprintf("SELECT (archived_count >= %d)::text FROM pg_stat_archiver", d.stored(t))
	waitFor(t, "PostgreSQL to count each segment", func() bool { return s.sql(t, counted) == "true" })
	if failed := s.sql(t, "SELECT failed_count::text FROM pg_stat_archiver"); failed != "0" {
		t.Errorf("pg_stat_archiver has %s failures, want none", failed)
	}
	s.signal(t, syscall.SIGINT)
}

func TestACopyOfTheServerCannotArchiveItsUnfinishedSegment(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	t.Parallel()
	s := newServer(t)
	d := newDaemon(t, s, newRepository(t, s.systemID(t)), Primary)
	s.start(t, d.archiving(t)...)
	copied := newEmptyServer(t)
	copied.run(t, "pg_basebackup", "-h", s.dir, "-p", "5432", "-U", "postgres", "-c", "fast", "-N", "-D", copied.data())
	s.sql(t, "CREATE TABLE early ()")
	unfinished := s.sql(t, "SELECT pg_walfile_name(pg_current_wal_lsn())")

	// This removes the last segment of the backup, which the copy would request first.
	copied.start(t, "archive_mode=off")
	copied.signal(t, syscall.SIGINT)
	copied.start(t, d.archiving(t)...)
	copied.switchWAL(t, 1)
	requested := fmt.Sprintf("SELECT count(*)::text FROM pg_stat_archiver "+
		"WHERE '%s' IN (last_archived_wal, last_failed_wal)", unfinished)
	waitFor(t, "the copy's request", func() bool { return copied.sql(t, requested) == "1" })
	if slices.Contains(names(t, d.repo, "wal/"), unfinished) {
		t.Fatalf("%s was archived while the server was writing it", unfinished)
	}
	if !strings.Contains(copied.log(), ErrNotReady.Error()) {
		t.Error("the copy's log lacks the remedy")
	}

	s.switchWAL(t, 1)
	waitFor(t, "the server's request", func() bool { return s.sql(t, requested) == "1" })
	if failed := s.sql(t, "SELECT failed_count::text FROM pg_stat_archiver"); failed != "0" {
		t.Errorf("pg_stat_archiver has %s failures, want none", failed)
	}
}

func TestPostgreSQLRunsWithoutRepositoryAndWithoutRamd(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	t.Parallel()
	s := newServer(t)
	d := newDaemon(t, s, newRepository(t, s.systemID(t)), Primary)
	s.start(t, d.archiving(t)...)
	s.switchWAL(t, 3)
	waitFor(t, "the first segments", func() bool { return d.stored(t) >= 3 })

	if err := os.Rename(d.repo, d.repo+".away"); err != nil {
		t.Fatal(err)
	}
	s.switchWAL(t, 10)
	waitFor(t, "the archiver's error", func() bool {
		return strings.Contains(s.log(), "is its file system mounted?") || strings.Contains(s.log(), "ram.json")
	})
	if state, backlog := d.State(), d.Backlog(); state.Error == "" || backlog.Files < 10 {
		t.Errorf("got %+v and %+v, want an error and a backlog of at least 10 segments", state, backlog)
	}
	if err := os.Rename(d.repo+".away", d.repo); err != nil {
		t.Fatal(err)
	}
	waitFor(t, "the backlog to drain without a request", func() bool { return d.stored(t) >= 13 })
	waitFor(t, "the error to disappear", func() bool { return d.State().Error == "" })

	d.stop()
	s.switchWAL(t, 3)
	waitFor(t, "the archiver's error", func() bool { return strings.Contains(s.log(), "is it running?") })
	d.start(t, s)
	waitFor(t, "the missed segments", func() bool { return d.stored(t) >= 16 })
	s.signal(t, syscall.SIGINT)
}

func TestStandbyConfirmsFilesArchivedByThePrimary(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	t.Parallel()
	s := newServer(t)
	repo := newRepository(t, s.systemID(t))
	d := newDaemon(t, s, repo, Primary)
	s.start(t, d.archiving(t)...)
	standby := newEmptyServer(t)
	standby.run(t, "pg_basebackup", "-D", standby.data(), "-h", s.dir, "-p", "5432", "-U", "postgres", "-X", "stream", "-c", "fast", "--no-sync", "-R")
	f := newDaemon(t, standby, repo, Standby)
	standby.start(t, append(f.archiving(t), "hot_standby=on")...)
	waitFor(t, "the primary's backlog to be empty", func() bool { return d.Backlog().Files == 0 })
	d.role.set(NoRole) // the primary does not archive for a while
	before := d.stored(t)
	s.switchWAL(t, 2)
	// An earlier failure of the command may concern the last segment of the base backup.
	waitFor(t, "the standby to receive both segments", func() bool { return f.Backlog().Files >= 2 })
	logged := len(standby.log())
	waitFor(t, "the standby to run archive_command", func() bool {
		return strings.Contains(standby.log()[logged:], ErrNotYetArchived.Error())
	})
	if n := f.stored(t); n != before {
		t.Errorf("%d segments were archived", n-before)
	}
	if state, backlog := f.State(), f.Backlog(); backlog.Files == 0 || state.Error != "" {
		t.Errorf("got %+v and %+v on the standby, want a backlog and no error", state, backlog)
	}
	d.role.set(Primary)
	waitFor(t, "the primary to archive", func() bool { return d.stored(t) >= before+2 })
	s.switchWAL(t, 1)
	waitFor(t, "the standby's backlog to be empty", func() bool { return f.Backlog().Files == 0 })

	other := newEmptyServer(t)
	other.run(t, "pg_basebackup", "-D", other.data(), "-h", standby.dir, "-p", "5432", "-U", "postgres", "-c", "fast", "--no-sync", "-R")
	o := newDaemon(t, other, repo, Standby)
	other.start(t, o.archiving(t)...)
	written := s.sql(t, "SELECT pg_logical_emit_message(true, 'test', 'before the promotion')::text")
	waitFor(t, "the other standby to receive the last segment", func() bool {
		return other.sql(t, "SELECT (pg_last_wal_replay_lsn() >= '"+written+"')::text") == "true"
	})

	// After promotion, the standby archives the WAL that no other server has.
	d.role.set(Stopping)
	s.signal(t, syscall.SIGINT)
	f.role.set(Primary)
	standby.sql(t, "SELECT pg_promote()::text")
	standby.switchWAL(t, 2)
	waitFor(t, "the new timeline in the repository", func() bool {
		all := strings.Join(names(t, repo, "wal/"), " ")
		return strings.Contains(all, "00000002.history") && strings.Contains(all, "00000002000000") && f.Backlog().Files == 0
	})
	waitFor(t, "the other standby to release the WAL of both timelines", func() bool {
		return strings.HasPrefix(o.State().Last, "00000002000000") && o.Backlog().Files == 0
	})
	other.signal(t, syscall.SIGINT)
	standby.signal(t, syscall.SIGINT)
}

// relayReplication forwards one connection from a TCP port to a server. After a call of limit, it forwards only that
// many further bytes from the server.
func relayReplication(t *testing.T, s *server) (port int, limit func(bytes int64)) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	var left atomic.Int64
	left.Store(math.MaxInt64)
	go func() {
		client, err := listener.Accept()
		if listener.Close(); err != nil {
			return
		}
		defer client.Close()
		upstream, err := net.Dial("unix", filepath.Join(s.dir, ".s.PGSQL.5432"))
		if err != nil {
			return
		}
		defer upstream.Close()
		go io.Copy(upstream, client)
		for buffer := make([]byte, 8192); err == nil; {
			var n int
			if n, err = upstream.Read(buffer); left.Add(-int64(n)) > 0 {
				_, _ = client.Write(buffer[:n])
			}
		}
	}()
	return listener.Addr().(*net.TCPAddr).Port, left.Store
}

// The standby replays the switch record, so the new timeline begins with the next segment. PostgreSQL does not request
// the switched segment as long as it retains it.
func TestSegmentIsArchivedIfThePromotionPrecedesItsPadding(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	t.Parallel()
	s := newServer(t).start(t)
	standby := newEmptyServer(t)
	standby.run(t, "pg_basebackup", "-D", standby.data(), "-h", s.dir, "-p", "5432", "-U", "postgres", "-c", "fast", "--no-sync")
	if err := standby.account.user().CreateFlag(filepath.Join(standby.data(), "standby.signal")); err != nil {
		t.Fatal(err)
	}
	port, limit := relayReplication(t, s)
	d := newDaemon(t, standby, newRepository(t, s.systemID(t)), Primary)
	standby.start(t, append(d.archiving(t), "wal_keep_size=1GB",
		fmt.Sprintf("primary_conninfo=host=127.0.0.1 port=%d user=postgres sslmode=disable gssencmode=disable", port))...)
	awaitReplay := func(lsn string) {
		waitFor(t, "the standby to replay "+lsn, func() bool {
			return standby.sql(t, "SELECT (pg_last_wal_replay_lsn() >= '"+lsn+"')::text") == "true"
		})
	}
	awaitReplay(s.sql(t, "SELECT pg_logical_emit_message(true, 'test', 'in the switched segment')::text"))
	limit(300 << 10)
	switched := s.sql(t, "SELECT pg_walfile_name(pg_switch_wal())")
	awaitReplay(s.sql(t, "SELECT (l - (l - '0/0') % 1048576)::text FROM pg_current_wal_lsn() l"))
	s.signal(t, syscall.SIGQUIT)
	if _, err := os.Stat(filepath.Join(statusDir(standby.wal()), switched+readySuffix)); err == nil || slices.Contains(names(t, d.repo, "wal/"), switched) {
		t.Fatal("the standby has received the whole segment")
	}
	standby.sql(t, "SELECT pg_promote()::text")
	waitFor(t, "the switched segment in the repository", func() bool { return slices.Contains(names(t, d.repo, "wal/"), switched) })
	standby.signal(t, syscall.SIGINT)
}

// During a shutdown, PostgreSQL's archiver makes three attempts to archive the backlog, one second apart, unless the
// command's exit code makes it exit.
func TestShutdownDoesNotWaitForTheArchiver(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	t.Parallel()
	for _, role := range []Role{NoRole, Stopping} {
		s := newServer(t)
		d := newDaemon(t, s, newRepository(t, s.systemID(t)), NoRole)
		s.start(t, d.archiving(t)...)
		s.switchWAL(t, 20)
		waitFor(t, "PostgreSQL to run archive_command", func() bool { return strings.Contains(s.log(), ErrNoRole.Error()) })
		d.role.set(role)
		s.signal(t, syscall.SIGINT)
		if stopped := strings.Contains(s.log(), "archive command failed with exit code 255"); stopped != (role == Stopping) {
			t.Error("unexpected exit code in the log\n", s.log())
		}
		// PostgreSQL reports a fatal error, which terminates the archiver, instead of a failure that it retries.
		exited := strings.Contains(s.log(), "FATAL:  archive command failed")
		if exited != (role == Stopping) {
			t.Errorf("the archiver exited after the first failure: %t\n%s", exited, s.log())
		}
		if !strings.Contains(s.log(), "database system is shut down") {
			t.Error("not a clean shutdown")
		}
	}
}

func TestRecoveryUsesPrefetchedWAL(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	t.Parallel()
	s := newServer(t)
	repo := newRepository(t, s.systemID(t))
	d := newDaemon(t, s, repo, Primary)
	s.start(t, d.archiving(t)...)
	copied := newEmptyServer(t)
	copied.run(t, "pg_basebackup", "-D", copied.data(), "-h", s.dir, "-p", "5432", "-U", "postgres", "-X", "none", "-c", "fast", "--no-sync", "--no-manifest")
	s.sql(t, "CREATE TABLE t AS SELECT 0 AS n WHERE false")
	for range 25 {
		s.sql(t, "INSERT INTO t SELECT count(*) FROM t RETURNING n::text")
		s.sql(t, "SELECT pg_switch_wal()::text")
	}
	waitFor(t, "everything in the repository", func() bool { return d.Backlog().Files == 0 && d.stored(t) >= 25 })
	s.signal(t, syscall.SIGINT)

	f := newDaemon(t, copied, repo, NoRole)
	if err := os.WriteFile(filepath.Join(copied.data(), "recovery.signal"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	copied.account.own(t, copied.data())
	copied.start(t, "restore_command="+RecoveryCommand(testBinary(t), f.socket, ""), "recovery_target_action=promote")
	waitFor(t, "the end of recovery", func() bool { return copied.sql(t, "SELECT pg_is_in_recovery()::text") == "false" })
	if n := copied.sql(t, "SELECT count(*)::text FROM t"); n != "25" {
		t.Errorf("%s rows of 25", n)
	}
	if hits := f.prefetchHits(); hits < 10 {
		t.Errorf("only %d segments were prefetched", hits)
	}
	copied.signal(t, syscall.SIGINT)
}

// PostgreSQL rereads a prepared transaction from the segment of the timeline that it is replaying, but fetches only the
// later timeline's segment.
func TestRecoveryCrossesATimelineSwitchWithAPreparedTransaction(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	t.Parallel()
	const prepared = "max_prepared_transactions=2"
	s := newServer(t)
	repo := newRepository(t, s.systemID(t))
	d := newDaemon(t, s, repo, Primary)
	s.start(t, append(d.archiving(t), prepared)...)
	base := newEmptyServer(t)
	base.run(t, "pg_basebackup", "-D", base.data(), "-h", s.dir, "-p", "5432", "-U", "postgres", "-c", "fast", "--no-sync", "--no-manifest")
	for _, statement := range []string{
		"BEGIN", "CREATE TABLE t ()", "PREPARE TRANSACTION 'pending'",
		"SELECT pg_create_restore_point('before the switch')::text", "CREATE TABLE flushes_the_restore_point ()",
	} {
		s.sql(t, statement)
	}
	s.signal(t, syscall.SIGQUIT)
	// The end of crash recovery writes a shutdown checkpoint. Unlike a shutdown, it does not switch to the next segment.
	s.start(t, prepared).signal(t, syscall.SIGQUIT)
	if err := s.account.user().CreateFlag(filepath.Join(s.data(), "standby.signal")); err != nil {
		t.Fatal(err)
	}
	s.start(t, append(d.archiving(t), prepared)...)
	s.sql(t, "SELECT pg_promote()::text")
	s.sql(t, "SELECT pg_create_restore_point('after the switch')::text")
	last := s.sql(t, "SELECT pg_walfile_name(pg_switch_wal())")
	waitFor(t, "the new timeline in the repository", func() bool { return slices.Contains(names(t, repo, "wal/"), last) })
	s.signal(t, syscall.SIGINT)

	for _, target := range []string{"before the switch", "after the switch"} {
		copied := newEmptyServer(t)
		copyDir(t, base.data(), copied.data())
		if err := copied.account.user().CreateFlag(filepath.Join(copied.data(), "recovery.signal")); err != nil {
			t.Fatal(err)
		}
		f := newDaemon(t, copied, repo, NoRole)
		copied.start(t, "restore_command="+RecoveryCommand(testBinary(t), f.socket, ""), prepared,
			"recovery_target_name="+target, "recovery_target_action=promote")
		waitFor(t, "the end of recovery", func() bool { return copied.sql(t, "SELECT pg_is_in_recovery()::text") == "false" })
		if got := copied.sql(t, "SELECT gid FROM pg_prepared_xacts"); got != "pending" {
			t.Errorf("%s: the prepared transaction is %q", target, got)
		}
		copied.signal(t, syscall.SIGINT)
	}
}

func TestRecoveryWaitsForAnUnavailableArchive(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	t.Parallel()
	s := newServer(t)
	repo := newRepository(t, s.systemID(t))
	d := newDaemon(t, s, repo, Primary)
	s.start(t, d.archiving(t)...)
	copied := newEmptyServer(t)
	copied.run(t, "pg_basebackup", "-D", copied.data(), "-h", s.dir, "-p", "5432", "-U", "postgres", "-X", "none", "-c", "fast", "--no-sync", "--no-manifest")
	s.sql(t, "CREATE TABLE t AS SELECT 1 AS n")
	s.switchWAL(t, 3)
	waitFor(t, "everything in the repository", func() bool { return d.Backlog().Files == 0 })
	s.signal(t, syscall.SIGINT)

	f := newDaemon(t, copied, repo, NoRole)
	if err := os.Rename(repo, repo+".away"); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(copied.data(), "recovery.signal"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	copied.account.own(t, copied.data())
	restore := "restore_command=" + RecoveryCommand(testBinary(t), f.socket, "")
	// retries runs act and waits until restore_command reports one more failure that it will retry.
	retries := func(failure string, act func()) {
		t.Helper()
		before := strings.Count(copied.log(), failure)
		act()
		waitFor(t, "restore_command to report: "+failure, func() bool {
			select {
			case err := <-copied.exited:
				copied.cmd = nil
				t.Fatal("recovery has ended", err)
			default:
			}
			return strings.Count(copied.log(), failure) > before
		})
	}
	retries("; retrying", func() { copied.launch(t, restore) })
	// The server can be stopped while it waits, and it continues afterwards.
	copied.signal(t, syscall.SIGINT)
	if strings.Contains(copied.log(), "recovery stops") {
		t.Error("the shutdown waited until restore_command timed out")
	}
	retries("; retrying", func() { copied.launch(t, restore) })
	retries("cannot connect to ramd", f.stop) // recovery also waits without ramd
	if err := os.Rename(repo+".away", repo); err != nil {
		t.Fatal(err)
	}
	f.start(t, copied)
	waitFor(t, "the end of recovery", func() bool { return strings.Contains(copied.log(), "archive recovery complete") })
	if strings.Contains(copied.log(), "FATAL:  could not restore") {
		t.Error(copied.log())
	}
	if _, err := os.Stat(filepath.Join(copied.data(), "recovery.signal")); !errors.Is(err, os.ErrNotExist) {
		t.Error("recovery has not ended:", err)
	}
	copied.signal(t, syscall.SIGINT)
}

func TestKilledServiceLosesNothing(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	t.Parallel()
	s := newServer(t)
	d := &daemon{home: testenv.TempDir(t), repo: newRepository(t, s.systemID(t))}
	d.socket = filepath.Join(d.home, "sock")
	s.start(t, d.archiving(t)...)
	killed := 0
	for range 4 {
		kill := startService(t, s, d)
		s.switchWAL(t, 22)
		waitFor(t, "some more segments", func() bool { return d.stored(t) >= killed+3 })
		kill()
		killed = d.stored(t)
		t.Logf("%d segments were archived when the service was killed", killed)
	}
	s.switchWAL(t, 2)
	d.role.set(Primary)
	d.start(t, s)
	waitFor(t, "everything in the repository", func() bool { return d.stored(t) >= 90 })
	for _, name := range names(t, d.repo, "wal/") { // every file is complete
		if err := d.Fetch(t.Context(), name, filepath.Join(d.home, "fetched")); err != nil {
			t.Error(err)
		}
	}
	s.switchWAL(t, 1)
	waitFor(t, "PostgreSQL to record the archived files", func() bool { return d.Backlog().Files == 0 })
	s.signal(t, syscall.SIGINT)
}

// startService archives a server's WAL in a subprocess until kill is called.
func startService(t *testing.T, s *server, d *daemon) (kill func()) {
	t.Helper()
	cmd := exec.Command(testBinary(t), "serve", d.home, d.repo, s.wal(), strconv.Itoa(s.account.uid))
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	kill = sync.OnceFunc(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	t.Cleanup(kill)
	return kill
}
