package daemon

import (
	"testing"
	"time"

	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/spec"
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
