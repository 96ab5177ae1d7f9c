package sim

import (
	"errors"
	"fmt"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

// A Starter returns the change that starts an operation, as the Start function of its kind does.
type Starter func(rec *state.Record, obs state.Observed) (state.StateChange, error)

// Operate starts or cancels an operation through a node that considers itself the leader. It returns an error if there
// is no such node, if start fails, or if the change is not committed.
func (w *World) Operate(start Starter) error {
	h := w.anyLeader()
	if h == nil {
		return errors.New("there is no leader")
	}
	change, err := start(h.appliedRecord(), h.observed())
	if err != nil {
		return err
	}
	return w.decide(h, state.Command{Operate: &change}, "OPERATOR "+string(encode(change.Operation)))
}

// Cancel returns the Starter that cancels the operation of a kind.
func Cancel(kind state.OperationKind) Starter {
	return func(rec *state.Record, obs state.Observed) (state.StateChange, error) {
		op := rec.ActiveOperation(kind)
		if op == nil {
			return state.StateChange{}, fmt.Errorf("no %s is in progress", kind)
		}
		return planner.CancelOperation(rec, obs, *op, "operator")
	}
}

// InstallRelease installs the next minor release of PostgreSQL on all hosts. Running servers are unaffected.
func (w *World) InstallRelease() { w.release++ }

// OutdatedServers returns the hosts whose servers run an older release than the installed one.
func (w *World) OutdatedServers() (names []string) {
	for _, h := range w.hosts {
		if h.binaries().Outdated() {
			names = append(names, h.name)
		}
	}
	return names
}

// binaries compares the running server with the installed release. It returns nil before the first InstallRelease.
func (h *host) binaries() *pg.BinaryVersions {
	if h.server == nil || h.w.release == 0 {
		return nil
	}
	p := &pg.BinaryVersions{Running: fmt.Sprint(major, ".", h.server.release), Installed: fmt.Sprint(major, ".", h.w.release)}
	if p.Running != p.Installed {
		p.Replaced = []string{"postgres"}
	}
	return p
}

// checkOperations checks a command against the phase tables, and applies its effects on the other checks.
func (w *World) checkOperations(before, after *state.Record, cmd state.Command) {
	if op := before.LockedBy(state.LockPrimary | state.LockManagement); op != nil && before.Failover == nil && after.Failover != nil {
		w.violation("a failover began in phase %s of %s", op.Phase.Name, op.Title())
	}
	if after.Rotation.Version != before.Rotation.Version {
		for _, h := range w.hosts {
			if h.isMember(after) && h.secretsVersion+1 < after.Rotation.Version && before.Rotation.InProgress() {
				w.violation("the secrets have version %d, and %s still has %d",
					after.Rotation.Version, h.name, h.secretsVersion)
			}
		}
	}
	if step := cmd.BeginStep; step != nil && step.Change.Restored != nil {
		w.checkRestore(after, *step.Change.Restored)
	}
}
