package endpoint

import (
	"net"
	"net/netip"
	"slices"
	"testing"
)

func TestAConnectionIsListedAsSoonAsItIsAccepted(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	address := netip.MustParseAddrPort(listener.Addr().String())
	var cache connectionCache
	// Each connection replaces the previous one, so their number does not change.
	for range 3 {
		client, err := net.Dial("tcp", address.String())
		if err != nil {
			t.Fatal(err)
		}
		accepted, err := listener.Accept()
		if err != nil {
			t.Fatal(err)
		}
		want := Connection{Client: netip.MustParseAddrPort(client.LocalAddr().String()), Port: address.Port()}
		for call := range 2 {
			if got, err := cache.list(address.Addr()); err != nil || !slices.Contains(got, want) {
				t.Errorf("call %d has returned %v and the error %v, want %v among them", call, got, err, want)
			}
		}
		client.Close()
		accepted.Close()
	}
}
