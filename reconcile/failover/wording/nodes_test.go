package wording_test

import (
	"testing"

	"github.com/ramhq/ram/reconcile/failover/wording"
	"github.com/ramhq/ram/reconcile/state"
)

func TestThePassiveSiteIsTheReasonAndNotAHigherPriority(t *testing.T) {
	in := state.FailoverInput{
		OldPrimary: state.OldPrimary{Node: "a"},
		Nodes: []state.Candidate{
			{Node: "d", Priority: 200, Passive: true, Promised: true, Timeline: 1, LSN: 100},
			{Node: "b", Priority: 100, Promised: true, Timeline: 1, LSN: 100},
		},
	}
	const want = "it has as much WAL as node b, but it is in a passive site"
	if got := wording.Nodes(in, &state.Decision{Chosen: "b"}, false)[0].Reason; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
