package backup

import (
	"bytes"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ramhq/ram/testscripts/blobserver"
)

// withGoogle starts a server for gs URLs, and returns places in it.
func withGoogle(t *testing.T) (*blobserver.Server, func(*testing.T) Config) {
	server := blobserver.Google(t)
	t.Setenv("STORAGE_EMULATOR_HOST", server.URL)
	return server, places("gs://" + blobserver.Bucket + "/%d")
}

// withAzure starts a server for azblob URLs, and returns places in it.
func withAzure(t *testing.T) (*blobserver.Server, func(*testing.T) Config) {
	server := blobserver.Azure(t)
	t.Setenv("AZURE_STORAGE_ACCOUNT", blobserver.Account)
	t.Setenv("AZURE_STORAGE_KEY", "bm90aGluZw==")
	return server, places("azblob://" + blobserver.Bucket + "/%d?protocol=http&domain=" + strings.TrimPrefix(server.URL, "http://"))
}

func places(url string) func(*testing.T) Config {
	var last atomic.Int64
	return func(*testing.T) Config { return Config{URL: fmt.Sprintf(url, last.Add(1))} }
}

var otherStores = map[string]func(*testing.T) (*blobserver.Server, func(*testing.T) Config){"Google": withGoogle, "Azure": withAzure}

func TestOtherStores(t *testing.T) {
	for name, with := range otherStores {
		t.Run(name, func(t *testing.T) {
			server, place := with(t)
			t.Run("repository", func(t *testing.T) { testRepository(t, place) })
			t.Run("a large object goes in parts", func(t *testing.T) { testLargeObject(t, claimed(t, place(t))) })
			t.Run("a large object does not replace another", func(t *testing.T) { testLargeIfAbsent(t, claimed(t, place(t))) })
			t.Run("a bucket that is not there is unavailable", func(t *testing.T) {
				r := repository(t, Config{URL: strings.Replace(place(t).URL, "://"+blobserver.Bucket, "://nowhere", 1)})
				_, err := r.Read(t.Context(), "wal/x")
				wantError(t, "Read", err, ErrUnavailable)
				_, err = r.Create(t.Context(), "wal/x", CreateOptions{})
				wantError(t, "Create", err, ErrUnavailable)
			})
			t.Run("an upload survives errors of the server", func(t *testing.T) {
				c := claimed(t, place(t))
				var requests atomic.Int64
				server.Disturb(func(w http.ResponseWriter, _ *http.Request) bool {
					if requests.Add(1)%3 != 0 {
						return false
					}
					w.WriteHeader(http.StatusServiceUnavailable)
					return true
				})
				defer server.Disturb(nil)
				testLargeObject(t, c)
			})
			t.Run("a server that refuses is unavailable", func(t *testing.T) {
				r := repository(t, place(t))
				server.Disturb(func(w http.ResponseWriter, _ *http.Request) bool {
					w.WriteHeader(http.StatusForbidden)
					return true
				})
				defer server.Disturb(nil)
				checkUnavailable(t, r)
			})
		})
	}
}

// testLargeIfAbsent has a second writer complete its object first.
func testLargeIfAbsent(t *testing.T, c Config) {
	c.Compression = "none"
	r := repository(t, c)
	w, err := r.Create(t.Context(), "wal/x", CreateOptions{IfAbsent: true})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.Write(sample(2*uploadPart + 1)); err != nil {
		t.Fatal(err)
	}
	put(t, r, "wal/x", []byte("first"))
	_, err = w.Commit()
	wantError(t, "Commit", err, ErrExists)
	if got, err := get(r, "wal/x"); !bytes.Equal(got, []byte("first")) || err != nil {
		t.Errorf("reads %d bytes, %v", len(got), err)
	}
}
