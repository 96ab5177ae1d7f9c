package instance_test

import (
	"net"
	"os"
	"testing"

	"github.com/ramhq/ram/pg/instance"
)

func TestMayListenComparesAddresses(t *testing.T) {
	for _, c := range []struct {
		listens string
		want    map[string]bool
	}{
		{"127.0.0.1:0", map[string]bool{"127.0.0.1": true, "127.0.0.2": false, "::1": false}},
		{"0.0.0.0:0", map[string]bool{"127.0.0.1": true, "127.0.0.2": true, "::1": false}},
		{"[::1]:0", map[string]bool{"127.0.0.1": false, "::1": true}},
		{"[::]:0", map[string]bool{"127.0.0.2": false, "::1": true}},
	} {
		// Like PostgreSQL's, these sockets serve one address family. With "tcp", a wildcard would serve both.
		network := "tcp4"
		if c.listens[0] == '[' {
			network = "tcp6"
		}
		listener, err := net.Listen(network, c.listens)
		if err != nil {
			t.Log(err) // a host without IPv6
			continue
		}
		for host, want := range c.want {
			if got := instance.MayListen(os.Getpid(), host, listener.Addr().(*net.TCPAddr).Port); got != want {
				t.Errorf("listening on %s: MayListen(%s) = %v, want the opposite", c.listens, host, got)
			}
		}
		listener.Close()
	}
}
