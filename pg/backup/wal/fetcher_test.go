package wal

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// newTestFetcher returns a fetcher for a new repository with segments 0 to n-1.
func newTestFetcher(t *testing.T, n int) (f *Fetcher, repo string) {
	t.Helper()
	repo = newRepository(t, systemID)
	for i := range n {
		storeFile(t, repo, segmentFile(i), segment(t, segmentFile(i), systemID, uint64(i)))
	}
	cfg := FetcherConfig{Open: opener(repo), CacheDir: filepath.Join(testenv.TempDir(t), "cache"), Logger: zerolog.Nop()}
	cfg.Workers = fixedWorkers(2)
	f, err := NewFetcher(cfg)
	if err != nil {
		t.Fatal(err)
	}
	run(t, f.Run)
	return f, repo
}

// storeFile stores any content in a repository under the name of a WAL file.
func storeFile(t *testing.T, repo, file string, content []byte) {
	t.Helper()
	storeIn(t, openRepository(t, repo), file, content)
}

// storeIn is like storeFile, but uses an open repository, which may have a key.
func storeIn(t *testing.T, r *backup.Repository, file string, content []byte) {
	t.Helper()
	name, err := backup.WALName(file)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := r.Write(t.Context(), name, content, backup.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
}

// Fetch writes an archived file to a path, as the client does.
func (f *Fetcher) Fetch(ctx context.Context, name, to string) error {
	in, err := f.Open(ctx, name)
	if err != nil {
		return err
	}
	defer in.Close()
	return writeFile(to, in)
}

// fetch fetches a file and compares its content.
func fetch(t *testing.T, f *Fetcher, name string, want []byte) {
	t.Helper()
	to := filepath.Join(testenv.TempDir(t), "RECOVERYXLOG")
	if err := f.Fetch(t.Context(), name, to); err != nil {
		t.Fatal(name, err)
	}
	got, err := os.ReadFile(to)
	if err != nil || !bytes.Equal(got, want) {
		t.Fatalf("%s has the wrong content, %d bytes (%v)", name, len(got), err)
	}
}

// cached returns the number of complete segments in the cache.
func cached(t *testing.T, f *Fetcher) (complete int) {
	t.Helper()
	entries, err := os.ReadDir(f.cfg.CacheDir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		if f, err := pg.ParseWALFile(e.Name()); err == nil && f.Kind == pg.WALSegment {
			complete++
		}
	}
	return complete
}

func TestSegmentsArePrefetchedWhenRequestedInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _ := newTestFetcher(t, 20)
		fetch(t, f, segmentFile(0), segment(t, segmentFile(0), systemID, 0))
		synctest.Wait()
		if n := cached(t, f); n > 0 {
			t.Errorf("%d segments prefetched after a single request", n)
		}
		fetch(t, f, segmentFile(1), segment(t, segmentFile(1), systemID, 1))
		synctest.Wait()
		if n := cached(t, f); n != 8 {
			t.Errorf("%d segments in a window of 8", n)
		}
		for n := 2; n < 20; n++ {
			synctest.Wait()
			if got, want := cached(t, f), min(8, 20-n); got != want {
				t.Fatalf("%d segments are prefetched before segment %d, want %d", got, n, want)
			}
			fetch(t, f, segmentFile(n), segment(t, segmentFile(n), systemID, uint64(n)))
		}
		wantError(t, f.Fetch(t.Context(), segmentFile(20), filepath.Join(testenv.TempDir(t), "x")), ErrNotFound)
		f.mu.Lock()
		defer f.mu.Unlock()
		if f.hits != 18 {
			t.Errorf("%d of 18 were prefetched", f.hits)
		}
	})
}

func TestPrefetchingPassesTheEndOnlyAfterARequestHasSucceededThere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, repo := newTestFetcher(t, 4)
		request := func(n, wantCached int) {
			t.Helper()
			fetch(t, f, segmentFile(n), segment(t, segmentFile(n), systemID, uint64(n)))
			synctest.Wait()
			if got := cached(t, f); got != wantCached {
				t.Fatalf("%d segments are prefetched after segment %d, want %d", got, n, wantCached)
			}
		}
		request(0, 0)
		request(1, 2)
		for n := 4; n < 9; n++ {
			storeFile(t, repo, segmentFile(n), segment(t, segmentFile(n), systemID, uint64(n)))
		}
		request(2, 1)
		request(3, 0)
		fetch(t, f, segmentFile(4), segment(t, segmentFile(4), systemID, 4))
		synctest.Wait()
		request(5, 3)
	})
}

