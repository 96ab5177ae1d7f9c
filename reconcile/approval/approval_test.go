package approval_test

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/approval"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/spec"
)

// A watched file has no source block. The tests of package gitsync cover the other levels.
func TestASpecWithoutASourceHasTheDefaultLevel(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	unprotected := reconciletest.MustSpec(t, "a b c")
	unprotected.Protect = []string{spec.ProtectBackups}
	for want, next := range map[string]*spec.Cluster{
		"":                            reconciletest.MustSpec(t, "a b c; max_connections=200"),
		"destroys the data on node c": reconciletest.MustSpec(t, "a b"),
		`removes "data" from protect`: unprotected,
	} {
		got := strings.Join(approval.Effects(w.Record, next, planner.Diff(next, w.Record, w.Observed())), "; ")
		if (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
