package wal

import (
	"bytes"
	"context"
	"errors"
	"io"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/objstore"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

func TestThrottleLimitsMemoryAndFollowsTheBottleneck(t *testing.T) {
	const segmentSize = 4 << 20
	workers := 4
	throttle := &throttle{workers: func() int { return workers }}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	reserveAll := func() (held []reservation) {
		for {
			r, err := throttle.reserveUpload(canceled, segmentSize)
			if err != nil {
				return held
			}
			held = append(held, r)
		}
	}
	lowest := throttle.uploads()
	held := reserveAll()
	if len(held) != 4 {
		t.Fatalf("%d reservations of 12 MB fit into 48 MB", len(held))
	}
	if got, want := throttle.uploads(), lowest+4-1; got != want {
		t.Errorf("the limit is %d after one upload had to wait, want %d", got, want)
	}
	held[0].shrink(segmentSize)
	held[1].shrink(segmentSize)
	if len(reserveAll()) != 0 {
		t.Error("incompressible files have released their buffers")
	}
	held[2].shrink(1 << 20)
	if len(reserveAll()) != 1 {
		t.Error("a compressed file still holds its memory")
	}
	if throttle.reset(); throttle.uploads() != lowest {
		t.Errorf("the limit is %d after a failure, want %d", throttle.uploads(), lowest)
	}

	workers = 16
	if got := len(reserveAll()); got != 16 {
		t.Errorf("%d reservations of 12 MB fit into 192 MB", got)
	}
	workers = 1
	if _, err := throttle.reserveUpload(canceled, 1<<30); err != nil {
		t.Errorf("one worker cannot upload the largest segment: %v", err)
	}
}

// distantBucket is an object store in memory whose requests take 50 ms each way. Use it with synctest.
type distantBucket struct {
	objstore.Bucket // the other methods are not used
	// truncates, if not nil, reports whether the bucket silently stores only half of an object.
	truncates func(key string) bool

	mu                      sync.Mutex
	objects                 map[string][]byte
	gets                    int
	listed                  int // objects in all listings
	puts, highestPuts       int // in progress
	activeGets, highestGets int // of WAL, in progress
}

var distantBuckets sync.Map // of *distantBucket, by name

func init() {
	objstore.Register("s3", func(name string, _ url.Values) (objstore.Bucket, error) {
		b, _ := distantBuckets.Load(name)
		return b.(*distantBucket), nil
	})
}

func newDistantBucket(t *testing.T) (*distantBucket, func(context.Context) (*backup.Repository, error)) {
	b := &distantBucket{objects: map[string][]byte{}}
	distantBuckets.Store(t.Name(), b)
	open := func(ctx context.Context) (*backup.Repository, error) {
		return backup.Open(ctx, backup.Config{URL: "s3://" + t.Name()})
	}
	r, err := open(t.Context())
	if err == nil {
		err = r.Claim(t.Context(), backup.Owner{ClusterID: "c1", SystemID: systemID})
	}
	if err != nil {
		t.Fatal(err)
	}
	return b, open
}

func (b *distantBucket) request(serve func()) {
	time.Sleep(50 * time.Millisecond)
	b.locked(serve)
	time.Sleep(50 * time.Millisecond)
}

func (b *distantBucket) locked(f func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	f()
}

func (b *distantBucket) Put(_ context.Context, key string, content []byte, _ objstore.WriteOptions) error {
	b.locked(func() { b.puts++; b.highestPuts = max(b.highestPuts, b.puts) })
	if b.truncates != nil && b.truncates(key) {
		content = content[:len(content)/2]
	}
	b.request(func() { b.objects[key] = bytes.Clone(content) })
	b.locked(func() { b.puts-- })
	return nil
}

func (b *distantBucket) Get(_ context.Context, key string, _ objstore.Range) (io.ReadCloser, error) {
	if strings.Contains(key, "wal/") {
		b.locked(func() { b.activeGets++; b.highestGets = max(b.highestGets, b.activeGets) })
		defer b.locked(func() { b.activeGets-- })
	}
	var content []byte
	b.request(func() { b.gets++; content = b.objects[key] })
	if content == nil {
		return nil, objstore.ErrNotFound
	}
	return io.NopCloser(bytes.NewReader(content)), nil
}

func (b *distantBucket) List(_ context.Context, prefix, _ string) (found []objstore.Object, next string, err error) {
	b.request(func() {
		for key := range maps.Keys(b.objects) {
			if strings.HasPrefix(key, prefix) {
				found = append(found, objstore.Object{Key: key})
			}
		}
		b.listed += len(found)
	})
	return found, "", nil
}

func (b *distantBucket) Close() {}

func TestArchiverAdaptsToHighLatencyAndToTheWorkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const files = 60
		bucket, open := newDistantBucket(t)
		var workers atomic.Int64
		workers.Store(1)
		a := newTestArchiver(t, Primary, func(c *ArchiverConfig) {
			c.Open = open
			c.StandbyReadsBack = func() bool { return true }
			c.Workers = func() int { return int(workers.Load()) }
		})
		archive := func(first, moreThan, atMost int) {
			for n := range files {
				a.put(t, segmentFile(first+n), 1)
				a.ready(t, segmentFile(first+n))
			}
			for n := range files {
				if err := a.Push(t.Context(), segmentFile(first+n)); err != nil {
					t.Fatal(err)
				}
			}
			bucket.locked(func() {
				if bucket.highestPuts <= moreThan || bucket.highestPuts > atMost {
					t.Errorf("%d concurrent uploads with %d workers, want more than %d and at most %d",
						bucket.highestPuts, workers.Load(), moreThan, atMost)
				}
				if bucket.gets >= files {
					t.Errorf("the owner was read %d times for %d files", bucket.gets, files)
				}
				bucket.gets = 0
			})
		}
		archive(1, 2, 16)
		workers.Store(16)
		archive(1+files, 16, 16*16)
	})
}

func TestPrefetchingFollowsTheWorkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bucket, open := newDistantBucket(t)
		r, err := open(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for n := range 30 {
			storeIn(t, r, segmentFile(n), segment(t, segmentFile(n), systemID, 1))
		}
		var workers atomic.Int64
		f, err := NewFetcher(FetcherConfig{
			Open: open, CacheDir: filepath.Join(testenv.TempDir(t), "cache"), Logger: zerolog.Nop(),
			Workers: func() int { return int(workers.Load()) },
		})
		if err != nil {
			t.Fatal(err)
		}
		run(t, f.Run)
		workers.Store(1)
		fetch(t, f, segmentFile(0), segment(t, segmentFile(0), systemID, 1))
		fetch(t, f, segmentFile(1), segment(t, segmentFile(1), systemID, 1))
		for i, test := range []struct{ workers, downloads int }{{1, 2}, {5, 10}} {
			time.Sleep(5 * time.Second)
			bucket.locked(func() { bucket.highestGets = 0 })
			workers.Store(int64(test.workers))
			// These segments are in the cache, so the requests themselves download nothing.
			for n := 2 + 3*i; n < 5+3*i; n++ {
				fetch(t, f, segmentFile(n), segment(t, segmentFile(n), systemID, 1))
			}
			time.Sleep(5 * time.Second)
			bucket.locked(func() {
				if bucket.highestGets != test.downloads {
					t.Errorf("%d concurrent downloads with %d workers, want %d", bucket.highestGets, test.workers, test.downloads)
				}
			})
		}
	})
}

func TestARepositoryReceivesBatchesUpToADamagedFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const damaged = 20
		bucket, openTarget := newDistantBucket(t)
		files := segments(t, "1:1-30")
		repo := newRepository(t, systemID)
		for i, file := range files {
			if i == damaged {
				storeFile(t, repo, file, []byte("no segment"))
			} else {
				storeFile(t, repo, file, segment(t, file, systemID, 1))
			}
		}
		offsite := Destination{"offsite", "s3://offsite"}
		err := writePosition(t.Context(), openRepository(t, repo), offsite, position{From: files[0]}, backup.CreateOptions{})
		dataDir := testenv.TempDir(t)
		if err := errors.Join(err, os.Mkdir(filepath.Join(dataDir, "base"), 0o700)); err != nil {
			t.Fatal(err)
		}
		s := newSender(ForwarderConfig{
			Open: opener(repo), Role: func() Role { return Primary }, DataDir: func() string { return dataDir },
			OpenDestination: func(ctx context.Context, _ string, _ bool) (*backup.Repository, error) { return openTarget(ctx) },
			Term:            func() uint64 { return 0 }, Workers: fixedWorkers(3), ListInterval: time.Hour, Logger: zerolog.Nop(),
		}, offsite)

		wantError(t, s.drain(t.Context(), func() bool { return true }), backup.ErrDamaged, files[damaged])
		// The first upload of a batch can be ahead of the others, which share the next check of the owner.
		if bucket.highestPuts != 5 && bucket.highestPuts != 6 {
			t.Errorf("%d concurrent uploads with 3 workers, want 5 or 6", bucket.highestPuts)
		}
		if got := s.state(); got.Last != files[damaged-1] || got.Backlog != len(files)-damaged {
			t.Errorf("the state is %+v, want all files before %s sent", got, files[damaged])
		}
		for i, file := range files {
			isStored := slices.ContainsFunc(slices.Collect(maps.Keys(bucket.objects)), func(key string) bool {
				return strings.Contains(key, file)
			})
			if isStored != (i < damaged) {
				t.Errorf("the destination has %s: %t", file, isStored)
			}
		}
	})
}

func TestOwnerCheckIgnoresAReadThatBeganEarlier(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bucket, open := newDistantBucket(t)
		cache := newRepositoryCache(open)
		defer cache.close()
		err := cache.use(t.Context(), func(r *cachedRepository) error {
			earlier := make(chan error, 1)
			go func() { earlier <- r.checkOwner(t.Context()) }()
			time.Sleep(75 * time.Millisecond) // the response is in transit
			bucket.locked(func() { clear(bucket.objects) })
			defer func() {
				if err := <-earlier; err != nil {
					t.Error(err)
				}
			}()
			return r.checkOwner(t.Context())
		})
		wantError(t, err, errNoOwner)
	})
}