func TestARecoveryTakesPrefetchedSegmentsWithoutRamd(t *testing.T) {
	const count = 30 // more than the window
	_, repo := newTestFetcher(t, count)
	cache := filepath.Join(testenv.TempDir(t), "it's shared")
	f, err := NewFetcher(FetcherConfig{Open: opener(repo), CacheDir: cache, Shared: true, Workers: fixedWorkers(2), Logger: zerolog.Nop()})
	if err != nil {
		t.Fatal(err)
	}
	run(t, f.Run)
	to := filepath.Join(testenv.TempDir(t), "RECOVERYXLOG")
	for n := range count {
		name := segmentFile(n)
		want := segment(t, name, systemID, uint64(n))
		if n < 2 { // two requests start the prefetching
			fetch(t, f, name, want)
			continue
		}
		command := strings.NewReplacer("%f", name, "%p", to).Replace(RecoveryCommand("false", "", cache))
		waitFor(t, name+" to be prefetched", func() bool { return exec.Command("sh", "-c", command).Run() == nil })
		if got, err := os.ReadFile(to); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("%s has the wrong content (%v)", name, err)
		}
	}
}

func TestUnusedPrefetchedSegmentsAreDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _ := newTestFetcher(t, 20)
		fetch(t, f, segmentFile(0), segment(t, segmentFile(0), systemID, 0))
		fetch(t, f, segmentFile(1), segment(t, segmentFile(1), systemID, 1))
		synctest.Wait()
		if n := cached(t, f); n != 8 {
			t.Fatalf("%d segments in a window of 8", n)
		}
		fetch(t, f, segmentFile(14), segment(t, segmentFile(14), systemID, 14))
		fetch(t, f, segmentFile(15), segment(t, segmentFile(15), systemID, 15))
		synctest.Wait()
		if n := cached(t, f); n != 4 {
			t.Errorf("%d segments in the cache, want only the four next ones", n)
		}
	})
}

func TestCacheIsEmptiedAtStartAndEnd(t *testing.T) {
	f, repo := newTestFetcher(t, 12)
	fetch(t, f, segmentFile(0), segment(t, segmentFile(0), systemID, 0))
	fetch(t, f, segmentFile(1), segment(t, segmentFile(1), systemID, 1))
	waitFor(t, "a full window", func() bool { return cached(t, f) == 8 })
	again, err := NewFetcher(FetcherConfig{Open: opener(repo), CacheDir: f.cfg.CacheDir, Logger: zerolog.Nop()})
	if err != nil {
		t.Fatal(err)
	}
	if n := cached(t, f); n != 0 {
		t.Errorf("%d segments remain from an earlier run", n)
	}
	stop := run(t, again.Run)
	fetch(t, again, segmentFile(0), segment(t, segmentFile(0), systemID, 0))
	fetch(t, again, segmentFile(1), segment(t, segmentFile(1), systemID, 1))
	waitFor(t, "a full window", func() bool { return cached(t, again) == 8 })
	stop()
	if left, err := os.ReadDir(f.cfg.CacheDir); err != nil || len(left) > 0 {
		t.Error(left, err)
	}
}

func TestPrefetchingIsLimitedInBytes(t *testing.T) {
	last, _ := pg.ParseWALFile("00000001000000000000003E")
	s := sequence{segmentSize: 64 << 20, last: last}
	names := s.next(8, 2)
	if len(names) != 2 || names[0] != "00000001000000000000003F" || names[1] != "000000010000000100000000" {
		t.Error(names)
	}
	if names := s.next(8, 16); len(names) != 4 {
		t.Error("with 16 workers:", names)
	}
	s.segmentSize = 1 << 30
	s.last, _ = pg.ParseWALFile("000000010000000000000003")
	if names := s.next(8, 2); len(names) != 1 || names[0] != "000000010000000100000000" {
		t.Error(names)
	}
}

