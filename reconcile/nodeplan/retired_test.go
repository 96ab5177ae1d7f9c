package nodeplan_test

import (
	"testing"

	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

func TestUnadoptedServerStaysOnARetiredNode(t *testing.T) {
	for _, host := range []string{"external", "external stopped"} {
		if got := actionLine(nodeplan.NextAction(assigned(state.RoleRetired), hostWith(t, state.RoleRetired, host))); got != "" {
			t.Errorf("%s: got action %q, want none", host, got)
		}
	}
}
