package failover

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// shutdownTimeout is how long a switchover waits for the old primary to shut down.
const shutdownTimeout = 20 * time.Second

// BeginRequested returns the command for a failover or switchover that an operator requested. If one is already in
// progress, the command updates its target and adds the operator's consent.
func BeginRequested(rec *state.Record, kind state.FailoverKind, target string, consent Consent) *state.BeginFailover {
	consent = consent.withStored(rec.Failover)
	if rec.Failover == nil {
		return begin(rec, state.Failover{
			Kind: kind, OldPrimary: rec.Primary, Target: target,
			AcceptLoss: consent.Loss, OldPrimaryStopped: consent.OldPrimaryStopped,
			StoppingOldPrimary: kind == state.KindSwitchover, Reason: "requested by an operator",
		})
	}
	f := *rec.Failover
	f.Target, f.AcceptLoss, f.OldPrimaryStopped = cmp.Or(target, f.Target), consent.Loss, consent.OldPrimaryStopped
	f.StoppingOldPrimary = f.StoppingOldPrimary && kind == state.KindSwitchover
	if kind == state.KindFailover {
		f.Kind = state.KindFailover
	}
	return &state.BeginFailover{Term: rec.Term, Failover: f, Assignments: detachAssignments(rec, rec.Term, f)}
}

func begin(rec *state.Record, f state.Failover) *state.BeginFailover {
	return &state.BeginFailover{Term: rec.Term, Failover: f, Assignments: detachAssignments(rec, rec.Term+1, f)}
}

// DetachAll returns the assignments that make every data node a standby without an upstream in the next term, in which
// the cluster abandons its current data.
func DetachAll(rec *state.Record) []state.Assignment {
	return detachAssignments(rec, rec.Term+1, state.Failover{})
}

// detachAssignments returns the assignments for a term without a primary: every data node becomes a
// standby without an upstream. While the old primary shuts down cleanly, the standbys keep their
// upstream, so that they receive everything that it wrote.
func detachAssignments(rec *state.Record, term uint64, f state.Failover) []state.Assignment {
	var list []state.Assignment
	for _, name := range slices.Sorted(maps.Keys(rec.Assignments)) {
		a := rec.Assignments[name]
		shutDown := f.StoppingOldPrimary && name == f.OldPrimary
		holdsData := a.Role == state.RolePrimary || a.Role == state.RoleStandby
		unchanged := a.Detached() && a.Term == term && a.ShutDownCleanly == shutDown
		if !holdsData || unchanged || f.StoppingOldPrimary && !shutDown {
			continue
		}
		a.Serial++
		a.Role, a.Term, a.Upstream = state.RoleStandby, term, nil
		a.Rewind, a.RestartedInPlace, a.PromoteDiverged = false, false, false
		a.ShutDownCleanly, a.CatchUpTo = shutDown, 0
		if rec.Spec != nil {
			n, inSpec := rec.Spec.Node(name)
			a.FinishReplay = inSpec && n.Promotable()
		}
		if f.Kind == "" { // a restore, which discards the WAL of all nodes
			a.FinishReplay, a.PromoteLSN = false, 0
		}
		list = append(list, a)
	}
	return list
}

// awaitShutdown continues a switchover when the old primary has shut down, cannot be reached, or has
// taken longer than shutdownTimeout. It does not wait for the last processes of the old server.
func awaitShutdown(rec *state.Record, obs state.Observed) NextAction {
	f, old := *rec.Failover, oldPrimaryOf(rec, obs)
	stopped := old.Dead || old.ShutDownCleanly
	unreachable := obs.Primary.SinceContact > rec.Spec.Failover.Detect.Std() && obs.Primary.ProbesFailed
	if !stopped && !unreachable && obs.Primary.FailoverFor < shutdownTimeout {
		return NextAction{WaitingFor: fmt.Sprintf("node %s is shutting down", f.OldPrimary), ProbePrimary: shouldProbe(rec, obs)}
	}
	f.StoppingOldPrimary = false
	list := detachAssignments(rec, rec.Term, f)
	list = slices.DeleteFunc(list, func(a state.Assignment) bool { return a.Node == f.OldPrimary && stopped })
	for i := range list {
		if old.ShutDownCleanly {
			list[i].CatchUpTo = old.LSN
		}
	}
	return NextAction{Begin: &state.BeginFailover{Term: rec.Term, Failover: f, Assignments: list}}
}

// promoteDiverged lets a previous primary take part in the failover with its own history.
func promoteDiverged(rec *state.Record, decision state.Decision) *state.BeginFailover {
	f, node := *rec.Failover, decision.PromoteDiverged
	f.Reason = decision.Reason
	a := rec.Assignments[node]
	a.Serial++
	a.PromoteDiverged = true
	return &state.BeginFailover{Term: rec.Term, Failover: f, Assignments: []state.Assignment{a}}
}
