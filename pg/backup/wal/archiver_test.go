package wal

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

func TestPushedFilesAreInTheRepository(t *testing.T) {
	b := newTestArchiver(t, Primary)
	b.put(t, segmentFile(3), 1)
	b.write(t, segmentFile(4)+".partial", segment(t, segmentFile(4), systemID, 2))
	b.write(t, "00000002.history", []byte("1\t0/300000\tno recovery target specified\n"))
	for _, file := range []string{segmentFile(3), segmentFile(4) + ".partial", "00000002.history", segmentFile(3) + ".00000028.backup"} {
		if err := b.Push(t.Context(), file); err != nil {
			t.Error(err)
		}
	}
	want := []string{segmentFile(3), segmentFile(4) + ".partial", "00000002.began", "00000002.history"}
	if diff := cmp.Diff(want, names(t, b.repo, "wal/")); diff != "" {
		t.Error(diff)
	}
	if s := b.State(); s.Last != "00000002.history" && s.Last != segmentFile(3)+".00000028.backup" || s.Error != "" {
		t.Errorf("State() = %+v, want the history file as Last and no error", s)
	}
}

func TestPushAcceptsAStoredSegmentOnlyWithTheSameContent(t *testing.T) {
	b := newTestArchiver(t, Primary)
	b.put(t, segmentFile(3), 1)
	for range 3 {
		if err := b.Push(t.Context(), segmentFile(3)); err != nil {
			t.Fatal(err)
		}
	}
	b.put(t, segmentFile(3), 2)
	err := b.Push(t.Context(), segmentFile(3))
	wantError(t, err, ErrContentMismatch, "move wal/", ".zst out of the repository")
	if s := b.State(); s.Error != err.Error() || s.ErrorSince.IsZero() {
		t.Errorf("State() = %+v, want the error of Push and its time", s)
	}
	b.put(t, segmentFile(3), 1)
	if err := b.Push(t.Context(), segmentFile(3)); err != nil {
		t.Fatal(err)
	}
	if s := b.State(); s.Error != "" || !s.ErrorSince.IsZero() {
		t.Errorf("State() = %+v, want no error", s)
	}
}

// Two servers that left a timeline in the same segment both have a partial segment.
func TestSecondPartialSegmentIsNotStored(t *testing.T) {
	b := newTestArchiver(t, Primary)
	for content := range uint64(2) {
		b.write(t, segmentFile(3)+".partial", segment(t, segmentFile(3), systemID, content+1))
		if err := b.Push(t.Context(), segmentFile(3)+".partial"); err != nil {
			t.Fatal(err)
		}
	}
	if s := b.State(); s.Error != "" {
		t.Errorf("State() = %+v, want no error", s)
	}
}

// With archive_mode = always, every standby has an incomplete segment when its primary is replaced.
func TestSecondCopyOfASwitchpointSegmentIsNotStored(t *testing.T) {
	b := newTestArchiver(t, Primary)
	b.write(t, "00000002.history", []byte("1\t0/380000\tno recovery target specified\n"))
	for _, file := range []string{"00000002.history", segmentFile(2), segmentFile(3)} {
		if file != "00000002.history" {
			b.put(t, file, 1)
		}
		if err := b.Push(t.Context(), file); err != nil {
			t.Fatal(err)
		}
	}
	b.put(t, segmentFile(3), 2)
	if err := b.Push(t.Context(), segmentFile(3)); err != nil {
		t.Error(err)
	}
	b.put(t, segmentFile(2), 2)
	wantError(t, b.Push(t.Context(), segmentFile(2)), ErrContentMismatch)
}

func TestOnlyOneOfTwoPrimariesStoresASegment(t *testing.T) {
	for round := range 5 {
		a := newTestArchiver(t, Primary)
		var b testArchiver
		b.open(t, Primary, a.repo)
		a.put(t, segmentFile(round), 1)
		b.put(t, segmentFile(round), 2)
		errs := make([]error, 2)
		var both sync.WaitGroup
		both.Go(func() { errs[0] = a.Push(t.Context(), segmentFile(round)) })
		both.Go(func() { errs[1] = b.Push(t.Context(), segmentFile(round)) })
		both.Wait()
		rejected := slices.IndexFunc(errs, func(err error) bool { return errors.Is(err, ErrContentMismatch) })
		if rejected < 0 || errs[1-rejected] != nil {
			t.Fatalf("Push returned %v, want one success and one ErrContentMismatch", errs)
		}
	}
}

