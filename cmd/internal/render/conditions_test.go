package render

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/state"
)

func TestAConditionOfSeveralNodesIsListedOnce(t *testing.T) {
	on := func(node, message string) state.Condition {
		return state.Condition{Code: "drift", Severity: state.Warning, Node: node, Message: message}
	}
	var out strings.Builder
	statusConditions(&out, health.List{on("a", "same"), on("b", "other"), on("c", "same"), on("d", "same")}, Style{})
	const want = `
Conditions:
  warning  node a: same (also node c, node d) [drift]
  warning  node b: other [drift]
`
	if diff := cmp.Diff(want, out.String()); diff != "" {
		t.Error(diff)
	}
}
