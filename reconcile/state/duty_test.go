package state_test

import (
	"errors"
	"testing"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

func TestInvalidAssignmentsAreRejected(t *testing.T) {
	rec := reconciletest.ConvergedWorld(t, "a b c").Record
	backup := &state.RestoreSource{Repository: "main", Backup: "x"}
	for _, rule := range []struct {
		name, node string
		edit       func(*state.Assignment)
		wantErr    string
	}{
		{"no duty", "b", func(a *state.Assignment) { a.Duty = state.Duty{} }, "unknown duty"},
		{"a second primary", "b", func(a *state.Assignment) { a.Duty = state.Primary{}.Duty() }, "is not the primary"},
		{"a primary that rewinds", "a", func(a *state.Assignment) { a.Duty.Follow.Rewind = true }, "another duty"},
		{"a promise with an upstream", "b", func(a *state.Assignment) { a.Duty.Kind = state.DutyDetach }, "another duty"},
		{"following nothing", "b", func(a *state.Assignment) { a.Duty = state.Follow{}.Duty() }, "no upstream"},
		{"following itself", "a", func(a *state.Assignment) { a.Duty = rec.Assignments["b"].Duty }, "its own upstream"},
		{"a restore of nothing", "b", func(a *state.Assignment) { a.Data.Source.Kind = state.FromBackup }, "name a backup"},
		{"a clone with a backup", "b", func(a *state.Assignment) { a.Data.Source.Restore = backup }, "name a backup"},
		{"a deferred restore of a standby", "b", func(a *state.Assignment) {
			a.Data.Source = state.DataSource{Kind: state.FromBackupDeferred, Restore: backup}
		}, "not valid with the duty"},
		{"a permit from the future", "a", func(a *state.Assignment) { a.Grant.StartPermit = a.Serial + 1 }, "later serial"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			a := rec.Assignments[rule.node]
			a.Serial++
			rule.edit(&a)
			cmd := change(state.StateChange{Revision: rec.Revision, Assignments: []state.Assignment{a}})
			reconciletest.WantRejected(t, rec, cmd, rule.wantErr)
		})
	}
}

// An operator's request may be computed before the leader leaves the first phase, and proposed afterwards.
func TestAFailoverDoesNotReturnToAnEarlierPhase(t *testing.T) {
	request := func(rec *state.Record, kind state.FailoverKind) state.Command {
		return state.Command{BeginFailover: failover.BeginRequested(rec, kind, "", failover.Consent{})}
	}
	rec := reconciletest.ConvergedWorld(t, "a b c").Record
	draining, err := state.Transition(rec, request(rec, state.KindSwitchover))
	if err != nil {
		t.Fatal(err)
	}
	choosing, err := state.Transition(draining, request(draining, state.KindFailover))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := state.Transition(choosing, request(draining, state.KindSwitchover)); !errors.Is(err, state.ErrStale) {
		t.Errorf("got %v, want ErrStale", err)
	}
}
