package operator

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/failover/readiness"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

// noLinkChecks is a Calls.CheckLinks that leaves the reported results as they are.
func noLinkChecks(context.Context, string, []state.Link) ([]state.LinkResult, error) {
	return nil, errors.New("no response")
}

func TestStatusRepeatsFailedChecks(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	cfg := settled(t, func(*state.Record) {})
	cfg.Leader = fixedLeader{reconciletest.Observe(t, w, "a cannot-reach b replication; c unchecked")}
	for _, responds := range []bool{false, true} {
		if responds {
			cfg.Calls.CheckLinks = func(_ context.Context, node string, _ []state.Link) ([]state.LinkResult, error) {
				if node == "b" {
					t.Error("a node without failures was called")
				}
				return readiness.Passed(w.Record, node), nil
			}
		}
		s, err := New(cfg).Status.Status(t.Context())
		if err != nil || s.Converged != responds {
			t.Errorf("the nodes respond: %t, problems: %q, error: %v", responds, s.Problems(), err)
		}
	}
}

func TestSwitchoverChecksLinksFirst(t *testing.T) {
	cfg := settled(t, func(*state.Record) {})
	blocked := reconciletest.Observe(t, reconciletest.ConvergedWorld(t, "a b c"), "a cannot-reach b raft; c cannot-reach b raft")
	cfg.Calls.CheckLinks = func(_ context.Context, node string, _ []state.Link) ([]state.LinkResult, error) {
		return blocked.Nodes[node].Report.Links, nil
	}
	_, err := New(cfg).Failover.Failover(t.Context(), state.KindSwitchover, api.FailoverRequest{To: "b"})
	if err == nil || !strings.Contains(err.Error(), "cannot connect to its Raft port") {
		t.Errorf("error: %v", err)
	}
}
