package daemon

import (
	"bytes"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/state"
)

// A machine that was replaced during a partition is unaware of the replacement. Its vote must not give the old primary
// a majority while the new machine's vote gives a majority to another primary.
func TestReplacedMachineDoesNotRepresentItsNode(t *testing.T) {
	a, b := formWithTwo(t)
	lease := liveness.LeaseRequest{Node: "a", Incarnation: a.raft.Incarnation(), Term: 3}
	if _, err := a.voter.RequestLease(t.Context(), "b", lease); err != nil {
		t.Fatalf("before the replacement: %v", err)
	}
	if err := a.voter.RevokeLeases(t.Context(), "b", 2); err != nil {
		t.Fatalf("before the replacement: %v", err)
	}
	if _, err := b.voter.grantLease(t.Context(), lease); err != nil {
		t.Errorf("a request of an earlier version, which does not name the receiver: %v", err)
	}

	// The new machine appears in the Raft configuration before it does in the cluster state.
	n := b.joiner.start.Node
	next := raftstore.Member{Name: "b", Incarnation: "0123abcd", Address: b.raft.Self().Address}
	if err := a.raft.AddNonvoter(t.Context(), next); err != nil {
		t.Fatal(err)
	}
	if reply, err := a.voter.RequestLease(t.Context(), "b", lease); !api.HasStatus(err, http.StatusPreconditionFailed) {
		t.Errorf("the old machine responds to a lease request with %+v, %v", reply, err)
	}
	if err := a.voter.RevokeLeases(t.Context(), "b", 9); !api.HasStatus(err, http.StatusPreconditionFailed) {
		t.Errorf("the old machine counts as a voter that has revoked leases: %v", err)
	}

	now := time.Now()
	add := state.AddMember{Member: MemberOf(n, next.Incarnation, now), Format: state.RecordFormat}
	if err := a.store.Propose(t.Context(), state.Command{At: now, By: "a", AddMember: &add}); err != nil {
		t.Fatal(err)
	}
	var log bytes.Buffer
	a.instructor.log = zerolog.New(&log)
	if a.instructor.sendAssignment(t.Context(), "b", agent.Instructions{}); !strings.Contains(log.String(), "for incarnation "+next.Incarnation) {
		t.Errorf("the old machine accepts the assignment of the new one: %s", log.String())
	}
}
