package tlsrollout

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/state"
)

// tlsNodes parses nodes such as "2 3 new 1-late". The number is the phase of the assignment, and "new" is a node
// without one. The suffix "late" means that the assignment is not applied, "old" that it has the previous CA,
// "unverified" that the certificate is not verified, and "unable" that the server lacks TLS support.
func tlsNodes(t *testing.T, text string) (nodes []node) {
	t.Helper()
	for i, word := range strings.Fields(text) {
		phase, suffix, _ := strings.Cut(word, "-")
		n := node{Name: string(rune('a' + i)), HasAssignment: phase != "new", Applied: !strings.HasPrefix(suffix, "late"), Verified: suffix != "unverified"}
		if suffix == "unable" {
			n.Problem, n.Verified = "PostgreSQL is built without OpenSSL", false
		}
		n.OtherCA = strings.HasSuffix(suffix, "old")
		if n.HasAssignment {
			if _, err := fmt.Sscan(phase, &n.Assigned); err != nil {
				t.Fatal(err)
			}
		}
		nodes = append(nodes, n)
	}
	return nodes
}

func TestTLSIsIntroducedOnePhaseAtATime(t *testing.T) {
	for _, c := range []struct {
		rule   string
		wanted state.TLSPhase
		nodes  string
		want   string // now, next and the reason to wait
	}{
		{"a new cluster starts with TLS", 3, "new new new", "3 3"},
		{"a new cluster starts without TLS if a node does not support it", 3, "new new new-unable", "0 0"},
		{"servers offer TLS first", 3, "0 0 0", "1 1"},
		{"a cluster continues without TLS if a node does not support it", 3, "0 0 0-unable", "0 0"},
		{"all nodes follow the one that is ahead", 3, "0 1 0", "1 1"},
		{"no server requires TLS before all offer it", 3, "1 1 1-late", "1 2 PostgreSQL on node c to run with its configuration"},
		{"no server requires TLS before all present a valid certificate", 3, "1 1-unverified 1", "1 2 PostgreSQL on node b to present a valid certificate"},
		{"standbys verify their primary once all servers offer TLS", 3, "1 1 1", "2 2"},
		{"no server requires TLS before all standbys verify their primary", 3, "2 2-late 2", "2 3 PostgreSQL on node b to run with its configuration"},
		{"servers require TLS last", 3, "2 2 2", "3 3"},
		{"the rollout ends when servers require TLS", 3, "3 3-late 3-unverified", "3 3"},
		{"a new node starts at the stage of the others", 3, "2 2-late new", "2 3 PostgreSQL on node b to run with its configuration"},
		{"disabling: servers first stop requiring TLS", 0, "3 3 3", "2 2"},
		{"disabling: all servers must stop requiring TLS", 0, "2 3 3", "2 2"},
		{"disabling: standbys then connect without TLS", 0, "2 2 2", "1 1"},
		{"disabling: standbys keep TLS while a server requires it", 0, "2 2 2-late", "2 1 PostgreSQL on node c to run with its configuration"},
		{"disabling: servers stop offering TLS last", 0, "1 1 1", "0 0"},
		{"enabling reverses a partial disabling", 3, "1 2 2", "2 2"},
		{"disabling reverses a partial enabling", 0, "1 2 2", "1 1"},
		{"new CA: servers first stop requiring TLS", 3, "3-old 3-old 3-old", "keep 2 2"},
		{"new CA: standbys then stop verifying certificates", 3, "2-old 2-old 2-old", "keep 1 1"},
		{"new CA: all nodes are assigned that stage", 3, "1-old 2-old 2-old", "keep 1 1"},
		{"new CA: all nodes must load that stage", 3, "1-old 1-old 1-late-old", "keep 1 1 PostgreSQL on node c to run with its configuration"},
		{"new CA: servers then get new certificates", 3, "1-old 1-old 1-old", "1 1"},
		{"new CA: all servers must get new certificates", 3, "1 1-old 1", "1 1"},
		{"new CA: the rollout then continues", 3, "1 1 1", "2 2"},
		{"new CA: servers without TLS start with new certificates", 3, "0-old 0-old 0-old", "1 1"},
	} {
		t.Run(c.rule, func(t *testing.T) {
			got := choose(c.wanted, tlsNodes(t, c.nodes))
			if text := strings.TrimSpace(fmt.Sprintln(got.Now, got.Next, got.WaitingFor)); text != strings.TrimPrefix(c.want, "keep ") || got.KeepsCA != strings.HasPrefix(c.want, "keep ") {
				t.Errorf("%s: got %q, keep %t, want %q", c.nodes, text, got.KeepsCA, c.want)
			}
		})
	}
}
