package take

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// during returns a progress callback that calls act once, when the first bytes of the backup have arrived.
func during(act func()) func(done, total pg.Bytes) {
	var called bool
	return func(done, total pg.Bytes) {
		if !called && done > 0 {
			called = true
			// If act fails the test, it ends its goroutine. That must not be a worker, for which the backup would wait.
			var acting sync.WaitGroup
			acting.Go(act)
			acting.Wait()
		}
	}
}

// wantNoBackup checks that a failed backup is not visible, and that deleting it leaves no objects in the repository.
func wantNoBackup(t *testing.T, repository *backup.Repository, entry backup.Entry) {
	t.Helper()
	if entry.ID != "" {
		t.Errorf("an entry was returned: %+v", entry)
	}
	list, err := repository.Backups(t.Context())
	if err != nil || len(list) != 0 {
		t.Errorf("Backups() = %v, %v; want none", list, err)
	}
	if _, err := repository.DeleteIncomplete(t.Context()); err != nil {
		t.Error(err)
	}
	objects, err := repository.List(t.Context(), "")
	if err != nil || len(objects) != 1 {
		t.Errorf("remaining objects: %v, %v", objects, err)
	}
}

func wantError(t *testing.T, err, target error, substrings ...string) {
	t.Helper()
	if err == nil || target != nil && !errors.Is(err, target) {
		t.Fatalf("got %v, want %v", err, target)
	}
	for _, substring := range substrings {
		if !strings.Contains(err.Error(), substring) {
			t.Errorf("%q does not contain %q", err, substring)
		}
	}
}

