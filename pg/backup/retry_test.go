package backup

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/pg/backup/objstore"
)

// outage describes how a fakeStore fails.
type outage struct {
	at     string // the operation that triggers the outage
	length time.Duration
	// applied means that the operation takes effect, and only its response is lost.
	applied bool
	// err is returned by all operations during the outage. If it is nil, they hang until they are canceled.
	err error
}

// fakeStore is an in-memory objstore.Bucket with one outage. It responds to retried requests as MinIO does.
type fakeStore struct {
	outage outage
	// noConditions makes it reject conditional writes, as old S3 servers do.
	noConditions bool

	mu      sync.Mutex
	objects map[string][]byte
	ends    time.Time // zero before the outage
}

// do performs an operation unless the store is unavailable.
func (s *fakeStore) do(ctx context.Context, operation string, effect func() error) error {
	s.mu.Lock()
	if s.ends.IsZero() && operation == s.outage.at {
		s.ends = time.Now().Add(s.outage.length)
		if s.outage.applied {
			_ = effect()
		}
	}
	if !time.Now().Before(s.ends) {
		defer s.mu.Unlock()
		return effect()
	}
	s.mu.Unlock()
	if s.outage.err == nil {
		<-ctx.Done()
		return ctx.Err()
	}
	return s.outage.err
}

func (s *fakeStore) create(key string, content []byte, ifAbsent bool) error {
	if ifAbsent && s.noConditions {
		return objstore.ErrNoConditions
	}
	if _, exists := s.objects[key]; exists && ifAbsent {
		return objstore.ErrExists
	}
	s.objects[key] = bytes.Clone(content)
	return nil
}

func (s *fakeStore) Close() {}

func (s *fakeStore) Put(ctx context.Context, key string, content []byte, o objstore.WriteOptions) error {
	return s.do(ctx, "put", func() error { return s.create(key, content, o.IfAbsent) })
}

func (s *fakeStore) Delete(ctx context.Context, key string) error {
	return s.do(ctx, "delete", func() error { delete(s.objects, key); return nil })
}

func (s *fakeStore) List(ctx context.Context, prefix, _ string) (found []objstore.Object, _ string, err error) {
	err = s.do(ctx, "list", func() error {
		for key, content := range s.objects {
			if strings.HasPrefix(key, prefix) {
				found = append(found, objstore.Object{Key: key, Size: int64(len(content)), At: time.Now()})
			}
		}
		return nil
	})
	return found, "", err
}

func (s *fakeStore) Get(ctx context.Context, key string, _ objstore.Range) (io.ReadCloser, error) {
	d := &fakeDownload{ctx: ctx, store: s}
	return io.NopCloser(d), s.do(ctx, "get", func() error {
		content, exists := s.objects[key]
		if !exists {
			return objstore.ErrNotFound
		}
		d.content = bytes.NewReader(content)
		return nil
	})
}

type fakeDownload struct {
	ctx     context.Context
	store   *fakeStore
	content *bytes.Reader
}

func (d *fakeDownload) Read(p []byte) (n int, err error) {
	operation := "first half of a download"
	if int64(d.content.Len()) < d.content.Size()/2 {
		operation = "second half of a download"
	}
	err = d.store.do(d.ctx, operation, func() (err error) { n, err = d.content.Read(p); return err })
	return n, err
}

func (s *fakeStore) Begin(ctx context.Context, key string, o objstore.WriteOptions) (objstore.Upload, error) {
	u := &fakeUpload{store: s, key: key, ifAbsent: o.IfAbsent, parts: map[int][]byte{}}
	return u, s.do(ctx, "begin", func() error { return nil })
}

type fakeUpload struct {
	store    *fakeStore
	key      string
	ifAbsent bool
	parts    map[int][]byte // nil after the completion
}

func (u *fakeUpload) Cancel(context.Context) error { return nil }

func (u *fakeUpload) Send(ctx context.Context, number int, part []byte) error {
	return u.store.do(ctx, "send", func() error { u.parts[number] = bytes.Clone(part); return nil })
}

func (u *fakeUpload) Finish(ctx context.Context, number int, last []byte) error {
	return u.store.do(ctx, "finish", func() error {
		if u.parts == nil && u.ifAbsent {
			return objstore.ErrExists
		}
		if u.parts == nil {
			return objstore.ErrNoUpload
		}
		u.parts[number] = last
		var content []byte
		for _, n := range slices.Sorted(maps.Keys(u.parts)) {
			content = append(content, u.parts[n]...)
		}
		u.parts = nil
		return u.store.create(u.key, content, u.ifAbsent)
	})
}

const testRetryFor = 15 * time.Minute

// withOutage returns a repository with retries enabled, whose store has the given outage.
func withOutage(t *testing.T, o outage) (*Repository, *fakeStore) {
	t.Helper()
	store := &fakeStore{outage: o, objects: map[string][]byte{}}
	b := &bucket{location: "s3://fake", client: retryingClient{store, Retry{For: testRetryFor}}}
	r := repository(t, Config{URL: "file:///unused", Compression: "none"})
	r.store, r.codec.chunk = b, 1<<20
	return r, store
}

func write(ctx context.Context, r *Repository, name string, content []byte, ifAbsent bool) error {
	_, err := r.Write(ctx, name, content, CreateOptions{IfAbsent: ifAbsent})
	return err
}