func TestFileWithAWrongNameIsRejected(t *testing.T) {
	good := segment(t, segmentFile(3), systemID, 1)
	for _, c := range []struct {
		rule, file string
		content    []byte
		wantErr    string
	}{
		{"a segment from another position", segmentFile(4), good, "its WAL starts at 0/300000, but its name implies 0/400000"},
		{"a segment of a later timeline", segmentFile(3), segment(t, pg.SegmentName(2, 3, 1<<20), systemID, 1), "has WAL of timeline 2"},
		{"a segment of another system", segmentFile(3), segment(t, segmentFile(3), systemID+1, 1), "has system identifier 7300000000000000002"},
		{"a truncated segment", segmentFile(3), good[:1<<19], "has 524288 bytes"},
		{"a segment that is too long", segmentFile(3), append(slices.Clone(good), 0), "has 1048577 bytes"},
		{"an empty file", segmentFile(3), nil, "has 0 bytes"},
		{"zeros", segmentFile(3), make([]byte, 1<<20), "no WAL header"},
		{"an invalid history", "00000003.history", []byte("root:x:0:0\n"), "has no switchpoint"},
		{"a history of a later timeline", "00000003.history", []byte("3\t0/5000000\twhy\n"), "timelines must increase"},
		{"a history that is too long", "00000003.history", make([]byte, maxHistorySize+1), "too large for a timeline history file"},
		{"a path", "../pg_wal/" + segmentFile(3), good, "not the name of a WAL segment"},
		{"lowercase letters", "00000001000000000000000a", good, "not the name of a WAL segment"},
		{"a name with a trailing newline", segmentFile(3) + "\n", good, "not the name of a WAL segment"},
		{"timeline 0", "000000000000000000000003", good, "timeline 0"},
		{"an empty name", "", nil, "not the name of a WAL segment"},
	} {
		t.Run(c.rule, func(t *testing.T) {
			b := newTestArchiver(t, Primary)
			if _, err := pg.ParseWALFile(c.file); err == nil {
				b.write(t, c.file, c.content)
			}
			wantError(t, b.Push(t.Context(), c.file), nil, c.wantErr)
			if got := names(t, b.repo, "wal/"); len(got) > 0 {
				t.Error("stored", got)
			}
		})
	}
}

func TestFirstSegmentOfATimelineMayHavePagesOfThePreviousOne(t *testing.T) {
	b := newTestArchiver(t, Primary)
	name := pg.SegmentName(2, 3, 1<<20)
	b.write(t, name, segment(t, segmentFile(3), systemID, 1))
	if err := b.Push(t.Context(), name); err != nil {
		t.Error(err)
	}
}

func TestPushDoesNotFollowLinks(t *testing.T) {
	b := newTestArchiver(t, Primary)
	b.write(t, "elsewhere", segment(t, segmentFile(3), systemID, 1))
	if err := os.Symlink("elsewhere", filepath.Join(b.dir, segmentFile(3))); err != nil {
		t.Fatal(err)
	}
	wantError(t, b.Push(t.Context(), segmentFile(3)), nil)
}

