package daemon

import (
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/ramhq/ram/spec"
)

func TestALoopbackAddressIsAProblemOnlyWithOtherHosts(t *testing.T) {
	known := map[string][]netip.Addr{
		"a": {netip.MustParseAddr("127.0.1.1")}, "local": {netip.MustParseAddr("127.0.0.2")}, "remote": {netip.MustParseAddr("10.0.0.2")},
	}
	start := Start{Node: spec.Node{Name: "a", Host: "a"}, address: "127.0.1.1"}
	for other, want := range map[string]bool{"remote": true, "10.0.0.3": true, "local": false, "127.0.0.3": false, "unresolved": false} {
		if got := loopbackProblem(start, []string{"a", other}, known); (got != "") != want {
			t.Errorf("with host %s: got %q", other, got)
		}
	}
}

func TestAStartWaitsForItsAddressUnlessOneIsSaved(t *testing.T) {
	own := []net.Addr{
		&net.IPNet{IP: net.IPv4(127, 0, 0, 1), Mask: net.CIDRMask(8, 32)},
		&net.IPNet{IP: net.IPv4(10, 0, 0, 12), Mask: net.CIDRMask(24, 32)},
	}
	const fast, slow, never = time.Millisecond, time.Second, time.Hour
	for _, test := range []struct {
		name     string
		saved    string
		response dnsResponse
		want     string
	}{
		{"first start", "", dnsResponse{slow, "10.0.0.12"}, "10.0.0.12"},
		{"first start with a loopback name", "", dnsResponse{slow, "127.0.1.1"}, "127.0.1.1"},
		{"first start without DNS", "", dnsResponse{never, "10.0.0.12"}, ""},
		{"address of another machine", "", dnsResponse{fast, "10.0.0.13"}, ""},
		{"repaired loopback name", "127.0.1.1", dnsResponse{fast, "10.0.0.12"}, "10.0.0.12"},
		{"saved address and slow DNS", "10.0.0.12", dnsResponse{slow, "127.0.1.1"}, "10.0.0.12"},
		{"changed address", "10.0.0.13", dnsResponse{fast, "10.0.0.12"}, "10.0.0.12"},
	} {
		dns := slowDNS{known: map[string][]netip.Addr{}, responses: map[string]dnsResponse{"db2": test.response}}
		if test.saved != "" {
			dns.known["db2"] = []netip.Addr{netip.MustParseAddr(test.saved)}
		}
		if got := localAddress(t.Context(), dns, "db2", own); got != test.want {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
	}
}
