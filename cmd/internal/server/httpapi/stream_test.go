package httpapi

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/access"
)

// feed is a backend that has one event initially, and adds one every minute.
type feed struct {
	recorder
	began time.Time
	// revoked is how long after began the token becomes invalid; zero for never.
	revoked time.Duration
}

func (f *feed) Events(ctx context.Context, after uint64, _ int, wait time.Duration) (api.EventsResponse, error) {
	next := f.began.Add(time.Duration(after) * time.Minute)
	select {
	case <-time.After(min(wait, time.Until(next))):
	case <-ctx.Done():
	}
	if time.Now().Before(next) {
		return api.EventsResponse{Last: after}, nil
	}
	return api.EventsResponse{Events: []state.Event{{Seq: after + 1, Message: "hello\nworld"}}, Last: after + 1}, nil
}

func (f *feed) HolderOf(secret string) (access.Holder, error) {
	if f.revoked != 0 && time.Since(f.began) >= f.revoked {
		return access.Holder{}, access.ErrUnknown
	}
	return f.recorder.HolderOf(secret)
}

func (f *feed) Leads() bool { return false }

func (f *feed) StillLeads() bool { return false }

func (f *feed) Forward(http.ResponseWriter, *http.Request) bool { panic("a stream needs no leader") }

// stream returns the data that a client has received after 100 seconds, and the second at which the response ended.
func stream(t *testing.T, f *feed, header ...string) (status int, text string, seconds int) {
	synctest.Test(t, func(t *testing.T) {
		f.began = time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Second)
		defer cancel()
		r := httptest.NewRequestWithContext(ctx, http.MethodGet, "/api/v1/events", nil)
		r.Header.Set("Accept", "text/event-stream")
		for i := 0; i < len(header); i += 2 {
			r.Header.Set(header[i], header[i+1])
		}
		w := httptest.NewRecorder()
		(&Server{Backend: api.Backend{Events: f}, Access: f, Forward: f, Audit: f}).Handler().ServeHTTP(w, r)
		status, text, seconds = w.Code, w.Body.String(), int(time.Since(f.began).Seconds())
		if kind := w.Header().Get("Content-Type"); status == http.StatusOK && kind != "text/event-stream" {
			t.Errorf("the content type is %s", kind)
		}
	})
	return status, text, seconds
}

const (
	silence = ": nothing new\n\n"
	first   = `id: 1` + "\n" + `data: {"seq":1,"at":"0001-01-01T00:00:00Z","kind":"","severity":"","message":"hello\nworld"}` + "\n\n"
)

func TestStreamOfEvents(t *testing.T) {
	second := strings.ReplaceAll(strings.Replace(first, "id: 1", "id: 2", 1), `"seq":1`, `"seq":2`)
	all := "retry: 1000\n\n" + first + strings.Repeat(silence, 3) + second + strings.Repeat(silence, 2)
	for _, c := range []struct {
		rule    string
		feed    feed
		header  []string
		status  int
		want    string
		seconds int
	}{
		{"continues until the client disconnects", feed{}, []string{"Authorization", "Bearer viewer"}, 200, all, 100},
		{"resumes after a browser's last event", feed{}, []string{"Authorization", "Bearer viewer", "Last-Event-ID", "1"}, 200, "retry: 1000\n\n" + strings.Repeat(silence, 3) + second + strings.Repeat(silence, 2), 100},
		{"accepts a browser's token in a cookie", feed{}, []string{"Cookie", "ramd_token=viewer"}, 200, all, 100},
		{"ends when the token is revoked", feed{revoked: 20 * time.Second}, []string{"Authorization", "Bearer viewer"}, 200, "retry: 1000\n\n" + first + silence, 30},
		{"needs a token", feed{}, nil, 401, "", 0},
		{"rejects a Last-Event-ID that is not a number", feed{}, []string{"Authorization", "Bearer viewer", "Last-Event-ID", "x"}, 400, "", 0},
	} {
		status, text, seconds := stream(t, &c.feed, c.header...)
		if status != c.status || seconds != c.seconds {
			t.Errorf("a stream %s: HTTP %d, after %d s", c.rule, status, seconds)
		}
		if diff := cmp.Diff(c.want, text); status == http.StatusOK && diff != "" {
			t.Errorf("a stream %s (-want +got):\n%s", c.rule, diff)
		}
	}
}

// Another site could make a browser send the cookie with any request.
func TestCookieAuthenticatesOnlyTheStream(t *testing.T) {
	for _, request := range []string{"GET /api/v1/events", "GET /api/v1/status", "POST /api/v1/pause"} {
		method, path, _ := strings.Cut(request, " ")
		r := httptest.NewRequestWithContext(t.Context(), method, path, nil)
		r.Header.Set("Cookie", "ramd_token=t0ken")
		b, w := &recorder{}, httptest.NewRecorder()
		(&Server{Access: b, Forward: b, Audit: b}).Handler().ServeHTTP(w, r)
		if w.Code != http.StatusUnauthorized {
			t.Errorf("%s: HTTP %d", request, w.Code)
		}
	}
}
