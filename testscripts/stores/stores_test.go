// Package stores tests backup repositories and the drivers of pg/backup/objstore against third-party object stores. Run
// it with "make test-integration AREA=stores".
package stores

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/objstore"
	_ "github.com/ramhq/ram/pg/backup/objstore/azure"
	_ "github.com/ramhq/ram/pg/backup/objstore/gcs"
	_ "github.com/ramhq/ram/pg/backup/objstore/s3"
	"github.com/ramhq/ram/testscripts/harness/s3server"
)

// part is the size of the parts of an upload.
const part = 8 << 20

var rules = []struct {
	name string
	test func(*testing.T, location)
}{
	{"objects of any size are read back", testRoundTrip},
	{"a missing object is not found", testMissingObject},
	{"a missing bucket is unavailable", testMissingBucket},
	{"the first of two conditional writes wins", testConditionalWrite},
	{"an aborted upload leaves no object", testAbort},
	{"a listing has several pages", testPages},
	{"a wrong signature is not retried", testWrongSignature},
	{"server errors are retried", testServerErrors},
	{"an upload continues after an outage", testOutage},
	{"the response to a completion may be lost", testLostCompletion},
	{"an interrupted download is resumed", testResume},
	{"single blocks of an incremental backup are read by range", testBlocks},
}

func TestStores(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	s3server.Setenv(t)
	t.Setenv("AZURE_STORAGE_ACCOUNT", azureAccount)
	t.Setenv("AZURE_STORAGE_KEY", azureKey)
	for _, s := range stores {
		front := newProxy(t)
		if strings.HasPrefix(s.url, "gs:") {
			t.Setenv("STORAGE_EMULATOR_HOST", front.address)
		}
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			front.target.Store(&url.URL{Scheme: "http", Host: s.start(t, front.address)})
			for i, rule := range rules {
				t.Run(rule.name, func(t *testing.T) {
					defer front.fault.Store(nil)
					rule.test(t, location{store: s, proxy: front, path: fmt.Sprintf("%s/rule/%d", bucket, i)})
				})
			}
		})
	}
}

// proxy passes requests to a store, and injects faults.
type proxy struct {
	address string
	target  atomic.Pointer[url.URL]
	fault   atomic.Pointer[fault]
}

// fault handles a request instead of the store. It may forward the request to store.
type fault func(w http.ResponseWriter, r *http.Request, store http.Handler)

func newProxy(t *testing.T) *proxy {
	p := &proxy{}
	store := &httputil.ReverseProxy{ErrorLog: log.New(io.Discard, "", 0), Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(p.target.Load())
		r.Out.Host = r.In.Host // the signature covers the Host header
	}}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if f := p.fault.Load(); f != nil {
			(*f)(w, r, store)
			return
		}
		store.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	p.address = server.Listener.Addr().String()
	return p
}

func (p *proxy) inject(f fault) { p.fault.Store(&f) }

// location is an empty prefix in a store.
type location struct {
	store
	*proxy
	path string
}

func (p location) open(t *testing.T, retry backup.Retry) *backup.Repository {
	t.Helper()
	r, err := backup.Open(t.Context(),
		backup.Config{URL: fmt.Sprintf(p.url, p.path, p.address), Compression: "none", Retry: retry})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close() })
	return r
}

func sample(size int) []byte {
	content := make([]byte, size)
	rand.NewChaCha8([32]byte{1}).Read(content)
	return content
}

// begin writes an object without committing it.
func begin(t testing.TB, r *backup.Repository, name string, content []byte, ifAbsent bool) *backup.Writer {
	t.Helper()
	w, err := r.Create(t.Context(), name, backup.CreateOptions{IfAbsent: ifAbsent})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.Abort)
	if _, err := w.Write(content); err != nil {
		t.Fatal(err)
	}
	return w
}

func commit(t testing.TB, w *backup.Writer) backup.Stored {
	t.Helper()
	stored, err := w.Commit()
	if err != nil {
		t.Fatal(err)
	}
	return stored
}

func wantContent(t testing.TB, r *backup.Repository, name string, want []byte) {
	t.Helper()
	object, err := r.Read(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	defer object.Close()
	if got, err := io.ReadAll(object); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%s: read %d bytes, want %d: %v", name, len(got), len(want), err)
	}
}

func wantError(t *testing.T, call string, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("%s: %v; want %v", call, err, want)
	}
}

