package majorupgrade

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/state"
)

func TestAProblemOfSeveralNodesIsListedOnce(t *testing.T) {
	const missing = "PostgreSQL 18 is not installed: install it"
	var f Findings
	f.Add("a", &state.UpgradeCheck{Problems: []string{missing}})
	f.Add("b", &state.UpgradeCheck{Problems: []string{"the disk is full", missing}})
	f.Add("c", &state.UpgradeCheck{Problems: []string{missing}})
	if diff := cmp.Diff([]string{"nodes a, b, c: " + missing, "node b: the disk is full"}, f.Problems); diff != "" {
		t.Error(diff)
	}
}