func TestEveryOperationSurvivesATenMinuteOutage(t *testing.T) {
	small, large := sample(5000), sample(uploadPart+1)
	for _, c := range []struct {
		at                string
		content           []byte
		applied, ifAbsent bool
	}{
		{at: "list", content: small},
		{at: "put", content: small, ifAbsent: true},
		{at: "put", content: small, ifAbsent: true, applied: true},
		{at: "begin", content: large},
		{at: "send", content: large},
		{at: "finish", content: large},
		{at: "finish", content: large, applied: true},
		{at: "finish", content: large, applied: true, ifAbsent: true},
		{at: "get", content: small},
		{at: "second half of a download", content: large},
		{at: "delete", content: small, applied: true},
	} {
		for how, failure := range map[string]error{"fails": objstore.ErrTemporary, "hangs": nil} {
			t.Run(fmt.Sprintf("%s %s, applied %t, IfAbsent %t", c.at, how, c.applied, c.ifAbsent), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					began := time.Now()
					r, _ := withOutage(t, outage{at: c.at, length: 10 * time.Minute, applied: c.applied, err: failure})
					if err := write(t.Context(), r, "wal/x", c.content, c.ifAbsent); err != nil {
						t.Fatal(err)
					}
					if got, err := get(r, "wal/x"); err != nil || !bytes.Equal(got, c.content) {
						t.Errorf("read %d bytes, %v", len(got), err)
					}
					if err := r.Delete(t.Context(), "wal/x.zst"); err != nil {
						t.Error(err)
					}
					if time.Since(began) < 10*time.Minute {
						t.Error("the outage did not happen")
					}
				})
			})
		}
	}
}

func TestRetriesAreBounded(t *testing.T) {
	for _, c := range []struct {
		rule     string
		failure  error
		timeout  time.Duration
		want     error
		min, max time.Duration
	}{
		{"they stop after Retry.For", objstore.ErrTemporary, time.Hour, ErrUnavailable, testRetryFor, testRetryFor + maxRetryDelay},
		{"they stop immediately after a permanent error", objstore.ErrDenied, time.Hour, ErrUnavailable, 0, 0},
		{"they stop when the context expires", objstore.ErrTemporary, time.Minute, context.DeadlineExceeded, time.Minute, time.Minute},
	} {
		t.Run(c.rule, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, _ := withOutage(t, outage{at: "put", length: 24 * time.Hour, err: c.failure})
				ctx, cancel := context.WithTimeout(t.Context(), c.timeout)
				defer cancel()
				began := time.Now()
				wantError(t, "write", write(ctx, r, "wal/x", []byte("x"), true), c.want)
				if took := time.Since(began); took < c.min || took > c.max {
					t.Errorf("after %s, want %s to %s", took, c.min, c.max)
				}
			})
		})
	}
}

func TestWithoutRetryDoesNotWaitForTheStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := withOutage(t, outage{at: "list", length: time.Minute, err: objstore.ErrTemporary})
		began := time.Now()
		wantError(t, "DeleteBackup", r.DeleteBackup(WithoutRetry(t.Context()), "20260101T020000Z-nightly"), ErrUnavailable)
		if took := time.Since(began); took != 0 {
			t.Errorf("waited for %s", took)
		}
	})
}

func TestCommitDetectsAnObjectOfAnotherWriter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, store := withOutage(t, outage{at: "put", length: 10 * time.Minute, err: objstore.ErrTemporary})
		time.AfterFunc(time.Minute, func() {
			store.mu.Lock()
			defer store.mu.Unlock()
			store.objects["wal/x.zst"] = []byte("other")
		})
		wantError(t, "write", write(t.Context(), r, "wal/x", []byte("own"), true), ErrExists)
	})
}

func TestDownloadDoesNotContinueInAReplacedObject(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, store := withOutage(t, outage{at: "second half of a download", length: 10 * time.Minute, err: objstore.ErrTemporary})
		store.objects["x"] = bytes.Repeat([]byte("a"), 1<<20)
		time.AfterFunc(time.Minute, func() {
			store.mu.Lock()
			defer store.mu.Unlock()
			store.objects["x"] = bytes.Repeat([]byte("b"), 1<<20)
		})
		stored, err := r.ReadStored(t.Context(), "x")
		if err != nil {
			t.Fatal(err)
		}
		defer stored.Close()
		_, err = io.Copy(io.Discard, stored)
		wantError(t, "Read", err, errReplaced)
	})
}

// gatheringStore accepts parts only once a number of them are in flight.
type gatheringStore struct {
	*fakeStore
	gathered *sync.WaitGroup
}

func (s gatheringStore) Begin(ctx context.Context, key string, o objstore.WriteOptions) (objstore.Upload, error) {
	u, err := s.fakeStore.Begin(ctx, key, o)
	return gatheringUpload{u, s.gathered}, err
}

type gatheringUpload struct {
	objstore.Upload
	gathered *sync.WaitGroup
}

func (u gatheringUpload) Send(ctx context.Context, number int, part []byte) error {
	u.gathered.Done()
	u.gathered.Wait()
	return u.Upload.Send(ctx, number, part)
}

// With fewer concurrent uploads, synctest reports a deadlock.
func TestEachWorkerUploadsAPart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const workers = 4
		r, store := withOutage(t, outage{})
		var gathered sync.WaitGroup
		gathered.Add(workers)
		r.store = &bucket{location: "s3://fake", client: retryingClient{Bucket: gatheringStore{store, &gathered}}}
		if _, err := r.Write(t.Context(), "wal/x", make([]byte, workers*uploadPart+1), CreateOptions{Workers: workers}); err != nil {
			t.Fatal(err)
		}
	})
}
