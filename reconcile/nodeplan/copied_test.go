package nodeplan_test

import (
	"testing"

	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// The agent's actions on a pre-seeded data directory.
func TestPreseededData(t *testing.T) {
	catchingUp := func(a *state.Assignment) { a.CatchingUp = true }
	for _, rule := range []struct {
		name, role, host string
		change           func(*state.Assignment)
		act              string
	}{
		{"nothing until the leader has recorded that it may lack commits", "standby", "stopped", func(*state.Assignment) {}, ""},
		{"to use it afterwards", "standby", "stopped", catchingUp, "use-copy"},
		{"to use it regardless of its generation", "standby", "older-copy stopped", catchingUp, "use-copy"},
		{"to use a copy of a primary without rewinding or starting it", "standby", "was-primary stopped", catchingUp, "use-copy"},
		{"to stop a server that was started manually on it", "standby", "unguarded", catchingUp, "stop"},
		{"nothing during a failover", "frozen", "stopped", catchingUp, ""},
		{"nothing with a primary's in a failover", "frozen", "was-primary stopped", catchingUp, ""},
		{"to replace it as assigned", "standby", "older-copy stopped", func(a *state.Assignment) { a.ReplacesCopy = true }, "clone"},
		{"to replace it from a backup", "restored-standby", "older-copy stopped", catchingUp, "restore"},
		{"to leave that of another cluster", "standby", "other-system stopped", catchingUp, "fail: the data directory belongs to another PostgreSQL cluster (system identifier 8, this cluster has 7): move it away"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			a, host := assigned(state.Role(rule.role)), hostWith(t, state.Role(rule.role), rule.host)
			rule.change(&a)
			host.Data.Copied = true
			if got := actionLine(nodeplan.NextAction(a, host)); got != rule.act {
				t.Errorf("got %q, want %q", got, rule.act)
			}
		})
	}
}