func TestFailureDuringABackup(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	t.Run("cancellation leaves no backup", func(t *testing.T) {
		s := startPrimary(t)
		repository, _ := newRepository(t, "zstd", false)
		o := options(t, s, repository)
		o.PackSize = 64 * pg.KB // so that some packs are stored by then
		o.MaxRate = 8 * pg.MB
		ctx, cancel := context.WithCancelCause(t.Context())
		cause := errors.New("canceled by the operator")
		o.Progress = func(done, total pg.Bytes) {
			if objects, err := repository.List(t.Context(), "data/"); err != nil || len(objects) > 1 {
				cancel(cause)
			}
		}
		entry, err := Take(ctx, o)
		wantError(t, err, cause, testID, "was canceled")
		wantNoBackup(t, repository, entry)
		waitFor(t, "the session to end and its slot to be dropped", func() bool {
			return s.sql(t, "SELECT (SELECT count(*) FROM pg_stat_activity WHERE application_name = 'backup') + (SELECT count(*) FROM pg_replication_slots)") == "0"
		})
	})
	t.Run("cancellation does not wait for a worker that is blocked", func(t *testing.T) {
		s := startPrimary(t)
		repository, _ := newRepository(t, "zstd", false)
		o := options(t, s, repository)
		ctx, cancel := context.WithCancel(t.Context())
		o.Progress = during(func() {
			cancel()
			<-t.Context().Done()
		})
		_, err := Take(ctx, o)
		wantError(t, err, context.Canceled)
		waitFor(t, "the slot to be dropped", func() bool { return s.sql(t, "SELECT count(*) FROM pg_replication_slots") == "0" })
	})
	t.Run("a server that crashes", func(t *testing.T) {
		s := startPrimary(t)
		repository, _ := newRepository(t, "zstd", false)
		o := options(t, s, repository)
		o.MaxRate = 8 * pg.MB
		o.Progress = during(s.kill)
		entry, err := Take(t.Context(), o)
		wantError(t, err, nil, "make sure that the server is running")
		wantNoBackup(t, repository, entry)
	})
	t.Run("a server that terminates the connection", func(t *testing.T) {
		s := startPrimary(t)
		repository, _ := newRepository(t, "zstd", false)
		o := options(t, s, repository)
		o.MaxRate = 8 * pg.MB
		o.Progress = during(func() {
			s.sql(t, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'backup'")
		})
		entry, err := Take(t.Context(), o)
		wantError(t, err, nil, "take another backup")
		wantNoBackup(t, repository, entry)
	})
	t.Run("WAL that exceeds max_slot_wal_keep_size before it is stored", func(t *testing.T) {
		s := startPrimary(t, "max_slot_wal_keep_size=16MB", "max_wal_size=32MB")
		repository, _ := newRepository(t, "zstd", false)
		o := options(t, s, repository)
		o.Progress = during(func() {
			// The suspended session keeps the backup from following the WAL.
			pid, _ := strconv.Atoi(s.sql(t, "SELECT active_pid FROM pg_replication_slots"))
			if pid == 0 || syscall.Kill(pid, syscall.SIGSTOP) != nil {
				t.Error("cannot suspend the backup's session")
				return
			}
			for range 4 {
				s.sql(t, "SELECT pg_logical_emit_message(false, '', 'x')", "SELECT pg_switch_wal()")
			}
			checkpoint := s.connect(t).PgConn().Exec(t.Context(), "CHECKPOINT")
			waitFor(t, "the server to release the slot", func() bool {
				log, _ := os.ReadFile(filepath.Join(s.dir, "log"))
				return regexp.MustCompile("terminating process [0-9]+ (to release|because) replication slot").Match(log)
			})
			if err := errors.Join(syscall.Kill(pid, syscall.SIGCONT), checkpoint.Close()); err != nil {
				t.Error(err)
			}
		})
		entry, err := Take(t.Context(), o)
		wantError(t, err, nil, "take another backup")
		wantNoBackup(t, repository, entry)
	})
	t.Run("data behind a link", func(t *testing.T) {
		s := startPrimary(t)
		for _, name := range []string{"base/1", "base/1/PG_VERSION", "global/pg_filenode.map", "pg_logical"} {
			path, moved := filepath.Join(s.data(), name), filepath.Join(s.dir, "moved")
			must(t, errors.Join(os.Rename(path, moved), os.Symlink(moved, path)))
			repository, _ := newRepository(t, "zstd", false)
			entry, err := Take(t.Context(), options(t, s, repository))
			wantError(t, err, nil, path+" is a link")
			wantNoBackup(t, repository, entry)
			must(t, errors.Join(os.Remove(path), os.Rename(moved, path)))
		}
	})
	t.Run("a repository that disappears", func(t *testing.T) {
		s := startPrimary(t)
		repository, c := newRepository(t, "zstd", false)
		dir := strings.TrimPrefix(c.URL, "file://")
		o := options(t, s, repository)
		o.MaxRate = 8 * pg.MB
		o.Progress = during(func() {
			if err := os.RemoveAll(dir); err != nil {
				t.Error(err)
			}
			if err := os.WriteFile(dir, nil, 0o600); err != nil {
				t.Error(err)
			}
		})
		var log strings.Builder
		o.Logger = zerolog.New(zerolog.SyncWriter(&log))
		entry, err := Take(t.Context(), o)
		wantError(t, err, backup.ErrUnavailable, "make sure that the repository can be reached")
		if entry.ID != "" || strings.Contains(log.String(), context.DeadlineExceeded.Error()) {
			t.Errorf("%v is listed, or its deletion timed out: %s", entry, &log)
		}
	})
	t.Run("a pack that is deleted", func(t *testing.T) {
		s := startPrimary(t)
		repository, _ := newRepository(t, "zstd", false)
		o := options(t, s, repository)
		o.PackSize = 64 * pg.KB
		o.MaxRate = 8 * pg.MB
		o.Progress = func(done, total pg.Bytes) {
			objects, err := repository.List(t.Context(), "data/")
			if err == nil && len(objects) > 0 {
				err = repository.Delete(t.Context(), objects[0].Stored)
			}
			if err != nil {
				t.Error(err)
			}
		}
		entry, err := Take(t.Context(), o)
		wantError(t, err, nil, "has disappeared from the repository", "take another backup")
		wantNoBackup(t, repository, entry)
	})
	t.Run("on a full disk, only the failed backup is deleted", func(t *testing.T) {
		s := startPrimary(t)
		repository, c := newRepository(t, "none", false)
		dir := strings.TrimPrefix(c.URL, "file://")
		if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=32m"); err != nil {
			t.Skipf("cannot mount a small file system: %v", err)
		}
		t.Cleanup(func() { _ = syscall.Unmount(dir, syscall.MNT_DETACH) })
		if err := repository.Claim(t.Context(), backup.Owner{ClusterID: "1", SystemID: 1}); err != nil {
			t.Fatal(err)
		}
		o := options(t, s, repository)
		first, err := Take(t.Context(), o)
		if err != nil {
			t.Fatal(err)
		}
		s.sql(t, "CREATE TABLE t AS SELECT repeat('x', 1000) FROM generate_series(1, 30000)")
		o.ID, o.Parent = "20270101T000000Z-later", &first
		_, err = Take(t.Context(), o)
		wantError(t, err, syscall.ENOSPC, "has free space")
		if left, err := repository.List(t.Context(), "data/"+o.ID); err != nil || len(left) > 0 {
			t.Errorf("remaining objects: %v, %v", left, err)
		}
		restore(t, repository, first).sql(t, "SELECT 1")
	})
	t.Run("pages with a wrong checksum", func(t *testing.T) {
		s := startPrimary(t)
		s.sql(t, "CREATE TABLE t AS SELECT generate_series(1, 10000) g", "CHECKPOINT")
		corrupt(t, filepath.Join(s.data(), s.sql(t, "SELECT pg_relation_filepath('t')")))
		repository, _ := newRepository(t, "zstd", false)
		var log strings.Builder
		o := options(t, s, repository)
		o.Logger = zerolog.New(zerolog.SyncWriter(&log))
		entry, err := Take(t.Context(), o)
		wantError(t, err, nil, "block 1 of base/", "wrong checksum", "data pages of the server are damaged")
		wantNoBackup(t, repository, entry)
		if !strings.Contains(log.String(), "checksum verification failed in file") {
			t.Errorf("the log does not name the file: %s", &log)
		}
	})
}

