package transport_test

import (
	"errors"
	"net"
	"syscall"
	"testing"

	"github.com/ramhq/ram/cmd/internal/base/transport"
)

func TestRoundTripDoesNotWakeTheServer(t *testing.T) {
	listener, err := transport.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	addrs := []string{listener.Addr().String()}
	const probes = 20
	for range probes {
		if roundTrip, err := transport.RoundTrip(t.Context(), addrs); err != nil || roundTrip <= 0 {
			t.Fatalf("got %s and error %v, want a round trip", roundTrip, err)
		}
	}

	// Connections are accepted in order, so those before this one are probes.
	last, err := transport.Dial(t.Context(), addrs[0])
	if err != nil {
		t.Fatal(err)
	}
	defer last.Close()
	accepted := 0
	for acceptFrom(t, listener) != last.LocalAddr().String() {
		accepted++
	}
	// The kernel completes the handshake if the probing process stalls.
	if accepted > probes/2 {
		t.Errorf("the server accepted %d of %d probes", accepted, probes)
	}

	listener.Close()
	if _, err := transport.RoundTrip(t.Context(), addrs); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("without a server: got error %v, want a refusal", err)
	}
}

// acceptFrom accepts a connection, and returns the client's address.
func acceptFrom(t *testing.T, listener net.Listener) string {
	t.Helper()
	conn, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	return conn.RemoteAddr().String()
}
