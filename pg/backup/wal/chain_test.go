package wal

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// truncateObject changes the size of the object that stores a file.
func truncateObject(t *testing.T, repo, file string, size func(int64) int64) {
	t.Helper()
	name, err := backup.WALName(file)
	if err != nil {
		t.Fatal(err)
	}
	object, err := openRepository(t, repo).Stat(t.Context(), name)
	if err == nil {
		err = os.Truncate(filepath.Join(repo, object.Stored), size(object.Size))
	}
	if err != nil {
		t.Fatal(err)
	}
}

func half(size int64) int64 { return size / 2 }

func TestTruncatedObjectIsQuarantinedAndUploadedAgain(t *testing.T) {
	sizes := map[string]func(int64) int64{
		"empty": func(int64) int64 { return 0 }, "half": half, "last byte": func(size int64) int64 { return size - 1 },
	}
	files := map[string][]byte{
		segmentFile(3):              segment(t, segmentFile(3), systemID, 1),
		segmentFile(4) + ".partial": segment(t, segmentFile(4), systemID, 1),
		"00000002.history":          []byte("1\t0/300000\tno recovery target specified\n"),
	}
	for _, encrypted := range []bool{false, true} {
		for name, size := range sizes {
			t.Run(fmt.Sprintf("%s, encrypted %t", name, encrypted), func(t *testing.T) {
				repo := newRepository(t, systemID)
				open := opener(repo)
				if encrypted {
					open = keyedOpener(t, repo)
				}
				b := &testArchiver{}
				b.open(t, Primary, repo, func(c *ArchiverConfig) { c.Open = open })
				f, err := NewFetcher(FetcherConfig{Open: open, CacheDir: filepath.Join(testenv.TempDir(t), "cache"), Logger: zerolog.Nop()})
				if err != nil {
					t.Fatal(err)
				}
				for file, content := range files {
					b.write(t, file, content)
					if err := b.Push(t.Context(), file); err != nil {
						t.Fatal(err)
					}
					truncateObject(t, repo, file, size)
					if err := b.Push(t.Context(), file); err != nil {
						t.Fatal(err)
					}
					fetch(t, f, file, content)
				}
				if kept := names(t, repo, "refused/"); len(kept) != len(files) {
					t.Errorf("quarantined: %v", kept)
				}
			})
		}
	}
}

func TestVerifyChain(t *testing.T) {
	repo := newRepository(t, systemID)
	r, e := openRepository(t, repo), entries(t, "1:2-3")[0]
	storeFile(t, repo, "00000002.history", []byte(historyTexts(t, "2<1:5")[2]))
	for _, file := range segments(t, "1:2-4 2:5-9") {
		storeFile(t, repo, file, segment(t, file, systemID, 1))
	}
	window, err := FindRecoveryWindow(t.Context(), r, e)
	if err != nil {
		t.Fatal(err)
	}
	verify := func(limit time.Duration) Chain {
		t.Helper()
		chain, err := VerifyChain(t.Context(), r, e, window, Target{}, limit)
		if err != nil {
			t.Fatal(err)
		}
		return chain
	}
	truncateObject(t, repo, segmentFile(2), half)
	if c := verify(0); c.Damage != nil || c.To != 10<<20 || c.Unread != 0 {
		t.Errorf("with damage before the end of the backup: %+v", c)
	}
	if c := verify(time.Nanosecond); c.To != 7<<20 || c.Unread != 3 {
		t.Errorf("with an expired time limit: %+v", c)
	}
	intact := verify(0)
	truncateObject(t, repo, pg.SegmentName(2, 8, 1<<20), half)
	if c, err := intact.Repeat(t.Context(), r, e, window, Target{}, 0); err != nil || c.To != intact.To {
		t.Errorf("with an unchanged listing, a segment was read again: %+v, %v", c, err)
	}
	if window, err = FindRecoveryWindow(t.Context(), r, e); err != nil {
		t.Fatal(err)
	}
	if c, err := intact.Repeat(t.Context(), r, e, window, Target{}, 0); err != nil || c.Damage == nil {
		t.Errorf("a changed object was not read again: %+v, %v", c, err)
	}
	if c := verify(0); !errors.Is(c.Damage, backup.ErrDamaged) || c.To != 8<<20 {
		t.Errorf("with a truncated object: %+v", c)
	}
	storeFile(t, repo, segmentFile(4), segment(t, segmentFile(4), systemID, 1)[:1<<19])
	if c := verify(0); !errors.Is(c.Damage, backup.ErrDamaged) || c.To != 4<<20 {
		t.Errorf("with an intact object of a short segment: %+v", c)
	}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if c, err := VerifyChain(canceled, r, e, window, Target{}, 0); err == nil || c.Damage != nil {
		t.Errorf("without access to the repository: %+v, %v", c, err)
	}
}

