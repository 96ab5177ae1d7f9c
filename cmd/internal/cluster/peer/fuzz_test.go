package peer

import (
	"io"
	"net/http"
	"strings"
	"testing"
)

// FuzzUntrustedResponses feeds the client arbitrary responses to unauthenticated requests.
func FuzzUntrustedResponses(f *testing.F) {
	f.Add(200, `{"success":true,"data":{"cluster":"demo","node":"b"},"message":"","timestamp":"2026-01-02T03:04:05Z"}`)
	f.Add(503, `{"success":false,"data":null,"message":"starting"}`)
	f.Add(200, `{"success":true,"data":[[[[]]]]}`)
	f.Add(200, "<html>")
	f.Fuzz(func(t *testing.T, status int, body string) {
		client := Client{HTTP: &http.Client{Transport: roundTripFunc(func(r *http.Request) *http.Response {
			if r.Header.Get("Authorization") != "" {
				t.Error("the token is sent")
			}
			return &http.Response{StatusCode: status, Header: http.Header{}, Body: io.NopCloser(strings.NewReader(body))}
		})}}
		if _, err := client.NodeInfo(t.Context(), "127.0.0.1:8080"); err != nil && len(err.Error()) > len(body)+1000 {
			t.Errorf("the error has %d bytes", len(err.Error()))
		}
	})
}

type roundTripFunc func(*http.Request) *http.Response

func (a roundTripFunc) RoundTrip(r *http.Request) (*http.Response, error) { return a(r), nil }

// endless is an infinite reader that counts the bytes read.
type endless struct{ read int }

func (e *endless) Read(b []byte) (int, error) {
	for i := range b {
		b[i] = ' '
	}
	e.read += len(b)
	return len(b), nil
}

func TestResponseSizeIsLimited(t *testing.T) {
	body := &endless{}
	client := Client{HTTP: &http.Client{Transport: roundTripFunc(func(*http.Request) *http.Response {
		return &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, Body: io.NopCloser(io.LimitReader(body, 1<<30))}
	})}}
	if _, err := client.NodeInfo(t.Context(), "127.0.0.1:8080"); err == nil || body.read > 2*maxRequest {
		t.Errorf("%d bytes were read: %v", body.read, err)
	}
}
