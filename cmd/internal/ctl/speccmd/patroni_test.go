package speccmd

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestPatroniStartsOnThePrimaryFirst(t *testing.T) {
	c := spec.NewCluster("shop")
	c.Replication = spec.Replication{Mode: spec.ModeQuorum, OnStandbyLoss: spec.OnStandbyLossDegrade}
	c.Nodes = []spec.Node{{Name: "a", Priority: 100}, {Name: "b", Priority: 100}, {Name: "w", Witness: true}, {Name: "c"}}
	node := func(name, releasedTo string) api.NodeInfo {
		return api.NodeInfo{NodeStatus: status.NodeStatus{Name: name}, Report: state.Report{
			OperationFacts: state.OperationFacts{ReleasedTo: releasedTo},
		}}
	}
	nodes := []api.NodeInfo{node("a", "/a/patroni.yml"), node("b", "/b/patroni.yml"), node("w", ""), node("c", "")}
	text := patroniHandover(c, nodes, "b")
	var commands []string
	for line := range strings.Lines(text) {
		if command, ok := strings.CutPrefix(line, "   on "); ok {
			commands = append(commands, strings.TrimSpace(command))
		}
	}
	start := ":  systemctl disable --now ramd@shop && systemctl unmask patroni && systemctl enable --now patroni"
	want := []string{
		"a:  mv --backup=numbered /a/patroni.yml /etc/patroni/config.yml",
		"b:  mv --backup=numbered /b/patroni.yml /etc/patroni/config.yml",
		"b:  patronictl -c /etc/patroni/config.yml remove shop",
		"b" + start, "a" + start, "w:  systemctl disable --now ramd@shop",
		"b:  patronictl -c /etc/patroni/config.yml list",
		"b:  patronictl -c /etc/patroni/config.yml resume",
		"b:  patronictl -c /etc/patroni/config.yml edit-config --force -s synchronous_mode_strict=false",
	}
	if diff := cmp.Diff(want, commands); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if !strings.Contains(text, "PostgreSQL on c is still managed by ram") {
		t.Errorf("the output does not report the missing server:\n%s", text)
	}
}

func TestReleasedPrimary(t *testing.T) {
	node := func(name string, standby bool, nodeState status.NodeState) api.NodeInfo {
		n := api.NodeInfo{NodeStatus: status.NodeStatus{Name: name, State: nodeState}, Report: state.Report{
			OperationFacts: state.OperationFacts{ReleasedTo: "/" + name + "/patroni.yml"},
		}}
		n.Report.Data = pg.DataDirectory{State: pg.DirCluster, Standby: standby}
		if nodeState == status.NodeAbsent {
			n.Report.Data = pg.DataDirectory{State: pg.DirAbsent}
		}
		return n
	}
	for _, test := range []struct{ nodes, want, wantErr string }{
		{"a:primary b:standby", "a", ""},
		{"a:standby b:primary", "b", ""}, // promoted manually
		{"a:lost b:primary", "b", ""},
		{"a:primary b:empty", "a", ""},
		{"a:lost b:standby", "", "promote a standby"},
		{"a:primary b:primary", "", "a and b"},
	} {
		var nodes []api.NodeInfo
		for _, text := range strings.Fields(test.nodes) {
			name, role, _ := strings.Cut(text, ":")
			nodeState := status.NodeRunning
			switch role {
			case "lost":
				nodeState = status.NodeUnreachable
			case "empty":
				nodeState = status.NodeAbsent
			}
			nodes = append(nodes, node(name, role == "standby", nodeState))
		}
		got, err := releasedPrimary(nodes)
		if got != test.want || (err == nil) != (test.wantErr == "") || err != nil && !strings.Contains(err.Error(), test.wantErr) {
			t.Errorf("%s: %q, %v", test.nodes, got, err)
		}
	}
}