func TestBacklogIsUploadedBeforePostgreSQLRequestsIt(t *testing.T) {
	b := newTestArchiver(t, Primary)
	for n := range 20 {
		b.put(t, segmentFile(n), uint64(n))
		b.ready(t, segmentFile(n))
	}
	if s := b.Backlog(); s.Files != 20 || s.Bytes != 20<<20 || s.Oldest <= 0 {
		t.Errorf("State() = %+v, want a backlog of 20 segments", s)
	}
	if err := b.Push(t.Context(), segmentFile(0)); err != nil {
		t.Fatal(err)
	}
	waitFor(t, "all segments in the repository", func() bool { return len(names(t, b.repo, "wal/")) == 20 })
	marked := func(n int) bool {
		_, err := os.Stat(filepath.Join(b.cfg.MarkerDir, segmentFile(n)))
		return err == nil
	}
	waitFor(t, "marker files for the files that PostgreSQL has not requested yet", func() bool { return marked(1) && marked(19) })
	if marked(0) {
		t.Error("a marker file remains for a file that PostgreSQL has requested")
	}
	if err := b.Push(t.Context(), segmentFile(1)); err != nil || marked(1) {
		t.Errorf("Push: %v; the marker file still exists: %t", err, marked(1))
	}
	for n := range 20 {
		if err := os.Remove(filepath.Join(statusDir(b.dir), segmentFile(n)+readySuffix)); err != nil {
			t.Fatal(err)
		}
	}
	if err := b.Push(t.Context(), segmentFile(2)); err != nil { // this triggers a scan
		t.Fatal(err)
	}
	waitFor(t, "the marker files to disappear with the .ready files", func() bool {
		left, _ := os.ReadDir(b.cfg.MarkerDir)
		return len(left) == 0
	})
	if s := b.Backlog(); s.Files != 0 || s.Bytes != 0 || s.Oldest != 0 {
		t.Errorf("State() = %+v, want no backlog", s)
	}
}

func TestNewArchiverDeletesOldMarkerFiles(t *testing.T) {
	dir := filepath.Join(testenv.TempDir(t), "markers")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, segmentFile(3)), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	newTestArchiver(t, Primary, func(c *ArchiverConfig) { c.MarkerDir = dir })
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Error(left, err)
	}
}

func TestStandbyConfirmsOnlyStoredFiles(t *testing.T) {
	b := newTestArchiver(t, Standby)
	var primary testArchiver
	primary.open(t, Primary, b.repo)
	b.put(t, segmentFile(3), 1)
	primary.put(t, segmentFile(3), 1)
	began := time.Now()
	wantError(t, b.Push(t.Context(), segmentFile(3)), ErrNotYetArchived)
	if took := time.Since(began); took < b.cfg.Wait {
		t.Errorf("timed out too early, after %s", took)
	}
	if s := b.State(); s.Error != "" {
		t.Errorf("waiting for the primary is reported as an error: %+v", s)
	}
	if len(names(t, b.repo, "wal/")) > 0 {
		t.Error("a standby has uploaded a file")
	}
	if err := primary.Push(t.Context(), segmentFile(3)); err != nil {
		t.Fatal(err)
	}
	if err := b.Push(t.Context(), segmentFile(3)); err != nil {
		t.Error(err)
	}
}

func TestReservedTimelinesAreNeitherAwaitedNorStored(t *testing.T) {
	for _, role := range []Role{Standby, Primary} {
		b := newTestArchiver(t, role)
		b.write(t, "00000002.history", []byte("# reserved\n"))
		if err := b.Push(t.Context(), "00000002.history"); err != nil || len(names(t, b.repo, "wal/")) > 0 {
			t.Errorf("role %v: %v; the repository has %v", role, err, names(t, b.repo, "wal/"))
		}
	}
}

func TestPromotedStandbyUploadsImmediately(t *testing.T) {
	b := newTestArchiver(t, Standby, func(c *ArchiverConfig) { c.Wait = time.Hour })
	b.put(t, segmentFile(3), 1)
	done := make(chan error)
	go func() { done <- b.Push(context.Background(), segmentFile(3)) }()
	b.role.awaitPolling(t)
	b.role.set(Primary)
	if err := <-done; err != nil {
		t.Error(err)
	}
	if len(names(t, b.repo, "wal/")) != 1 {
		t.Error("the segment is not in the repository")
	}
}