func names(t *testing.T, r *backup.Repository, prefix string) (names []string) {
	t.Helper()
	objects, err := r.List(t.Context(), prefix)
	if err != nil {
		t.Fatal(err)
	}
	for _, o := range objects {
		names = append(names, o.Name)
	}
	return names
}

func testRoundTrip(t *testing.T, p location) {
	r := p.open(t, backup.Retry{})
	if err := r.Claim(t.Context(), backup.Owner{ClusterID: "1", SystemID: 1}); err != nil {
		t.Fatal(err)
	}
	wantError(t, "Claim by another cluster", r.Claim(t.Context(), backup.Owner{ClusterID: "2", SystemID: 1}),
		backup.ErrForeign)
	for _, size := range []int{0, 5000, 2*part + 12345} { // each replaces the previous one
		content := sample(size)
		stored := commit(t, begin(t, r, "wal/a/x", content, false))
		wantContent(t, r, "wal/a/x", content)
		o, err := r.Stat(t.Context(), "wal/a/x")
		if err != nil || o.Size != stored.Size || time.Since(o.At).Abs() > time.Hour {
			t.Errorf("Stat: %+v, %v; want %d bytes, written now", o, err, stored.Size)
		}
	}
	if err := r.CheckWritable(t.Context()); err != nil {
		t.Error(err)
	}
}

func testMissingObject(t *testing.T, p location) {
	r := p.open(t, backup.Retry{})
	commit(t, begin(t, r, "wal/longer", nil, false))
	stored := commit(t, begin(t, r, "wal/long", nil, false))
	for range 2 {
		if err := r.Delete(t.Context(), stored.Object); err != nil {
			t.Error(err)
		}
	}
	_, err := r.Read(t.Context(), "wal/long")
	wantError(t, "Read", err, backup.ErrNotFound)
	if diff := cmp.Diff([]string{"wal/longer"}, names(t, r, "wal/lo")); diff != "" {
		t.Error(diff)
	}
}

// A missing bucket must not look like a missing object, because a missing segment ends a recovery.
func testMissingBucket(t *testing.T, p location) {
	p.path = "nowhere/x"
	r := p.open(t, backup.Retry{})
	_, err := r.Read(t.Context(), "wal/x")
	wantError(t, "Read", err, backup.ErrUnavailable)
	_, err = r.Create(t.Context(), "wal/x", backup.CreateOptions{})
	wantError(t, "Create", err, backup.ErrUnavailable)
}

func testConditionalWrite(t *testing.T, p location) {
	r := p.open(t, backup.Retry{})
	for _, size := range []int{1, part + 1} {
		name := fmt.Sprint("wal/", size)
		second := begin(t, r, name, sample(size), true)
		commit(t, begin(t, r, name, []byte("first"), true))
		_, err := r.Create(t.Context(), name, backup.CreateOptions{IfAbsent: true})
		wantError(t, "Create", err, backup.ErrExists)
		if !p.ignoresConditions {
			_, err = second.Commit()
			wantError(t, "the second Commit", err, backup.ErrExists)
		}
		wantContent(t, r, name, []byte("first"))
	}
}

func testAbort(t *testing.T, p location) {
	r := p.open(t, backup.Retry{})
	begin(t, r, "wal/x", sample(3*part), false).Abort()
	if left := names(t, r, ""); len(left) > 0 {
		t.Errorf("the objects %v remain", left)
	}
}

// S3 and Google Cloud Storage list 1,000 objects per page. Azurite is too slow for Azure's 5,000; a driver test covers
// that pagination.
func testPages(t *testing.T, p location) {
	count := 1005
	if strings.HasPrefix(p.url, "azblob:") {
		count = 10
	}
	u, err := url.Parse(fmt.Sprintf(p.url, p.path, p.address))
	if err != nil {
		t.Fatal(err)
	}
	b, err := objstore.Open(u.Scheme, u.Host, u.Query())
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	var writers errgroup.Group
	writers.SetLimit(4)
	var want []string
	for i := range count {
		name := fmt.Sprintf("wal/%04d", i)
		want = append(want, name)
		writers.Go(func() error { return b.Put(t.Context(), u.Path[1:]+"/"+name, []byte("x"), objstore.WriteOptions{}) })
	}
	if err := writers.Wait(); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, names(t, p.open(t, backup.Retry{}), "wal/")); diff != "" {
		t.Error(diff)
	}
}

