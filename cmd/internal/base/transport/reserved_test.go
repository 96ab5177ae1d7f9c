package transport

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
)

// ownHost returns an address of this machine that earlier runs have not used: for a minute after a connection its port is not free.
func ownHost() string { return fmt.Sprintf("127.%d.%d.7", 1+rand.IntN(200), rand.IntN(250)) }

func TestOnlyRootOfAHostConnectsFromItsReservedPorts(t *testing.T) {
	host := ownHost()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, IsReserved(r.Context(), r.RemoteAddr, host))
	}))
	defer s.Close()
	for _, c := range []struct {
		who       string
		transport *http.Transport
		want      bool
	}{
		{"root of the host", NewReserved(host), os.Geteuid() == 0},
		{"root of another host", NewReserved("127.0.0.8"), false},
		{"another user", New(), false},
	} {
		if got := ask(t, c.transport, s.URL); got != fmt.Sprint(c.want) {
			t.Errorf("%s: %s", c.who, got)
		}
	}
	for _, addr := range []string{"", "127.0.0.7", "127.0.0.7:0", "127.0.0.7:-1", "127.0.0.7:1024", "127.0.0.7:x", "localhost:900"} {
		if IsReserved(t.Context(), addr, "127.0.0.7") {
			t.Errorf("%q counts as a reserved port", addr)
		}
	}
	if got := ask(t, NewReserved("localhost"), strings.Replace(s.URL, "127.0.0.1", "localhost", 1)); got != "false" {
		t.Errorf("by name: %s", got)
	}
	if !IsReserved(t.Context(), "[::ffff:127.0.0.7]:900", "127.0.0.7") {
		t.Error("the same address in IPv6 does not count")
	}
}

func TestAllReservedPortsInUse(t *testing.T) {
	host := ownHost()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.RemoteAddr) }))
	defer s.Close()
	for range lastReserved - firstReserved + 3 { // connections that stay open
		transport := NewReserved(host)
		defer transport.CloseIdleConnections()
		answer, err := (&http.Client{Transport: transport}).Get(s.URL)
		if err != nil {
			t.Fatal(err)
		}
		defer answer.Body.Close()
	}
	if got := ask(t, NewReserved(host), s.URL); !strings.HasPrefix(got, "127.0.0.1:") {
		t.Errorf("without a free port it comes from %s", got)
	}
}