func TestALongBackupOutlastsTheRetentionOfItsWAL(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	settings := []string{"max_slot_wal_keep_size=48MB", "min_wal_size=32MB", "wal_keep_size=0"}
	primary := startPrimary(t, settings...)
	primary.sql(t, "CREATE TABLE t (n int)")
	standby := startStandby(t, primary, settings...)
	// The standby has no slot, so it must receive each segment before a checkpoint of the primary removes it.
	switchSegment := func() {
		end := primary.sql(t, "SELECT pg_switch_wal()", "SELECT pg_current_wal_flush_lsn()")
		waitFor(t, "the standby to receive "+end, func() bool {
			return standby.sql(t, "SELECT pg_last_wal_receive_lsn() >= '"+end+"'") == "t"
		})
	}
	for range 5 { // the WAL from before the backup must not count either
		primary.sql(t, "INSERT INTO t VALUES (0)")
		switchSegment()
	}
	for _, s := range []*server{primary, standby} {
		repository, _ := newRepository(t, "zstd", false)
		o := options(t, s, repository)
		o.Progress = during(func() {
			for range 8 {
				primary.sql(t, "INSERT INTO t VALUES (1)")
				written := primary.sql(t, "SELECT pg_current_wal_lsn()")
				switchSegment()
				primary.sql(t, "CHECKPOINT")
				standby.catchUp(t, primary)
				waitFor(t, "the backup to release its WAL", func() bool {
					return s.sql(t, "SELECT bool_and(restart_lsn >= '"+written+"') FROM pg_replication_slots") != "f"
				})
			}
		})
		entry, err := Take(t.Context(), o)
		if err != nil {
			t.Fatal(err)
		}
		first := pg.SegmentName(1, uint64(entry.StartLSN)/uint64(entry.SegmentSize), entry.SegmentSize)
		if _, err := os.Stat(filepath.Join(s.data(), "pg_wal", first)); err == nil {
			t.Errorf("the %s has retained the backup's first segment", entry.Role)
		}
		const count = "SELECT count(*) FROM t"
		if got, want := restore(t, repository, entry).sql(t, count), primary.sql(t, count); got != want {
			t.Errorf("the backup of the %s has %s rows, want %s", entry.Role, got, want)
		}
	}
}

