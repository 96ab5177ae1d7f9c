package wal

import (
	"context"
	"encoding/binary"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"
)

// putFilled writes a segment that has WAL in its last page, and marks it as ready.
func (b *testArchiver) putFilled(t *testing.T, n int) {
	t.Helper()
	content := segment(t, segmentFile(n), systemID, 1)
	lastPage := len(content) - 8192
	binary.NativeEndian.PutUint64(content[lastPage+8:], uint64(n*len(content)+lastPage))
	b.write(t, segmentFile(n), content)
	b.ready(t, segmentFile(n))
}

func (b *testArchiver) hasMarker(file string) bool {
	_, err := os.Stat(filepath.Join(b.cfg.MarkerDir, file))
	return err == nil
}

// newBusyArchiver returns a primary's archiver that has just archived segment 1. Its batches never time out.
func newBusyArchiver(t *testing.T) *testArchiver {
	t.Helper()
	b := newTestArchiver(t, Primary, func(c *ArchiverConfig) { c.Batch = 24 * time.Hour })
	b.putFilled(t, 1)
	if err := b.pushBatch(t, segmentFile(1)); err != nil {
		t.Fatalf("the first request must not be delayed: %v", err)
	}
	return b
}

// pushBatch calls PushBatch, and returns an error if a batch does not end.
func (b *testArchiver) pushBatch(t *testing.T, file string) error {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	if err := b.PushBatch(ctx, file); err != nil {
		return err
	}
	return ctx.Err()
}

func TestBatchArchivesFilledSegmentsWithoutRequests(t *testing.T) {
	for rule, end := range map[string]func(*testing.T, *testArchiver){
		"a segment switch ends it": func(t *testing.T, b *testArchiver) {
			b.put(t, segmentFile(6), 1)
			b.ready(t, segmentFile(6))
		},
		"a marker that cannot be written ends it": func(t *testing.T, b *testArchiver) {
			if err := os.RemoveAll(b.cfg.MarkerDir); err != nil {
				t.Fatal(err)
			}
			b.putFilled(t, 6)
		},
		"a shutdown ends it":     func(_ *testing.T, b *testArchiver) { b.role.set(Stopping) },
		"a loss of role ends it": func(_ *testing.T, b *testArchiver) { b.role.set(NoRole) },
	} {
		t.Run(rule, func(t *testing.T) {
			b := newBusyArchiver(t)
			b.putFilled(t, 2)
			reply := make(chan error, 1)
			b.awake.Store(false) // Push sets it when it succeeds
			go func() { reply <- b.pushBatch(t, segmentFile(2)) }()
			waitFor(t, "the upload of the requested segment", b.awake.Load)
			for n := 3; n <= 5; n++ {
				b.putFilled(t, n)
				waitFor(t, "a marker", func() bool { return b.hasMarker(segmentFile(n)) })
				if !slices.Contains(names(t, b.repo, "wal/"), segmentFile(n)) {
					t.Errorf("segment %d has a marker, but is not in the repository", n)
				}
			}
			select {
			case err := <-reply:
				t.Fatalf("PushBatch returned %v during the batch", err)
			default:
			}
			end(t, b)
			if err := <-reply; err != nil {
				t.Errorf("PushBatch returned %v for an archived file", err)
			}
		})
	}
}

func TestRequestsForFilesThatAreNotReadyAreRejected(t *testing.T) {
	const history = "00000002.history"
	for role, want := range map[Role]error{Primary: ErrNotReady, Standby: ErrNotReady, Stopping: ErrStopping} {
		b := newTestArchiver(t, role)
		b.put(t, segmentFile(1), 1)
		for _, file := range []string{segmentFile(1), segmentFile(1) + ".partial", segmentFile(2), history} {
			wantError(t, b.pushBatch(t, file), want)
		}
		if stored := names(t, b.repo, "wal/"); len(stored) > 0 || b.State().Error != "" {
			t.Errorf("role %d has stored %q and reports %q, want neither", role, stored, b.State().Error)
		}
	}
}

func TestBatchEndsAfterItsTime(t *testing.T) {
	b := newTestArchiver(t, Primary)
	for n := 1; n <= 2; n++ {
		b.putFilled(t, n)
		if err := b.pushBatch(t, segmentFile(n)); err != nil {
			t.Fatal(err)
		}
	}
}

func TestBatchDelaysNeitherASwitchNorAnError(t *testing.T) {
	b := newBusyArchiver(t)
	b.put(t, segmentFile(2), 1)
	b.ready(t, segmentFile(2))
	if err := b.pushBatch(t, segmentFile(2)); err != nil {
		t.Errorf("a switched segment: %v", err)
	}

	b.putFilled(t, 3)
	b.put(t, segmentFile(4), 1)
	b.ready(t, segmentFile(4))
	if err := b.pushBatch(t, segmentFile(3)); err != nil {
		t.Errorf("a filled segment before a switched one: %v", err)
	}

	b.role.set(NoRole)
	b.putFilled(t, 5)
	wantError(t, b.pushBatch(t, segmentFile(5)), ErrNoRole)
}
