package converged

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
	upgrade := &state.Upgrade{From: state.System{ID: rec.SystemID}}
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
			a.Data.Source = state.DataSource{Kind: state.FromStaged, Staged: 1, Branch: state.StagedBranch{ID: "x"}}
		}, "not valid with the duty"},
		{"an adoption of nothing", "b", func(a *state.Assignment) { a.Data.Origin.Kind = state.ProvenanceAdopted }, "describe a server"},
		{"an adoption of any system", "b", func(a *state.Assignment) { a.Data.Origin = state.Adoption{}.Origin() }, "no system identifier"},
		{"an unknown data state", "b", func(a *state.Assignment) { a.Data.State = "x" }, "unknown data state"},
		{"an unknown task", "b", func(a *state.Assignment) { a.Task.Kind = "x" }, "unknown task"},
		{"a release during an upgrade", "b", func(a *state.Assignment) {
			a.Task = upgrade.Task(state.UpgradeKeep)
			a.Task.Release = &state.Release{}
		}, "its own parameters"},
		{"a release during an adoption", "b", func(a *state.Assignment) {
			a.SystemID, a.Data.Origin, a.Task = 0, state.Adoption{SystemID: 7}.Origin(), state.Release{}.Task()
		}, "completely adopted"},
		{"pg_upgrade on a standby", "b", func(a *state.Assignment) { a.Task = upgrade.Task(state.UpgradeConvert) }, "not valid with the duty"},
		{"a fallback that accepts writes", "a", func(a *state.Assignment) { a.Task = upgrade.Task(state.UpgradeHold) }, "not valid with the duty"},
		{"a bundle after the link", "b", func(a *state.Assignment) {
			a.Task = upgrade.Task(state.UpgradeKeep)
			a.Task.Upgrade.Source = "a"
		}, "another stage"},
		{"an upgrade of another system", "b", func(a *state.Assignment) { a.Task = new(state.Upgrade).Task(state.UpgradeKeep) }, "other systems"},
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