func TestASlowRestartpointCausesNoRecoveryConflict(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	primary := startPrimary(t)
	primary.sql(t, "CREATE TABLE t AS SELECT generate_series(1, 1000) n")
	standby := startStandby(t, primary, "hot_standby_feedback=off", "max_standby_streaming_delay=0")
	pid, err := strconv.Atoi(standby.sql(t, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'"))
	must(t, err)
	must(t, syscall.Kill(pid, syscall.SIGSTOP))
	repository, _ := newRepository(t, "zstd", false)
	o, done := options(t, standby, repository), make(chan error)
	go func() {
		_, err := Take(t.Context(), o)
		done <- err
	}()
	waitFor(t, "the backup to wait for a restartpoint", func() bool {
		return standby.sql(t, "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'CheckpointStart'") == "1"
	})
	end := primary.sql(t, "DELETE FROM t WHERE n % 2 = 0", "VACUUM t", "CHECKPOINT", "SELECT pg_current_wal_flush_lsn()")
	conn := standby.connect(t)
	waitFor(t, "the replay of the vacuum", func() (replayed bool) {
		return conn.QueryRow(t.Context(), "SELECT pg_last_wal_replay_lsn() >= '"+end+"'").Scan(&replayed) == nil && replayed
	})
	must(t, syscall.Kill(pid, syscall.SIGCONT))
	must(t, <-done)
}

func TestKilledBackupIsIncompleteAndDeletable(t *testing.T) {
	s := startPrimary(t)
	repository, c := newRepository(t, "zstd", false)
	cmd := backupCommand(t, backupRequest{c, plainOptions{s.conninfo("postgres"), testID, s.systemID(t), 8 * pg.MB, 64 * pg.KB}})
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	waitFor(t, "some packs", func() bool {
		objects, err := repository.List(t.Context(), "data/")
		return err == nil && len(objects) > 4
	})
	if err := cmd.Process.Kill(); err != nil {
		t.Error(err)
	}
	_ = cmd.Wait() // it was killed

	list, err := repository.Backups(t.Context())
	if err != nil || len(list) != 0 {
		t.Errorf("Backups() = %v, %v; want none", list, err)
	}
	remains, err := repository.IncompleteBackups(t.Context())
	if diff := cmp.Diff([]string{testID}, remains); diff != "" || err != nil {
		t.Errorf("incomplete backups: %v %s", err, diff)
	}
	t.Run("another backup with the same ID is rejected", func(t *testing.T) {
		_, err := Take(t.Context(), options(t, s, repository))
		wantError(t, err, backup.ErrExists)
	})
	if err := repository.DeleteBackup(t.Context(), testID); err != nil {
		t.Fatal(err)
	}
	wantNoBackup(t, repository, backup.Entry{})
	waitFor(t, "the session to end and its slot to be dropped", func() bool {
		return s.sql(t, "SELECT (SELECT count(*) FROM pg_stat_activity WHERE application_name = 'backup') + (SELECT count(*) FROM pg_replication_slots)") == "0"
	})
	if _, err := Take(t.Context(), options(t, s, repository)); err != nil {
		t.Errorf("the next attempt: %v", err)
	}
}

// corrupt overwrites two bytes in the second page of a file.
func corrupt(t *testing.T, path string) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteAt([]byte{0xAA, 0x55}, 8192+6000); err != nil {
		t.Fatal(err)
	}
}