func testWrongSignature(t *testing.T, p location) {
	p.inject(func(w http.ResponseWriter, r *http.Request, store http.Handler) {
		if p.ignoresSignatures {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		signed := r.Header.Get("Authorization")
		r.Header.Set("Authorization", signed[:len(signed)-10]+"00000000"+signed[len(signed)-2:])
		store.ServeHTTP(w, r)
	})
	r := p.open(t, backup.Retry{For: time.Second, Notify: func(err error) { t.Errorf("retried after %v", err) }})
	_, readErr := r.Read(t.Context(), "wal/x")
	for call, err := range map[string]error{
		"Read": readErr, "TryWrite": r.CheckWritable(t.Context()), "Delete": r.Delete(t.Context(), "wal/x.zst"),
	} {
		wantError(t, call, err, backup.ErrUnavailable)
		wantError(t, call, err, objstore.ErrDenied)
		if text := fmt.Sprint(err); strings.Contains(text, s3server.SecretKey) || strings.Contains(text, "\n") {
			t.Errorf("%s: the error has the secret or several lines: %s", call, text)
		}
	}
}

func testServerErrors(t *testing.T, p location) {
	var requests atomic.Int64
	p.inject(func(w http.ResponseWriter, r *http.Request, store http.Handler) {
		if requests.Add(1)%3 == 1 {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		store.ServeHTTP(w, r)
	})
	r, content := p.open(t, backup.Retry{}), sample(2*part+1)
	commit(t, begin(t, r, "wal/x", content, true))
	wantContent(t, r, "wal/x", content)
}

// The outage begins with the second part of the upload, and lasts until the driver has exhausted its retries.
func testOutage(t *testing.T, p location) {
	var parts atomic.Int64
	var over atomic.Bool
	p.inject(func(w http.ResponseWriter, r *http.Request, store http.Handler) {
		if r.ContentLength >= part {
			parts.Add(1)
		}
		if parts.Load() >= 2 && !over.Load() {
			panic(http.ErrAbortHandler)
		}
		store.ServeHTTP(w, r)
	})
	r := p.open(t, backup.Retry{For: 5 * time.Minute, Notify: func(err error) {
		if over.Store(true); strings.Contains(err.Error(), "?") {
			t.Errorf("the error has the parameters of a URL: %v", err)
		}
	}})
	content := sample(3*part + 1)
	commit(t, begin(t, r, "wal/x", content, true))
	wantContent(t, r, "wal/x", content)
	if !over.Load() {
		t.Error("the outage did not happen")
	}
}

// isCompletion reports whether a request completes a multipart upload.
func isCompletion(r *http.Request) bool {
	query, bytes := r.URL.Query(), r.Header.Get("Content-Range")
	return r.Method == http.MethodPost && query.Has("uploadId") || query.Get("comp") == "blocklist" ||
		bytes != "" && !strings.HasSuffix(bytes, "*")
}

func testLostCompletion(t *testing.T, p location) {
	r, content := p.open(t, backup.Retry{}), sample(part+1)
	for _, ifAbsent := range []bool{true, false} {
		var lost atomic.Bool
		p.inject(func(w http.ResponseWriter, r *http.Request, store http.Handler) {
			if isCompletion(r) && !lost.Swap(true) {
				store.ServeHTTP(httptest.NewRecorder(), r)
				panic(http.ErrAbortHandler)
			}
			store.ServeHTTP(w, r)
		})
		name := fmt.Sprint("wal/", ifAbsent)
		commit(t, begin(t, r, name, content, ifAbsent))
		wantContent(t, r, name, content)
		if !lost.Load() {
			t.Error("no response was lost")
		}
	}
}

func testResume(t *testing.T, p location) {
	r, content := p.open(t, backup.Retry{}), sample(1<<20)
	commit(t, begin(t, r, "wal/x", content, false))
	var resumed atomic.Bool
	p.inject(func(w http.ResponseWriter, r *http.Request, store http.Handler) {
		if r.Header.Get("Range")+r.Header.Get("X-Ms-Range") != "" {
			resumed.Store(true)
			store.ServeHTTP(w, r)
			return
		}
		whole := httptest.NewRecorder()
		store.ServeHTTP(whole, r)
		for name, values := range whole.Header() {
			w.Header()[name] = values
		}
		_, _ = w.Write(whole.Body.Bytes()[:whole.Body.Len()/2])
		panic(http.ErrAbortHandler)
	})
	wantContent(t, r, "wal/x", content)
	if !resumed.Load() {
		t.Error("no range was requested")
	}
}
