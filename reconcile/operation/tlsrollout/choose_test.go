package tlsrollout

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/state"
)

// tlsNodes parses nodes such as "2 3 new 1-late": the phases of their assignments, and their conditions.
func tlsNodes(t *testing.T, text string) (nodes []node) {
	t.Helper()
	for i, word := range strings.Fields(text) {
		phase, but, _ := strings.Cut(word, "-")
		n := node{Name: string(rune('a' + i)), HasAssignment: phase != "new", Applied: !strings.HasPrefix(but, "late"), Verified: but != "silent"}
		if but == "unable" {
			n.Problem, n.Verified = "PostgreSQL is built without OpenSSL", false
		}
		n.OtherCA = strings.HasSuffix(but, "old")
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
		{"a new cluster begins with it", 3, "new new new", "3 3"},
		{"unless a node cannot", 3, "new new new-unable", "0 0"},
		{"servers offer it first", 3, "0 0 0", "1 1"},
		{"a cluster goes on without it when a node cannot", 3, "0 0 0-unable", "0 0"},
		{"all nodes follow, whoever is first", 3, "0 1 0", "1 1"},
		{"nobody insists on it before all offer it", 3, "1 1 1-late", "1 2 PostgreSQL on node c to run with its configuration"},
		{"and have proved who they are", 3, "1 1-silent 1", "1 2 PostgreSQL on node b to present a valid certificate"},
		{"then standbys verify their primary", 3, "1 1 1", "2 2"},
		{"which all do before servers insist", 3, "2 2-late 2", "2 3 PostgreSQL on node b to run with its configuration"},
		{"then servers insist", 3, "2 2 2", "3 3"},
		{"and that is all", 3, "3 3-late 3-silent", "3 3"},
		{"a new node begins where the others are", 3, "2 2-late new", "2 3 PostgreSQL on node b to run with its configuration"},
		{"servers stop to insist first", 0, "3 3 3", "2 2"},
		{"all of them", 0, "2 3 3", "2 2"},
		{"then standbys connect without it", 0, "2 2 2", "1 1"},
		{"not before all servers let them", 0, "2 2 2-late", "2 1 PostgreSQL on node c to run with its configuration"},
		{"then no server offers it", 0, "1 1 1", "0 0"},
		{"a change of mind goes back from halfway", 3, "1 2 2", "2 2"},
		{"in both directions", 0, "1 2 2", "1 1"},
		{"before certificates of another authority, nobody insists on them", 3, "3-old 3-old 3-old", "keep 2 2"},
		{"then nobody checks them", 3, "2-old 2-old 2-old", "keep 1 1"},
		{"which all hear of", 3, "1-old 2-old 2-old", "keep 1 1"},
		{"and do", 3, "1-old 1-old 1-late-old", "keep 1 1 PostgreSQL on node c to run with its configuration"},
		{"then servers get them", 3, "1-old 1-old 1-old", "1 1"},
		{"all of them", 3, "1 1-old 1", "1 1"},
		{"then the cluster goes on", 3, "1 1 1", "2 2"},
		{"servers without TLS begin with them", 3, "0-old 0-old 0-old", "1 1"},
	} {
		t.Run(c.rule, func(t *testing.T) {
			got := choose(c.wanted, tlsNodes(t, c.nodes))
			if text := strings.TrimSpace(fmt.Sprintln(got.Now, got.Next, got.WaitingFor)); text != strings.TrimPrefix(c.want, "keep ") || got.KeepsCA != strings.HasPrefix(c.want, "keep ") {
				t.Errorf("%s: got %q, keep %t, want %q", c.nodes, text, got.KeepsCA, c.want)
			}
		})
	}
}
