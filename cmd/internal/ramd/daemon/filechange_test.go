package daemon

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

type auditor struct{ entries []api.AuditEntry }

func (a *auditor) Audit(e api.AuditEntry) { a.entries = append(a.entries, e) }

// formWithTwo makes a the leader of a cluster in which b is a member too.
func formWithTwo(t *testing.T) (a, b *membership) {
	t.Helper()
	a, b = openTwo(t)
	if err := a.identity.Set(peer.Identity{ClusterID: "id", PeerToken: peer.NewSecret()}); err != nil {
		t.Fatal(err)
	}
	form(t, a)
	if b.joiner.join(t.Context(), a.joiner.start.Node, nil); b.identity.Get() != a.identity.Get() {
		t.Fatal("b has not joined")
	}
	return a, b
}

func TestOnlyNodesThatWatchAFileChangeTheSpec(t *testing.T) {
	a, b := formWithTwo(t)
	log := &auditor{}
	a.fileChanges.audit = log
	change := func(node string) error {
		return b.peers.client.CallNode(t.Context(), ramdIn(a.joiner.start.Node), peer.PathSpecFile, peer.SpecFileChange{Node: node, Apply: api.ApplyRequest{Spec: &spec.Cluster{}}}, nil)
	}
	if err := change("a"); !api.HasStatus(err, http.StatusForbidden) {
		t.Errorf("b on behalf of a: %v", err)
	}
	if err := change("b"); !api.HasStatus(err, http.StatusServiceUnavailable) {
		t.Errorf("before b has reported: %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- a.leader.Run(ctx) }()
	defer func() { cancel(); <-ended }()
	for !a.leader.Report(state.Report{Node: "b", Incarnation: b.raft.Incarnation()}) {
		time.Sleep(time.Millisecond)
	}
	for range 3 {
		if err := change("b"); !api.HasStatus(err, http.StatusForbidden) {
			t.Errorf("a node without --watch: %v", err)
		}
		b.peers.client.Transport(ramdIn(a.joiner.start.Node)).(*http.Transport).CloseIdleConnections()
	}
	a.leader.Report(state.Report{
		Node:        "b",
		Incarnation: b.raft.Incarnation(),
		ConfigFacts: state.ConfigFacts{WatchesSpec: true},
	})
	if err := change("b"); err == nil || api.HasStatus(err, http.StatusForbidden) {
		t.Errorf("a node with --watch, which sends an invalid spec: %v", err)
	}
	var who []string
	for _, e := range log.entries {
		who = append(who, e.Who)
		if e.Path != peer.PathSpecFile || e.Remote == "" || e.Status == http.StatusOK || e.Result == "" {
			t.Errorf("the audit log has %+v", e)
		}
	}
	if len(who) != 3 || who[0] != "watch on a" || who[1] != "watch on b" {
		t.Errorf("the audit log names %q", who)
	}
}

func TestMembersCannotActForOtherNodes(t *testing.T) {
	a, b := formWithTwo(t)
	to := ramdIn(a.joiner.start.Node)
	for path, call := range map[string]any{peer.PathReport: state.Report{Node: "c"}, peer.PathLease: liveness.LeaseRequest{Node: "c"}} {
		if err := b.peers.client.CallMember(t.Context(), to, path, call, nil); !api.HasStatus(err, http.StatusForbidden) {
			t.Errorf("%s on behalf of node c: %v", path, err)
		}
	}
	if err := b.peers.client.CallMember(t.Context(), to, peer.PathReport, state.Report{Node: "b"}, nil); api.HasStatus(err, http.StatusForbidden) {
		t.Errorf("a report for the caller's own node: %v", err)
	}
}

// The node was removed while its ramd was down.
func TestARemovedIncarnationLearnsOfItsRemoval(t *testing.T) {
	a, b := formWithTwo(t)
	report := state.Report{Node: "b", Incarnation: "an earlier one"}
	err := b.peers.client.CallMember(t.Context(), ramdIn(a.joiner.start.Node), peer.PathReport, report, nil)
	if !api.HasStatus(err, http.StatusGone) {
		t.Errorf("got %v, want status %d", err, http.StatusGone)
	}
}
