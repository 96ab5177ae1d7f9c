package daemon

import (
	"bufio"
	"context"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/server/httpapi"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/access"
)

// hourly is a backend with an event every hour, and one token.
type hourly struct{ noMembership }

func (hourly) HolderOf(string) (access.Holder, error) { return access.Holder{Role: api.Viewer}, nil }

func (hourly) Events(ctx context.Context, after uint64, _ int, wait time.Duration) (api.EventsResponse, error) {
	next := time.Until(time.Now().Truncate(time.Hour).Add(time.Hour))
	select {
	case <-time.After(min(wait, next)):
	case <-ctx.Done():
	}
	if wait < next {
		return api.EventsResponse{Last: after}, nil
	}
	return api.EventsResponse{Events: []state.Event{{Seq: after + 1}}, Last: after + 1}, nil
}

// The stream outlasts the timeout of other requests. A client that stops reading is disconnected, and does not delay
// shutdown.
func TestEventStreamContinuesUntilShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		listener, served := make(pipes), make(chan error, 1)
		server := &httpapi.Server{Backend: api.Backend{Events: hourly{}}, Access: hourly{}, Forward: hourly{}}
		go func() { served <- serve(ctx, listener, server.Handler(), nil) }()
		connect := func() (ours io.ReadWriteCloser) {
			near, far := net.Pipe()
			listener <- far
			if _, err := io.WriteString(near, "GET /api/v1/events HTTP/1.1\r\nHost: a\r\nAccept: text/event-stream\r\n\r\n"); err != nil {
				t.Fatal(err)
			}
			return near
		}
		reader, silent := connect(), connect()
		defer reader.Close()
		defer silent.Close()
		lines := bufio.NewReader(reader)
		for seen := 0; seen < 3; {
			line, err := lines.ReadString('\n')
			if err != nil {
				t.Fatalf("the stream ended after %d events: %v", seen, err)
			}
			if strings.HasPrefix(line, "id: ") {
				seen++
			}
		}
		if rest, _ := io.ReadAll(silent); len(rest) > 0 {
			t.Errorf("the client that read nothing for hours gets %q", rest)
		}
		begin := time.Now()
		cancel()
		rest, err := io.ReadAll(lines)
		if err != nil || !strings.HasSuffix(string(rest), "0\r\n\r\n") {
			t.Errorf("the response lacks the final chunk: %q, %v", rest, err)
		}
		if err := <-served; err != nil || time.Since(begin) >= shutdownGrace {
			t.Errorf("serve returned after %v: %v", time.Since(begin), err)
		}
	})
}