func TestFetchRejectsFilesWithAWrongName(t *testing.T) {
	for _, c := range []struct {
		rule, file string
		content    []byte
		wantErr    string
	}{
		{"a segment under another name", segmentFile(1), segment(t, segmentFile(0), systemID, 1), "its WAL starts at 0/0"},
		{"a segment of another system", segmentFile(1), segment(t, segmentFile(1), systemID+1, 1), "system identifier 7300000000000000002"},
		{"a short segment", segmentFile(1), segment(t, segmentFile(1), systemID, 1)[:1<<18], "262144 bytes"},
		{"a long segment", segmentFile(1), append(segment(t, segmentFile(1), systemID, 1), 1), "1048577 bytes"},
		{"an invalid history", "00000002.history", []byte("hello\n"), "has no switchpoint"},
	} {
		t.Run(c.rule, func(t *testing.T) {
			f, repo := newTestFetcher(t, 1)
			storeFile(t, repo, c.file, c.content)
			to := filepath.Join(testenv.TempDir(t), "RECOVERYXLOG")
			err := f.Fetch(t.Context(), c.file, to)
			wantError(t, err, backup.ErrDamaged, "does not match its name", c.wantErr)
			if errors.Is(err, ErrNotFound) {
				t.Error("an invalid file is reported as missing")
			}
			if _, err := os.Stat(to); err == nil {
				t.Error("the file was written")
			}
		})
	}
}

func TestFetchRejectsADamagedSegment(t *testing.T) {
	f, repo := newTestFetcher(t, 4)
	path := filepath.Join(repo, "wal", "00000001", "0000000100000000", segmentFile(2)+".zst")
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	content[len(content)/2] ^= 1
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	fetch(t, f, segmentFile(0), segment(t, segmentFile(0), systemID, 0))
	fetch(t, f, segmentFile(1), segment(t, segmentFile(1), systemID, 1))
	wantError(t, f.Fetch(t.Context(), segmentFile(2), filepath.Join(testenv.TempDir(t), "x")), backup.ErrDamaged, segmentFile(2))
}

func TestFetchDistinguishesMissingFromUnavailable(t *testing.T) {
	f, repo := newTestFetcher(t, 1)
	to := filepath.Join(testenv.TempDir(t), "x")
	for _, name := range []string{segmentFile(5), "00000002.history", segmentFile(0) + ".00000028.backup", segmentFile(0) + ".partial"} {
		wantError(t, f.Fetch(t.Context(), name, to), ErrNotFound)
	}
	for _, name := range []string{"../../etc/passwd", "RECOVERYXLOG", ""} {
		if err := f.Fetch(t.Context(), name, to); err == nil || errors.Is(err, ErrNotFound) {
			t.Errorf("%q: %v", name, err)
		}
	}
	if err := os.Rename(repo, repo+".away"); err != nil {
		t.Fatal(err)
	}
	if err := f.Fetch(t.Context(), segmentFile(0), to); err == nil || errors.Is(err, ErrNotFound) {
		t.Error("a missing repository:", err)
	}
	if err := os.Mkdir(repo, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := f.Fetch(t.Context(), segmentFile(0), to); !errors.Is(err, errNoOwner) {
		t.Error("an empty directory instead of the repository:", err)
	}
	if err := os.Remove(repo); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(repo+".away", repo); err != nil {
		t.Fatal(err)
	}
	if err := f.Fetch(t.Context(), segmentFile(0), to); err != nil {
		t.Error(err)
	}
}

func TestConcurrentFetches(t *testing.T) {
	f, _ := newTestFetcher(t, 16)
	var want [][]byte
	for n := range 16 {
		want = append(want, segment(t, segmentFile(n), systemID, uint64(n)))
	}
	var all sync.WaitGroup
	for range 4 {
		all.Go(func() {
			for n := range 16 {
				file, err := f.Open(context.Background(), segmentFile(n))
				if err != nil {
					t.Error(err)
					return
				}
				content, err := io.ReadAll(file)
				file.Close()
				if err != nil || !bytes.Equal(content, want[n]) {
					t.Error("wrong content:", err)
				}
			}
		})
	}
	all.Wait()
}
