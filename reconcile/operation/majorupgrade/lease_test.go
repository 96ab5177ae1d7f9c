package majorupgrade

import (
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestANodeIsNotLostWhileALeaseOfAnEarlierSpecMayBeValid(t *testing.T) {
	desired := spec.NewCluster("test")
	for silent, want := range map[time.Duration]bool{30 * time.Second: false, 3 * time.Minute: true} {
		p := planner{Input: operation.Input{
			Spec:     desired,
			Record:   &state.Record{Spec: desired, EarlierLease: time.Minute},
			Observed: state.Observed{Nodes: map[string]state.NodeView{"a": {SinceReport: silent}}},
		}}
		if got := p.lost("a"); got != want {
			t.Errorf("after %s: lost is %t, want %t", silent, got, want)
		}
	}
}
