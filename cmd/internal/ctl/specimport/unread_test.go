package specimport

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ramhq/ram/spec"
)

// importThroughSockets imports without a password, which only the Unix sockets allow.
func (b *unmanagedCluster) importThroughSockets(t *testing.T) {
	conninfo := func(hosts string) string { return fmt.Sprintf("host=%s port=%s user=postgres", hosts, b.port) }
	if _, err := FromServers(t.Context(), conninfo(primaryHost), ""); err == nil ||
		!strings.Contains(err.Error(), `run ramctrl as root on the server's host and connect through the Unix socket: "host=/var/run/postgresql port=`+b.port) {
		t.Errorf("%v", err)
	}
	both, err := FromServers(t.Context(), conninfo(b.path("a.run")+","+b.path("b.run")), "")
	if err != nil {
		t.Fatal(err)
	}
	if nodes := both.Spec.Nodes; len(nodes) != 2 || nodes[0].Host != primaryHost || len(both.Missing) > 0 {
		t.Errorf("%+v, missing %q", nodes, both.Missing)
	}
	one, err := FromServers(t.Context(), conninfo(b.path("a.run")), "")
	if err != nil {
		t.Fatal(err)
	}
	if one.Spec.Replication.Mode != spec.ModeAsync || len(one.Missing) != 1 || !strings.Contains(one.Missing[0], "It has no node in this spec") {
		t.Errorf("%+v, missing %q", one.Spec.Replication, one.Missing)
	}
}

func TestUnreadableRemoteStandbyGetsANode(t *testing.T) {
	primary := &server{host: "/var/run/postgresql", dataDir: "/data", settings: map[string]setting{"listen_addresses": {value: "localhost,198.51.100.1"}, "port": {value: "5432"}}}
	f := found{servers: []*server{primary}, missing: []missing{{at: address{host: "198.51.100.2", port: 5432}, isReceiver: true}, {at: address{host: "198.51.100.3", port: 5432}}}}
	f.addStandbys()
	if len(f.servers) != 2 {
		t.Fatalf("got %d servers, want 2", len(f.servers))
	}
	if s := f.servers[1]; !s.standby || s.host != "198.51.100.2" || s.dataDir != "/data" ||
		s.text("listen_addresses") != "localhost,198.51.100.2" || s.copiedFrom == "" {
		t.Errorf("%+v", s)
	}
}

func TestDelayedStandbyDoesNotBecomeThePrimary(t *testing.T) {
	at := func(host, delay string) *server {
		return &server{host: host, standby: host != "198.51.100.1", priority: spec.DefaultPriority, settings: map[string]setting{"recovery_min_apply_delay": {value: delay}}}
	}
	d := draftBuilder{found: found{servers: []*server{at("198.51.100.1", "1h"), at("198.51.100.2", "0"), at("198.51.100.3", "1h")}}}
	d.Spec, d.comments.Before, d.comments.After = spec.NewCluster("shop"), map[string][]string{}, map[string]string{}
	d.addNodes()
	if n := d.Spec.Nodes; !n[0].Promotable() || !n[1].Promotable() || n[2].Promotable() {
		t.Errorf("%+v", n)
	}
}
