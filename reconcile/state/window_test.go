package state

import (
	"slices"
	"testing"

	"github.com/ramhq/ram/spec"
)

func TestRemovedWindowsApplyUntilTheRolloutEnds(t *testing.T) {
	windows := []spec.MaintenanceWindow{spec.NewMaintenanceWindow("night")}
	r := &Record{SystemID: 1, Spec: spec.NewCluster("demo")}
	r.Spec.MaintenanceWindows = windows
	accept := func(node string, immediate bool, want []spec.MaintenanceWindow) {
		t.Helper()
		next := spec.NewCluster("demo")
		next.Nodes = []spec.Node{{Name: node}}
		r.Spec, r.Rollout = next, r.RolloutOf(next, immediate)
		if got := r.Windows(r.Spec, false); !slices.Equal(got, want) {
			t.Errorf("revision with node %s has the windows %v, want %v", node, got, want)
		}
	}
	accept("a", false, windows)
	accept("b", false, windows)
	accept("c", true, nil)
	accept("d", false, nil)
}
