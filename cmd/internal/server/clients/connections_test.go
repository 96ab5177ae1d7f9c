package clients

import (
	"bufio"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/spec"
)

func TestConnectionEviction(t *testing.T) {
	for rule, c := range map[string]struct {
		open string // one letter per connection names its client; upper case has sent a request; ! marks a new one
		want int
	}{
		"the oldest connection":                                 {"abc", 0},
		"from the client with the most connections":             {"abbc", 1},
		"one without a request first":                           {"ABc", 2},
		"one without a request even if another client has more": {"AAAbA", 3},
		"one with a request only as a last resort":              {"ABB", 1},
		"never a new connection":                                {"c!ABB", 2},
	} {
		var open []connection
		for i := range len(c.open) {
			name := c.open[i : i+1]
			if name == "!" { // the previous connection is new
				open[len(open)-1].opened = time.Now()
				continue
			}
			lower := strings.ToLower(name)
			open = append(open, connection{client: network(addressOf("10.0.0." + map[string]string{"a": "1", "b": "2", "c": "3"}[lower] + ":1")), requested: lower != name})
		}
		if got := toClose(open); got != c.want {
			t.Errorf("%s: of the connections %s, number %d is evicted", rule, c.open, got)
		}
	}
}

// An attacker keeps opening idle connections. A client that sends a request is served and keeps its connection.
func TestIdleConnectionsDoNotLockOutClients(t *testing.T) {
	rules := spec.NewAPI()
	rules.MaxConnections = 20
	connections := NewConnections(func() spec.API { return rules })
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "hello") }))
	s.Config.ConnState = connections.Changed // httptest calls it too
	s.Start()
	defer s.Close()
	dial := func(from string) net.Conn {
		t.Helper()
		conn, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}).Dial("tcp", s.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		return conn
	}
	request := func(conn net.Conn) {
		t.Helper()
		_ = conn.SetDeadline(time.Now().Add(time.Minute))
		if _, err := io.WriteString(conn, "GET / HTTP/1.1\r\nHost: a\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Fatal(err)
		}
		_, _ = io.Copy(io.Discard, resp.Body)
		_ = resp.Body.Close()
	}
	balancer := dial("127.0.0.2")
	request(balancer)
	var silent []net.Conn
	for range 5 {
		for range 30 {
			silent = append(silent, dial("127.0.0.3"))
		}
		request(balancer)
		request(dial("127.0.0.4"))
	}
	// The server closes connections in the background.
	for deadline := time.Now().Add(time.Minute); len(silent) >= rules.MaxConnections && time.Now().Before(deadline); {
		silent = slices.DeleteFunc(silent, func(conn net.Conn) bool {
			_ = conn.SetReadDeadline(time.Now().Add(20 * time.Millisecond))
			_, err := conn.Read(make([]byte, 1))
			return !errors.Is(err, os.ErrDeadlineExceeded)
		})
	}
	if open := len(silent); open == 0 || open >= rules.MaxConnections {
		t.Errorf("%d silent connections are open", open)
	}
	connections.mu.Lock()
	defer connections.mu.Unlock()
	if len(connections.open) > rules.MaxConnections {
		t.Errorf("%d connections are tracked", len(connections.open))
	}
}
