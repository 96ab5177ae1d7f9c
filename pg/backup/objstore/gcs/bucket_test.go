package gcs

import (
	"bytes"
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
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/pg/backup/objstore"
)

// handler is a transport that needs no network.
type handler func(http.ResponseWriter, *http.Request)

func (h handler) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h(w, r)
	response := w.Result()
	response.Request = r
	return response, nil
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

// openWith returns a bucket whose requests go to a handler.
func openWith(t *testing.T, query url.Values, h handler) objstore.Bucket {
	t.Helper()
	t.Setenv("STORAGE_EMULATOR_HOST", "")
	b, err := open("b", query)
	if err != nil {
		t.Fatal(err)
	}
	b.(*bucket).http.Transport = h
	return b
}

func TestRejectedTokenIsRenewedOnce(t *testing.T) {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	for _, credentials := range []map[string]string{
		{"type": "authorized_user", "client_id": "a", "client_secret": "b", "refresh_token": "c"},
		{
			"type": "service_account", "client_email": "ram@example.com",
			"private_key": string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})),
		},
	} {
		writeCredentials(t, credentials)
		tokens, valid := 0, ""
		b := openWith(t, nil, func(w http.ResponseWriter, r *http.Request) {
			switch {
			case r.URL.Host == "oauth2.googleapis.com":
				tokens++
				w.Header().Set("Content-Type", "application/json")
				fmt.Fprintf(w, `{"access_token": "%d", "expires_in": 3600, "token_type": "Bearer"}`, tokens)
			case r.URL.Host != "storage.googleapis.com" || r.Header.Get("Authorization") != "Bearer "+valid:
				w.WriteHeader(http.StatusUnauthorized)
			}
		})
		for _, step := range []struct {
			valid  string
			tokens int
			want   error
		}{{"1", 1, nil}, {"1", 1, nil}, {"2", 2, nil}, {"none", 3, objstore.ErrDenied}} {
			valid = step.valid
			if err := b.Delete(t.Context(), "x"); !errors.Is(err, step.want) || tokens != step.tokens {
				t.Errorf("%s, step %+v: %d tokens, %v", credentials["type"], step, tokens, err)
			}
		}
	}
}

func TestReplacedCredentialsFileIsReadAgain(t *testing.T) {
	user := map[string]string{"type": "authorized_user", "client_id": "a", "client_secret": "b", "refresh_token": "old"}
	writeCredentials(t, user)
	synctest.Test(t, func(t *testing.T) {
		b := openWith(t, nil, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			if r.URL.Host == "oauth2.googleapis.com" && r.FormValue("refresh_token") != user["refresh_token"] {
				w.WriteHeader(http.StatusBadRequest)
			}
			fmt.Fprint(w, `{"access_token": "t", "expires_in": 3600}`)
		})
		for range 2 {
			if err := b.Delete(t.Context(), "x"); err != nil {
				t.Error(err)
			}
			user["refresh_token"] = "new"
			writeCredentials(t, user)
			time.Sleep(2 * time.Hour)
		}
	})
}

func TestFailureOfTheTokenServiceIsNotAMissingObject(t *testing.T) {
	writeCredentials(t, map[string]string{"type": "authorized_user", "client_id": "a", "client_secret": "b", "refresh_token": "c"})
	for status, temporary := range map[int]bool{http.StatusNotFound: false, http.StatusServiceUnavailable: true} {
		synctest.Test(t, func(t *testing.T) {
			err := openWith(t, nil, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }).Delete(t.Context(), "x")
			if err == nil || errors.Is(err, objstore.ErrNotFound) || errors.Is(err, objstore.ErrTemporary) != temporary {
				t.Errorf("status %d: %v", status, err)
			}
		})
	}
}

// session is the server's side of one resumable upload.
type session struct {
	outage   func() bool // reports whether a request fails
	content  []byte
	complete bool
}

func (s *session) serve(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	switch contentRange := r.Header.Get("Content-Range"); {
	case s.outage():
		w.WriteHeader(http.StatusServiceUnavailable)
	case contentRange == "":
		w.Header().Set("Location", "https://storage.googleapis.com/session")
	case strings.HasSuffix(contentRange, "*"):
		s.content = append(s.content, body...)
		w.Header().Set("X-Http-Status-Code-Override", "308")
	default:
		s.content, s.complete = append(s.content, body...), true
		fmt.Fprint(w, "{}")
	}
}

func (s *session) begin(t *testing.T) objstore.Upload {
	u, err := openWith(t, url.Values{"anonymous": {"true"}}, s.serve).Begin(t.Context(), "x", objstore.WriteOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return u
}

func TestUploadContinuesAfterATenMinuteOutage(t *testing.T) {
	content := make([]byte, 3*chunkSize+5)
	rand.Read(content)
	for request := 1; request <= 5; request++ { // the first starts the session
		synctest.Test(t, func(t *testing.T) {
			requests, failures, ends := 0, 0, time.Time{}
			s := &session{outage: func() bool {
				if requests++; requests == request {
					ends = time.Now().Add(10 * time.Minute)
				}
				return time.Now().Before(ends)
			}}
			u := s.begin(t)
			for i, part := range slices.Collect(slices.Chunk(content, chunkSize)) {
				send := u.Send
				if len(part) < chunkSize {
					send = u.Finish
				}
				err := send(t.Context(), i+1, part)
				for ; errors.Is(err, objstore.ErrTemporary); err = send(t.Context(), i+1, part) {
					failures++
					time.Sleep(time.Minute)
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			if failures == 0 || !s.complete || !bytes.Equal(s.content, content) {
				t.Errorf("outage at request %d: %d failures, %d bytes, complete %t", request, failures, len(s.content), s.complete)
			}
		})
	}
}

func TestCanceledUploadIsNotCompleted(t *testing.T) {
	for _, outage := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := &session{outage: func() bool { return outage }}
			u := s.begin(t)
			if err := u.Send(t.Context(), 1, make([]byte, chunkSize)); err != nil {
				t.Error(err)
			}
			time.Sleep(time.Hour)
			if err := u.Cancel(t.Context()); err != nil || s.complete {
				t.Errorf("%v, complete %t", err, s.complete)
			}
			if err := u.Finish(t.Context(), 2, []byte("end")); err == nil || errors.Is(err, objstore.ErrTemporary) {
				t.Errorf("Finish after Cancel: %v", err)
			}
		})
	}
}

func TestParameters(t *testing.T) {
	t.Setenv("STORAGE_EMULATOR_HOST", "")
	for query, want := range map[string]string{
		"anonymous=true&grpc=false": "", "access_id=-": "", "universe_domain=example.com": "",
		"grpc=true": "no longer supported", "zonal=true": "no longer supported", "other=hunter2": "other",
		"storage_class=hunter2": "storage_class",
	} {
		parameters, err := url.ParseQuery(query)
		if err != nil {
			t.Fatal(err)
		}
		s, err := open("b", parameters)
		if err == nil {
			s.Close()
		}
		if (err == nil) != (want == "") || err != nil && (!strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2")) {
			t.Errorf("%s: %v; want %q", query, err, want)
		}
	}
}
