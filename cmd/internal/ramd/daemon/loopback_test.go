package daemon

import (
	"net/netip"
	"testing"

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
