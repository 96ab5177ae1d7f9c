package agent

import (
	"testing"
	"time"
)

func TestRouteKeepsTheNodeThatWorks(t *testing.T) {
	var r Route
	now := time.Now()
	for _, step := range []struct {
		rule, leader string
		failed       bool
		after        time.Duration
		want         int
	}{
		{"the leader is first", "a", false, 0, 0},
		{"a failure selects another node", "a", true, 0, 1},
		{"that node is kept", "a", false, time.Second, 1},
		{"after one failure, the leader is soon tried again", "a", false, shortDetour, 0},
		{"after a second one, the other node is kept longer", "a", true, longDetour, 1},
		{"the leader is tried again later", "a", false, time.Second, 0},
		{"it fails again", "a", true, 0, 1},
		{"so does the other node", "a", true, 0, 2},
		{"a new leader is tried at once", "b", false, 0, 0},
		{"the leader is lost", "", false, 0, 0},
		{"without a leader, a failure selects another node", "", true, 0, 1},
		{"without a leader, that node is kept", "", false, 2 * longDetour, 1},
	} {
		if step.failed {
			r.Failed(now)
		}
		now = now.Add(step.after)
		if got := r.Next(step.leader, 3, now); got != step.want {
			t.Errorf("%s: got node %d, want %d", step.rule, got, step.want)
		}
	}
}
