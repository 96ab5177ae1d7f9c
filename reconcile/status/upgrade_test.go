package status_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/status"
)

// servers reads nodes such as "a:15.17/15.18": the release that runs, and the installed one. An underscore is a space.
// The first node is the primary. A node without releases does not run.
func servers(text string) status.Status {
	s := status.Status{Cluster: "demo"}
	for i, part := range strings.Fields(text) {
		name, releases, runs := strings.Cut(part, ":")
		n := status.NodeStatus{Name: name, Role: state.RoleStandby, State: status.NodeRunning}
		switch running, installed, known := strings.Cut(strings.ReplaceAll(releases, "_", " "), "/"); {
		case !runs:
			n.Role, n.State = state.RoleUnknown, status.NodeUnreachable
		case known:
			n.Programs = &pg.Programs{Running: running, Installed: installed}
			if running != installed {
				n.Programs.Replaced = []string{"postgres"}
			}
		}
		if i == 0 {
			n.Role, s.Primary = state.RolePrimary, name
		}
		s.Nodes = append(s.Nodes, n)
	}
	s.Nodes = append(s.Nodes, status.NodeStatus{Name: "w", Role: state.RoleWitness, State: status.NodeAbsent})
	return s
}

func TestMinorUpgrade(t *testing.T) {
	for _, c := range []struct{ rule, servers, want string }{
		{"nothing is left", "a:15.18/15.18 b:15.18/15.18", "standbys []"},
		{"standbys come first", "a:15.17/15.18 b:15.17/15.18 c:15.17/15.18", "standbys [b c], then a"},
		{"only old ones restart", "a:15.17/15.18 b:15.18/15.18 c:15.17/15.18", "standbys [c], then a"},
		{"the primary may be done", "a:15.18/15.18 b:15.17/15.18", "standbys [b]"},
		{"a lost standby may run anything", "a:15.17/15.18 b:15.17/15.18 c", "standbys [b], then a; the ramd of node c does not answer: start it, or remove the node from the spec"},
		{"a single server restarts in place", "a:15.17/15.18", "standbys [], then a in place"},
		{"a lost standby may take over later", "a:15.17/15.18 b", "standbys [], then a; the ramd of node b does not answer: start it, or remove the node from the spec"},
		{"every host has the same release", "a:15.17/15.18 b:15.17/15.17", "standbys [], then a; different releases of PostgreSQL are installed: 15.17 on b, 15.18 on a; install the same one on every host first"},
		{"distributions may differ", "a:15.17/15.18 b:15.17/15.18_(Debian)", "standbys [b], then a"},
		{"programs that were removed do not start", "a:15.17/15.18 b:15.17/", "standbys [], then a; the programs of PostgreSQL on node b were removed: install them again"},
		{"every ramd says what is installed", "a:15.17/15.18 b:", "standbys [], then a; node b does not say which PostgreSQL is installed there: wait a moment, or upgrade its ramd first"},
	} {
		u := servers(c.servers).MinorUpgrade()
		got := fmt.Sprintf("standbys %s", u.Standbys)
		if u.Primary != "" {
			got += ", then " + u.Primary
			if u.InPlace {
				got += " in place"
			}
		}
		if diff := cmp.Diff(c.want, strings.Join(append([]string{got}, u.Refusals...), "; ")); diff != "" {
			t.Errorf("%s: %s", c.rule, diff)
		}
		if u.Empty() != (got == "standbys []") {
			t.Errorf("%s: empty is %t", c.rule, u.Empty())
		}
	}
}

func TestMinorUpgradeDoesNotBeginWithAStoppedReplication(t *testing.T) {
	s := servers("a:15.17/15.18 b:15.17/15.18 c:15.17/15.18")
	s.Nodes[2].Reason = state.ReplicationStopped
	want := []string{"node c has to be restarted, and its replication was stopped: ramctrl replication start starts it again"}
	if diff := cmp.Diff(want, s.MinorUpgrade().Refusals); diff != "" {
		t.Error(diff)
	}
}

func TestServersThatWaitForARestartAreNamed(t *testing.T) {
	obs := state.Observed{Nodes: map[string]state.NodeView{}}
	for _, n := range servers("a:15.17/15.18 b:15.18/15.18 c:15.17/15.18 d:15.16/15.18 e:15.17/15.18").Nodes {
		obs.Nodes[n.Name] = state.NodeView{Reachable: n.Name != "e", Report: state.Report{Server: pg.Server{State: pg.ServerRunning, Programs: n.Programs}}}
	}
	const how = "; to restart without an error for clients of the poolers: ramctrl upgrade --minor"
	want := []string{"PostgreSQL on d: 15.16 runs, 15.18 is installed" + how, "PostgreSQL on a, c: 15.17 runs, 15.18 is installed" + how}
	if diff := cmp.Diff(want, status.ProgramWarnings(obs)); diff != "" {
		t.Error(diff)
	}
}
