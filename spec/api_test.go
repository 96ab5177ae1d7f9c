package spec

import (
	"net/netip"
	"testing"
)

func TestAPIPermits(t *testing.T) {
	list := func(networks ...string) []string { return networks }
	for _, c := range []struct {
		rule         string
		allow, block []string
		addr         string
		want         bool
	}{
		{"without lists every address is accepted", nil, nil, "203.0.113.7", true},
		{"allow rejects all others", list("10.0.0.0/8"), nil, "203.0.113.7", false},
		{"a network admits its addresses", list("10.0.0.0/8"), nil, "10.255.0.1", true},
		{"a single address is admitted", list("10.0.0.5"), nil, "10.0.0.5", true},
		{"a single address does not admit its neighbor", list("10.0.0.5"), nil, "10.0.0.6", false},
		{"block rejects", nil, list("10.66.0.0/16"), "10.66.1.1", false},
		{"block admits all others", nil, list("10.66.0.0/16"), "10.67.1.1", true},
		{"block takes precedence over allow", list("10.0.0.0/8"), list("10.66.0.0/16"), "10.66.1.1", false},
		{"an IPv4-mapped address is allowed as IPv4", list("10.0.0.0/8"), nil, "::ffff:10.1.2.3", true},
		{"an IPv4-mapped address is blocked as IPv4", nil, list("10.0.0.0/8"), "::ffff:10.1.2.3", false},
		{"a network may be IPv4-mapped", list("::ffff:10.0.0.0/104"), nil, "10.1.2.3", true},
		{"0.0.0.0/0 is all of IPv4", list("0.0.0.0/0"), nil, "203.0.113.7", true},
		{"0.0.0.0/0 excludes IPv6", list("0.0.0.0/0"), nil, "2001:db8::1", false},
		{"::/0 is all of IPv6", nil, list("::/0"), "2001:db8::1", false},
		{"::/0 excludes IPv4", nil, list("::/0"), "::ffff:203.0.113.7", true},
		{"the zone of an address does not matter", list("fe80::/10"), nil, "fe80::1%eth0", true},
	} {
		a := API{Allow: c.allow, Block: c.block}
		if got := a.Permits(netip.MustParseAddr(c.addr)); got != c.want {
			t.Errorf("%s: Permits(%s) = %v", c.rule, c.addr, got)
		}
	}
	if (API{Allow: []string{"0.0.0.0/0", "::/0"}}).Permits(netip.Addr{}) {
		t.Error("a client without an address is permitted")
	}
}
