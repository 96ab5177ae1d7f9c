package gcs

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ramhq/ram/pg/backup/internal/rest"
	"github.com/ramhq/ram/testscripts/blobserver"
)

// tokenServer gives a new token to each request that has what it asks for.
func tokenServer(t *testing.T, field string) (address string, given *atomic.Int64) {
	given = new(atomic.Int64)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue(field) == "" {
			w.WriteHeader(http.StatusBadRequest)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"access_token": "token-%d", "expires_in": 3600, "token_type": "Bearer"}`, given.Add(1))
	}))
	t.Cleanup(server.Close)
	return server.URL, given
}

func writeCredentials(t *testing.T, credentials map[string]string) {
	t.Helper()
	text, err := json.Marshal(credentials)
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "credentials.json")
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("GOOGLE_APPLICATION_CREDENTIALS", path)
}

// opened is a store with credentials whose requests go to a server of the test.
func opened(t *testing.T, server *blobserver.Server) *Store {
	t.Helper()
	s, err := Open(blobserver.Bucket, nil)
	if err != nil {
		t.Fatal(err)
	}
	if s.endpoint, err = url.Parse(server.URL); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

func TestServiceAccountThatExpires(t *testing.T) {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	address, given := tokenServer(t, "assertion")
	writeCredentials(t, map[string]string{
		"type": "service_account", "client_email": "ram@example.com", "token_uri": address,
		"private_key": string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})),
	})
	server := blobserver.Google(t)
	valid := "Bearer token-1"
	server.Disturb(func(w http.ResponseWriter, r *http.Request) bool {
		if r.Header.Get("Authorization") == valid {
			return false
		}
		w.WriteHeader(http.StatusUnauthorized)
		return true
	})
	s := opened(t, server)
	for range 2 {
		if err := s.Put(t.Context(), "x", []byte("content"), false); err != nil {
			t.Error(err)
		}
	}
	if given.Load() != 1 {
		t.Errorf("%d tokens for two requests", given.Load())
	}
	valid = "Bearer token-2"
	if err := s.Delete(t.Context(), "x"); err != nil {
		t.Errorf("after the first token has expired: %v", err)
	}
	valid = "none"
	if err := s.Delete(t.Context(), "x"); !errors.Is(err, rest.ErrDenied) {
		t.Errorf("with a token that is refused: %v", err)
	}
}

func TestUserOfGcloud(t *testing.T) {
	address, _ := tokenServer(t, "refresh_token")
	writeCredentials(t, map[string]string{"type": "authorized_user", "client_id": "a", "client_secret": "b", "refresh_token": "c"})
	// The address of Google's own token service is fixed: the transport leads elsewhere.
	tokens := newTokens("", roundTripper(func(r *http.Request) (*http.Response, error) {
		target, err := url.Parse(address)
		if err != nil {
			return nil, err
		}
		r.URL = target
		return http.DefaultTransport.RoundTrip(r)
	}))
	if token, err := tokens.cached.Get(t.Context()); token != "token-1" || err != nil {
		t.Errorf("%q, %v", token, err)
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	tokens.Renew()
	if _, err := tokens.cached.Get(ended); !errors.Is(err, context.Canceled) {
		t.Errorf("with a context that has ended: %v", err)
	}
}

type roundTripper func(r *http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func TestCancelledUploadIsTakenBack(t *testing.T) {
	server := blobserver.Google(t)
	t.Setenv("STORAGE_EMULATOR_HOST", server.URL)
	s, err := Open(blobserver.Bucket, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	u, err := s.Begin(t.Context(), "x", false)
	if err != nil {
		t.Fatal(err)
	}
	if err := u.Send(t.Context(), 1, make([]byte, 1<<20)); err != nil {
		t.Error(err)
	}
	if err := u.Cancel(t.Context()); err != nil || server.Uploads() != 0 {
		t.Errorf("%v; %d uploads are left", err, server.Uploads())
	}
	err = u.Finish(t.Context(), 2, []byte("end"))
	if err == nil || errors.Is(err, rest.ErrNotFound) || strings.Contains(err.Error(), "sessions") {
		t.Errorf("Finish of an upload that is not there: %v", err)
	}
}

func TestRepeatedSendContinuesAfterTheConfirmedBytes(t *testing.T) {
	server := blobserver.Google(t)
	t.Setenv("STORAGE_EMULATOR_HOST", server.URL)
	u, err := opened(t, server).Begin(t.Context(), "x", false)
	if err != nil {
		t.Fatal(err)
	}
	var requests atomic.Int64
	sent := make(chan string, 10)
	server.Disturb(func(w http.ResponseWriter, r *http.Request) bool {
		body, _ := io.ReadAll(r.Body)
		sent <- r.Header.Get("Content-Range") + " " + string(body)
		switch requests.Add(1) {
		case 1:
			w.Header().Set("Range", "bytes=0-3")
			w.WriteHeader(statusIncomplete)
		case 2:
			w.WriteHeader(http.StatusBadRequest)
		}
		return true
	})
	if err := u.Finish(t.Context(), 1, []byte("abcdef")); err == nil {
		t.Fatal("the first call succeeded")
	}
	if err := u.Finish(t.Context(), 1, []byte("abcdef")); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"bytes 0-5/6 abcdef", "bytes 4-5/6 ef", "bytes 4-5/6 ef"} {
		if got := <-sent; got != want {
			t.Errorf("sent %q, want %q", got, want)
		}
	}
}

func TestParameters(t *testing.T) {
	t.Setenv("STORAGE_EMULATOR_HOST", "")
	for query, want := range map[string]string{
		"anonymous=true&grpc=false": "", "access_id=-": "", "universe_domain=example.com": "",
		"grpc=true": "no longer supported", "zonal=true": "no longer supported", "other=geheim": "other",
	} {
		parameters, err := url.ParseQuery(query)
		if err != nil {
			t.Fatal(err)
		}
		s, err := Open("b", parameters)
		if err == nil {
			s.Close()
		}
		if (err == nil) != (want == "") || err != nil && (!strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "geheim")) {
			t.Errorf("%s: %v; want %q", query, err, want)
		}
	}
}
