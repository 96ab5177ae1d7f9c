package wal

import (
	"bytes"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/pgtest"
)

func wantStored(t *testing.T, a *testArchiver, file string, want []byte) {
	t.Helper()
	r, err := a.cfg.Open(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	name, _ := backup.WALName(file)
	in, err := r.Read(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	if got, err := io.ReadAll(in); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the repository has other content for %s: %v", file, err)
	}
}

func TestAStandbyLeavesTheIntactCopyInTheArchive(t *testing.T) {
	file := segmentFile(3)
	intact := pgtest.Segment(file, systemID, time.Now())
	invalid := slices.Clone(intact)
	invalid[70]++
	history := []byte("1\t0/300000\tno recovery target specified\n")
	for _, c := range []struct {
		rule, file          string
		stored, local, want []byte
		truncated           bool
	}{
		{"a truncated segment", file, intact, intact, intact, true},
		{"a truncated history", "00000002.history", history, history, history, true},
		{"the primary's disk has damaged a record", file, invalid, intact, intact, false},
		{"the standby's disk has", file, intact, invalid, intact, false},
		{"another segment under its name", file, pgtest.Segment(segmentFile(2), systemID, time.Now()), intact, intact, false},
		{"other valid WAL", file, intact, pgtest.Segment(file, systemID, time.Unix(1e9, 0)), intact, false},
	} {
		t.Run(c.rule, func(t *testing.T) {
			b := newTestArchiver(t, Standby)
			storeFile(t, b.repo, c.file, c.stored)
			if c.truncated {
				truncateObject(t, b.repo, c.file, half)
			}
			b.write(t, c.file, c.local)
			if err := b.Push(t.Context(), c.file); err != nil {
				t.Fatal(err)
			}
			wantStored(t, b, c.file, c.want)
		})
	}
}

func TestAStandbyWithoutTheKeyKeepsItsWALAndReplacesNothing(t *testing.T) {
	repo := newRepository(t, systemID)
	var primary, keyless, otherKey testArchiver
	primary.open(t, Primary, repo, func(c *ArchiverConfig) { c.Open = keyedOpener(t, repo) })
	keyless.open(t, Standby, repo)
	otherKey.open(t, Standby, repo, func(c *ArchiverConfig) { c.Open = keyedOpener(t, repo) })
	err := primary.repository.use(t.Context(), func(r *cachedRepository) error { return r.VerifyKey(t.Context()) })
	if err != nil {
		t.Fatal(err)
	}
	primary.put(t, segmentFile(3), 1)
	if err := primary.Push(t.Context(), segmentFile(3)); err != nil {
		t.Fatal(err)
	}
	for _, standby := range []*testArchiver{&keyless, &otherKey} {
		standby.put(t, segmentFile(3), 1)
		wantError(t, standby.Push(t.Context(), segmentFile(3)), backup.ErrKey)
	}
	wantStored(t, &primary, segmentFile(3), segment(t, segmentFile(3), systemID, 1))
}

func TestASingleNodeKeepsWALUntilItReadsBackOrSpaceIsShort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bucket, open := newDistantBucket(t)
		var faults, unread atomic.Int64
		var short atomic.Bool
		bucket.truncates = func(key string) bool { return strings.HasPrefix(key, "wal/") && faults.Add(-1) >= 0 }
		a := newTestArchiver(t, Primary, func(c *ArchiverConfig) {
			c.Open = open
			c.ShortOfSpace = short.Load
			c.Unread = func(string, error) { unread.Add(1) }
		})
		push := func(n int) error {
			a.put(t, segmentFile(n), 1)
			return a.Push(t.Context(), segmentFile(n))
		}
		faults.Store(1)
		if err := push(1); err != nil {
			t.Fatal(err)
		}
		wantStored(t, a, segmentFile(1), segment(t, segmentFile(1), systemID, 1))

		faults.Store(100)
		wantError(t, push(2), backup.ErrDamaged)
		short.Store(true)
		if err := push(2); err != nil || unread.Load() != 1 {
			t.Errorf("without space: %v, and %d unread files", err, unread.Load())
		}
		faults.Store(0)
		if err := push(3); err != nil || unread.Load() != 1 {
			t.Errorf("without space, but with a working store: %v, and %d unread files", err, unread.Load())
		}
	})
}