func TestVerifyChainLeavesSegmentsWithoutAKeyUnread(t *testing.T) {
	repo := newRepository(t, systemID)
	r, e := openRepository(t, repo), entries(t, "1:2-3")[0]
	keyed, err := keyedOpener(t, repo)(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range segments(t, "1:2-4") {
		storeIn(t, r, file, segment(t, file, systemID, 1))
	}
	for _, file := range segments(t, "1:5-6") {
		storeIn(t, keyed, file, segment(t, file, systemID, 1))
	}
	window, err := FindRecoveryWindow(t.Context(), r, e)
	if err != nil {
		t.Fatal(err)
	}
	c, err := VerifyChain(t.Context(), r, e, window, Target{}, 0)
	if err != nil || c.Damage != nil || !errors.Is(c.KeyError, backup.ErrKey) || c.To != 5<<20 || c.Unread != 2 {
		t.Errorf("VerifyChain() = %+v, %v; want ErrKey at segment 5 and two unread segments", c, err)
	}
}

func TestScanFindsTheLastCommitOfPostgreSQL(t *testing.T) {
	s := newServer(t).start(t, "track_commit_timestamp=on")
	s.sql(t, "CREATE TABLE t (n int)")
	for name, transaction := range map[string]string{
		"short commit record": "INSERT INTO t VALUES (1)",
		// The invalidation messages of these tables fill several pages.
		"long commit record": "DO $$ BEGIN FOR i IN 1..50 LOOP EXECUTE format('CREATE TABLE t%s (n int)', i); END LOOP; " +
			"INSERT INTO t VALUES (2); END $$",
	} {
		t.Run(name, func(t *testing.T) {
			s.sql(t, "SELECT pg_switch_wal()::text")
			s.sql(t, transaction)
			file := s.sql(t, "SELECT pg_walfile_name(pg_switch_wal())")
			content, err := os.ReadFile(filepath.Join(s.wal(), file))
			if err != nil {
				t.Fatal(err)
			}
			micros, err := strconv.ParseInt(s.sql(t,
				"SELECT (extract(epoch FROM timestamp)::numeric * 1e6)::bigint::text FROM pg_last_committed_xact()"), 10, 64)
			if err != nil {
				t.Fatal(err)
			}
			committed := time.UnixMicro(micros)
			var found segmentSummary
			err = (&recordScanner{visit: found.add}).scan(bytes.NewReader(content), file, s.systemID(t))
			if err != nil || !found.lastTransaction.Time.Equal(committed) {
				t.Fatalf("found %+v, %v; want a commit at %s", found, err, committed)
			}
			for target, want := range map[Target]bool{
				{Time: committed.Add(-time.Microsecond)}: true, {Time: committed}: false,
				{LSN: found.lastTransaction.End}: true, {LSN: found.end + 1}: false, {}: false,
			} {
				if got := found.reaches(target); got != want {
					t.Errorf("reaches %+v: %t", target, got)
				}
			}
		})
	}
}
