package daemon

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/spec"
)

func TestListenErrorForANonLocalAddressNamesTheHost(t *testing.T) {
	n := spec.NewNode("b", 2)
	n.Host = "192.0.2.1" // reserved for documentation, so no host has it
	_, err := transport.Listen(transport.Address(n.Host, 0))
	if err == nil {
		t.Fatal("this host has the address 192.0.2.1")
	}
	got := cannotListen(n, "api", err).Error()
	if !strings.HasPrefix(got, "node b has host 192.0.2.1 in the spec, which is not an address of this host: start node b on") || strings.Contains(got, "port") {
		t.Errorf("got %q, want an error that names the host and no port", got)
	}
}
