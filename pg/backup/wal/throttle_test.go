package wal

import (
	"bytes"
	"context"
	"io"
	"maps"
	"net/url"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/objstore"
)

func TestThrottleLimitsMemoryAndFollowsTheBottleneck(t *testing.T) {
	throttle := newThrottle()
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	var held []reservation
	for range compressors {
		r, err := throttle.reserve(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		held = append(held, r)
	}
	held[0].shrink(16 << 20) // an incompressible segment
	if _, err := throttle.reserve(canceled); err == nil {
		t.Fatal("reserved more than the total memory")
	}
	if got, want := throttle.uploads(), 2*compressors-1; got != want {
		t.Errorf("the limit is %d after one upload had to wait, want %d", got, want)
	}
	held[1].shrink(1 << 20)
	if _, err := throttle.reserve(canceled); err != nil {
		t.Errorf("a compressed file still holds its memory: %v", err)
	}
	if throttle.reset(); throttle.uploads() != compressors {
		t.Errorf("the limit is %d after a failure", throttle.uploads())
	}
}

// distantBucket is an object store in memory whose requests take 50 ms each way. Use it with synctest.
type distantBucket struct {
	objstore.Bucket // the other methods are not used
	// truncates, if not nil, reports whether the bucket silently stores only half of an object.
	truncates func(key string) bool

	mu                sync.Mutex
	objects           map[string][]byte
	gets              int
	listed            int // objects in all listings
	puts, highestPuts int // in progress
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

func TestArchiverAdaptsToHighLatency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const files = 60
		bucket, open := newDistantBucket(t)
		a := newTestArchiver(t, Primary, func(c *ArchiverConfig) {
			c.Open = open
			c.StandbyReadsBack = func() bool { return true }
		})
		for n := range files {
			a.put(t, segmentFile(n+1), 1)
			a.ready(t, segmentFile(n+1))
		}
		for n := range files {
			if err := a.Push(t.Context(), segmentFile(n+1)); err != nil {
				t.Fatal(err)
			}
		}
		bucket.locked(func() {
			if bucket.highestPuts <= compressors || bucket.highestPuts > maxUploads {
				t.Errorf("%d concurrent uploads, want more than %d and at most %d", bucket.highestPuts, compressors, maxUploads)
			}
			if bucket.gets >= files {
				t.Errorf("the owner was read %d times for %d files", bucket.gets, files)
			}
		})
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
