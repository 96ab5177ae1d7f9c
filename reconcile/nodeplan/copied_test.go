package nodeplan_test

import (
	"testing"

	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// The agent's actions on a copied data directory.
func TestCopiedData(t *testing.T) {
	catchingUp := func(a *state.Assignment) { a.Data.State = state.DataCatchingUp }
	rejected := "fail: " + state.DescribeCopiedData(assigned(state.RoleStandby).Node)
	for _, rule := range []struct {
		name, role, host string
		change           func(*state.Assignment)
		act              string
	}{
		{"the copy is not started", "standby", "stopped", func(*state.Assignment) {}, ""},
		{"reject the copy if an older leader assigns it", "standby", "stopped", catchingUp, rejected},
		{"reject the copy regardless of its generation", "standby", "older-generation stopped", catchingUp, rejected},
		{"reject a copy of a primary without rewinding or starting it", "standby", "was-primary stopped", catchingUp, rejected},
		{"stop a server that was started manually on the copy", "standby", "unguarded", catchingUp, "stop"},
		{"no action during a failover", "detached", "stopped", catchingUp, ""},
		{"no action on a copy of a primary during a failover", "detached", "was-primary stopped", catchingUp, ""},
		{"replace the copy as assigned", "standby", "older-generation stopped", func(a *state.Assignment) { a.Data.Replaces = state.ReplacesCopied }, "clone"},
		{"replace the copy from a backup", "restored-standby", "older-generation stopped", catchingUp, "restore"},
		{"leave a copy of another cluster untouched", "standby", "other-system stopped", catchingUp, "fail: the data directory belongs to another PostgreSQL cluster (system identifier 8, this cluster has 7): move it away"},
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
