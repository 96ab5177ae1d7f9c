package health_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
)

// servers parses a list of nodes such as "a:15.17/15.18", which gives the running and the installed release. An
// underscore stands for a space. The first node is the primary. A node without releases is unreachable.
func servers(text string) status.Status {
	s := status.Status{Cluster: "demo"}
	for i, part := range strings.Fields(text) {
		name, releases, runs := strings.Cut(part, ":")
		n := status.NodeStatus{Name: name, Role: state.RoleStandby, State: status.NodeRunning}
		switch running, installed, known := strings.Cut(strings.ReplaceAll(releases, "_", " "), "/"); {
		case !runs:
			n.Role, n.State = state.RoleUnknown, status.NodeUnreachable
		case known:
			n.Binaries = &pg.BinaryVersions{Running: running, Installed: installed}
			if running != installed {
				n.Binaries.Replaced = []string{"postgres"}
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

func TestServersThatWaitForARestartAreNamed(t *testing.T) {
	obs := state.Observed{Nodes: map[string]state.NodeView{}}
	for _, n := range servers("a:15.17/15.18 b:15.18/15.18 c:15.17/15.18 d:15.16/15.18 e:15.17/15.18").Nodes {
		obs.Nodes[n.Name] = state.NodeView{Reachable: n.Name != "e", Report: state.Report{Server: pg.Server{State: pg.ServerRunning, Binaries: n.Binaries}}}
	}
	const how = ": to restart while the poolers hold their clients, run ramctrl upgrade --minor"
	want := []string{"PostgreSQL on d: 15.16 runs, 15.18 is installed" + how, "PostgreSQL on a, c: 15.17 runs, 15.18 is installed" + how}
	if diff := cmp.Diff(want, health.OutdatedBinaries(obs).Texts()); diff != "" {
		t.Error(diff)
	}
}

func TestKnownDefectsAreOneLine(t *testing.T) {
	for version, want := range map[int]string{
		150018: "PostgreSQL 15.18 has 6 known defects: install 15.20 or later",
		130023: "PostgreSQL 13.23 has 4 known defects: upgrade to a later major version",
		150099: "",
	} {
		view := state.NodeView{Reachable: true, Report: state.Report{Server: pg.Server{State: pg.ServerRunning, Version: version}}}
		if got := strings.Join(health.Defects(state.Observed{Nodes: map[string]state.NodeView{"a": view}}).Texts(), ""); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
