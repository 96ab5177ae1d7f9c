package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net/url"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/pg/backup/objstore"
)

// fakeBuckets are the buckets of s3 URLs in these tests, by name. testscripts/stores tests the real drivers.
var fakeBuckets sync.Map

func init() {
	objstore.Register("s3", func(name string, _ url.Values) (objstore.Bucket, error) {
		store, _ := fakeBuckets.Load(name)
		return store.(*fakeStore), nil
	})
}

// inBucket returns the configuration of a repository in a new bucket.
func inBucket(t *testing.T, store *fakeStore) Config {
	name := rand.Text()
	store.objects = map[string][]byte{}
	fakeBuckets.Store(name, store)
	t.Cleanup(func() { fakeBuckets.Delete(name) })
	return Config{URL: "s3://" + name + "/prefix"}
}

func TestBucket(t *testing.T) {
	newConfig := func(t *testing.T) Config { return inBucket(t, &fakeStore{}) }
	t.Run("repository", func(t *testing.T) { testRepository(t, newConfig) })
	t.Run("a large object is uploaded in parts", func(t *testing.T) { testLargeObject(t, newConfig(t)) })
}

func testLargeObject(t *testing.T, c Config) {
	c.Compression = "none"
	r := repository(t, c)
	content := sample(3*uploadPart + 12345)
	stored := put(t, r, "wal/large", content)
	if got, err := get(r, "wal/large"); err != nil || string(got) != string(content) {
		t.Errorf("reads %d bytes, %v", len(got), err)
	}
	checkStored(t, r, stored, int64(len(content)))
}

func TestBucketWithoutConditionalWrites(t *testing.T) {
	c := inBucket(t, &fakeStore{noConditions: true})
	r := repository(t, c)
	if err := r.Claim(t.Context(), Owner{ClusterID: "1", SystemID: 1}); err != nil {
		t.Fatal(err)
	}
	e := exampleEntry(t, exampleStart)
	if err := r.Publish(t.Context(), e); err != nil {
		t.Fatal(err)
	}
	wantError(t, "a second Publish", r.Publish(t.Context(), e), ErrExists)
	wantError(t, "a claim by another cluster", r.Claim(t.Context(), Owner{ClusterID: "2", SystemID: 1}), ErrForeign)
	// A newly opened repository fails once, and then stops sending the condition.
	fresh := repository(t, c)
	wantError(t, "the first attempt", write(t.Context(), fresh, "wal/x", []byte("x"), true), ErrUnavailable)
	if err := write(t.Context(), fresh, "wal/x", []byte("x"), true); err != nil {
		t.Errorf("the second attempt: %v", err)
	}
	wantError(t, "the third attempt", write(t.Context(), fresh, "wal/x", []byte("x"), true), ErrExists)
}

func TestBucketThatFailsIsUnavailable(t *testing.T) {
	for how, failure := range map[string]error{
		"hangs": nil, "is unreachable": objstore.ErrTemporary, "denies access": objstore.ErrDenied, "is missing": objstore.ErrNoBucket,
	} {
		t.Run(how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				checkUnavailable(t, repository(t, inBucket(t, &fakeStore{outage: outage{at: "get", length: 24 * time.Hour, err: failure}})))
			})
		})
	}
}

// A connection that closes mid-object must not be reported as damage.
func TestInterruptedDownloadIsNotReportedAsDamage(t *testing.T) {
	store := &fakeStore{outage: outage{at: "second half of a download", length: time.Hour, err: io.ErrUnexpectedEOF}}
	r, content := repository(t, inBucket(t, store)), sample(20*testChunk)
	put(t, r, "wal/x", content)
	got, err := get(r, "wal/x")
	wantError(t, "Read", err, ErrUnavailable)
	if errors.Is(err, ErrDamaged) || !strings.HasPrefix(string(content), string(got)) {
		t.Errorf("after %d bytes: %v", len(got), err)
	}
}

func checkUnavailable(t *testing.T, r *Repository) {
	t.Helper()
	ctx := t.Context()
	_, err := r.Read(ctx, "wal/x")
	wantError(t, "Read", err, ErrUnavailable)
	_, err = r.Backups(ctx)
	wantError(t, "Backups", err, ErrUnavailable)
	wantError(t, "Delete", r.Delete(ctx, "wal/x.zst"), ErrUnavailable)
	wantError(t, "Claim", r.Claim(ctx, Owner{ClusterID: "1", SystemID: 1}), ErrUnavailable)
	wantError(t, "Publish", r.Publish(ctx, exampleEntry(t, exampleStart)), ErrUnavailable)
	canceled, cancel := context.WithCancel(ctx)
	cancel()
	_, err = r.Read(canceled, "wal/x")
	wantError(t, "Read with a canceled context", err, context.Canceled)
}

// Google Cloud Storage responds with the same 404 to a missing bucket as to a missing object.
func TestMissingBucketIsNotAnUnclaimedRepository(t *testing.T) {
	store := &fakeStore{outage: outage{at: "get", length: 24 * time.Hour, err: objstore.ErrNotFound}}
	r, err := Open(t.Context(), inBucket(t, store))
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if _, err := r.Owner(t.Context()); errors.Is(err, ErrNotFound) || !errors.Is(err, ErrUnavailable) {
		t.Errorf("Owner: %v, want only ErrUnavailable", err)
	}
}
