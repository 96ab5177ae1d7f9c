package daemon

import (
	"testing"
	"time"

	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/spec"

	"github.com/ramhq/ram/reconcile/state"
)

func TestANodeSupportsOneTakeoverAtATime(t *testing.T) {
	var r reservation
	began := time.Now()
	for _, step := range []struct {
		after         time.Duration
		founder, want string
	}{{0, "", ""}, {0, "d", "d"}, {time.Second, "", "d"}, {time.Second, "e", "d"}, {2 * reservationPeriod, "e", "e"}} {
		if got := r.offer(step.founder, began.Add(step.after)); got != step.want {
			t.Errorf("%+v: the node supports %q", step, got)
		}
	}
}

func TestNoNodeJoinsAGroupThatATakeoverHasSuperseded(t *testing.T) {
	j := joiner{store: statestore.New(statestore.NewFSM(), nil)}
	nodes := []spec.Node{{Name: "old"}, {Name: "new"}}
	responses := map[string]peer.NodeInfo{"old": {Superseded: []string{"1"}}, "new": {Superseded: []string{"1", "2"}}}
	if got := j.inNewestGroup(nodes, responses); len(got) != 1 || got[0].Name != "new" {
		t.Errorf("a node with an empty disk would join through %v", got)
	}
	delete(responses, "new")
	j.superseded.Mark = "2"
	if got := j.inNewestGroup(nodes[:1], responses); len(got) != 0 {
		t.Errorf("a node that has left the old group would rejoin it through %v", got)
	}
}

func TestATakeoverRequiresASharedClusterKey(t *testing.T) {
	none, old, rotated := state.Report{}, state.Report{KeyID: "1"}, state.Report{KeyID: "2", PreviousKeyID: "1"}
	for _, c := range []struct {
		name, host    string
		node, founder state.Report
		want          bool
	}{
		{"the same key", "10.0.0.1", old, old, true},
		{"a rotation", "10.0.0.1", old, rotated, true},
		{"another key", "10.0.0.1", old, state.Report{KeyID: "3"}, false},
		{"a missing key", "10.0.0.1", none, old, false},
		{"no keys", "10.0.0.1", none, none, false},
		{"no keys on one machine", "127.0.0.2", none, none, true},
	} {
		if got := canRejoin(c.host, c.node, c.founder); got != c.want {
			t.Errorf("%s: canRejoin = %t, want %t", c.name, got, c.want)
		}
	}
}