func TestStoppingInterruptsEveryWait(t *testing.T) {
	for _, s := range []Role{Primary, Standby} {
		b := newTestArchiver(t, s, func(c *ArchiverConfig) {
			c.Wait = time.Hour
			open := c.Open
			c.Open = func(ctx context.Context) (r *backup.Repository, err error) {
				if s == Primary { // the repository hangs
					<-ctx.Done()
					return nil, ctx.Err()
				}
				return open(ctx)
			}
		})
		b.put(t, segmentFile(3), 1)
		done := make(chan error)
		go func() { done <- b.Push(context.Background(), segmentFile(3)) }()
		b.role.awaitPolling(t)
		b.role.set(Stopping)
		wantError(t, <-done, ErrStopping)
		wantError(t, b.Push(t.Context(), segmentFile(3)), ErrStopping)
		b.role.set(NoRole)
		wantError(t, b.Push(t.Context(), segmentFile(3)), ErrNoRole)
	}
}

func TestPushFailsWhileTheRepositoryIsUnmounted(t *testing.T) {
	b := newTestArchiver(t, Primary)
	b.put(t, segmentFile(3), 1)
	b.put(t, segmentFile(4), 1)
	b.put(t, segmentFile(5), 1)
	if err := b.Push(t.Context(), segmentFile(3)); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(b.repo, b.repo+".away"); err != nil {
		t.Fatal(err)
	}
	wantError(t, b.Push(t.Context(), segmentFile(4)), nil)
	// While a file system is not mounted, its mount point is an empty directory.
	if err := os.MkdirAll(b.repo, 0o755); err != nil {
		t.Fatal(err)
	}
	wantError(t, b.Push(t.Context(), segmentFile(4)), nil, "ram.json")
	if err := os.RemoveAll(b.repo); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(b.repo+".away", b.repo); err != nil {
		t.Fatal(err)
	}
	if err := b.Push(t.Context(), segmentFile(4)); err != nil {
		t.Error(err)
	}
	if s := b.State(); s.Error != "" || s.Last != segmentFile(4) {
		t.Errorf("State() = %+v, want segment 4 as Last and no error", s)
	}
}

func TestBacklogIsArchivedAfterAnOutage(t *testing.T) {
	var woken atomic.Bool
	b := newTestArchiver(t, Primary, func(c *ArchiverConfig) { c.Wake = func() { woken.Store(true) } })
	if err := os.Rename(b.repo, b.repo+".away"); err != nil {
		t.Fatal(err)
	}
	for n := range 5 {
		b.put(t, segmentFile(n), uint64(n))
		b.ready(t, segmentFile(n))
	}
	wantError(t, b.Push(t.Context(), segmentFile(0)), nil)
	if s := b.State(); s.Error == "" || b.Backlog().Files != 5 {
		t.Errorf("State() = %+v, want an error and a backlog of 5 segments", s)
	}
	if err := os.Rename(b.repo+".away", b.repo); err != nil {
		t.Fatal(err)
	}
	waitFor(t, "the backlog in the repository", func() bool { return len(names(t, b.repo, "wal/")) == 5 })
	waitFor(t, "the error to disappear", func() bool { return b.State().Error == "" })
	waitFor(t, "PostgreSQL's archiver to be woken", woken.Load)
}

func TestLastIgnoresTheOrderOfUploads(t *testing.T) {
	var a Archiver
	a.recordSuccess(segmentFile(4), false)
	a.recordSuccess(segmentFile(3), true)
	if a.status.Last != segmentFile(4) {
		t.Errorf("Last = %s, want segment 4", a.status.Last)
	}
	later := pg.SegmentName(2, 6, 1<<20)
	a.recordSuccess(later, true)
	a.recordSuccess(segmentFile(5), false) // the new primary has found it missing
	a.recordSuccess("00000002.history", true)
	a.recordSuccess(segmentFile(5)+".partial", true)
	if a.status.Last != later {
		t.Errorf("Last = %s, want %s", a.status.Last, later)
	}
}

func TestFlushArchivesWithoutARequestOfPostgreSQL(t *testing.T) {
	b := newTestArchiver(t, Primary)
	b.put(t, segmentFile(3), 1)
	b.ready(t, segmentFile(3))
	if err := b.Flush(t.Context(), time.Minute, func() {}); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]string{segmentFile(3)}, names(t, b.repo, "wal/")); diff != "" {
		t.Error(diff)
	}
}
