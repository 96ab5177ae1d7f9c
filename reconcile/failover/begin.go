package failover

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/state"
)

// shutdownTimeout is how long a switchover waits for a shutdown of the old primary that makes no progress.
const shutdownTimeout = 20 * time.Second

// ReasonRequested is the state.Failover.Reason of a failover or switchover that ram has not decided by itself.
const ReasonRequested = "requested by an operator"

// Consent lists the risks that an operator accepts for a failover.
type Consent struct {
	// Loss accepts that acknowledged writes may be lost.
	Loss bool
	// OldPrimaryStopped asserts that PostgreSQL on the old primary is stopped, for when the cluster cannot verify it.
	OldPrimaryStopped bool
	// Unfit permits a switchover to the requested node although it is unfit.
	Unfit bool
	// ColdCache accepts a successor that has not loaded the primary's hot blocks.
	ColdCache bool
	// Site is a passive site that is to become active. The requested node must be in it; see TargetIn.
	Site string
}

// WithStored adds the consent that was given earlier for the failover in progress, f, which may be nil.
// OldPrimaryStopped counts only together with Loss.
func (c Consent) WithStored(f *state.Failover) Consent {
	if f != nil {
		c.Loss = c.Loss || f.AcceptLoss
		c.OldPrimaryStopped = c.OldPrimaryStopped || f.OldPrimaryStopped
	}
	c.OldPrimaryStopped = c.OldPrimaryStopped && c.Loss
	return c
}

// BeginRequested returns the command for a failover or switchover that an operator requested. If one is already in
// progress, the command updates its target and adds the operator's consent.
func BeginRequested(rec *state.Record, kind state.FailoverKind, target string, consent Consent) *state.BeginFailover {
	consent = consent.WithStored(rec.Failover)
	if rec.Failover == nil {
		phase := state.PhaseChoose
		if kind == state.KindSwitchover {
			// In this phase the primary shuts down cleanly, while the standbys still stream from it.
			phase = state.PhaseDrain
		}
		return begin(rec, state.Failover{
			Kind: kind, Phase: phase, OldPrimary: rec.Primary, Target: target,
			AcceptLoss: consent.Loss, OldPrimaryStopped: consent.OldPrimaryStopped,
			Reason: ReasonRequested,
		})
	}
	f := *rec.Failover
	f.Target = cmp.Or(target, f.Target)
	f.AcceptLoss = consent.Loss
	f.OldPrimaryStopped = consent.OldPrimaryStopped
	// Transfers that have ended are tried again, because their sources may have been repaired, or have more WAL now.
	f.Transfers = nil
	if kind == state.KindFailover {
		// A switchover in progress becomes a failover, which does not wait for a clean shutdown.
		f.Kind = state.KindFailover
		if f.Phase == state.PhaseDrain {
			f.Phase = state.PhaseChoose
		}
	}
	return &state.BeginFailover{Term: rec.Term, Failover: f, Assignments: detachAssignments(rec, rec.Term, f)}
}

// begin returns the command for a new failover, which begins the next term and detaches the nodes in it.
func begin(rec *state.Record, f state.Failover) *state.BeginFailover {
	return &state.BeginFailover{Term: rec.Term, Failover: f, Assignments: detachAssignments(rec, rec.Term+1, f)}
}

// DetachAll returns the assignments that make every data node a standby without an upstream in the next term, in which
// the cluster abandons its current data.
func DetachAll(rec *state.Record) []state.Assignment {
	list := detachAssignments(rec, rec.Term+1, state.Failover{Phase: state.PhaseChoose})
	list = slices.DeleteFunc(list, state.Assignment.HasWALStore) // state.ResetCluster seals them
	for i := range list {
		// The node's WAL is discarded, so the node need not reach any position in it.
		list[i].Duty = state.Detach(state.Replay{})
		list[i].Grant.PromoteLSN = 0
		list[i].Grant.ResumeLSN = 0
		list[i].AbandonSpool()
	}
	return list
}

// detachAssignments returns the assignments for a term without a primary: every data node becomes a
// standby without an upstream. While the old primary shuts down cleanly, the standbys keep their
// upstream, so that they receive everything that it wrote.
//
// The result has only the assignments that change.
func detachAssignments(rec *state.Record, term uint64, f state.Failover) []state.Assignment {
	draining := f.Phase == state.PhaseDrain
	var list []state.Assignment
	for _, name := range slices.Sorted(maps.Keys(rec.Assignments)) {
		a := rec.Assignments[name]
		// A witness that stores WAL is sealed, which is its form of detaching. Like a standby, it first receives the
		// WAL of a clean shutdown (the drain).
		if a.HasWALStore() && !draining && a.Term != term {
			list = append(list, a.Sealed(term))
		}
		if !a.HoldsData() {
			continue
		}
		if draining && name != f.OldPrimary {
			continue // the standby keeps its upstream until the old primary has shut down
		}
		if a.Detached() && a.Term == term && a.Draining() == draining {
			continue // the node has this assignment already
		}
		// A node that may be promoted must replay its local WAL without a pause or delay.
		replay := state.Replay{Finish: mayBePromotedIn(rec, f, name)}
		a.Serial++
		a.Term = term
		a.Duty = state.Detach(replay)
		if draining {
			a.Duty = state.Drain(replay)
		}
		list = append(list, a)
	}
	return list
}

// mayBePromotedIn reports whether the spec permits the promotion of a node in the failover f.
func mayBePromotedIn(rec *state.Record, f state.Failover, node string) bool {
	if rec.Spec == nil {
		return false
	}
	n, inSpec := rec.Spec.Node(node)
	if !inSpec {
		return false
	}
	if rec.Topology().MayPromote(n) {
		return true
	}
	// A target in a passive site makes the nodes of that site promotable too.
	return rec.Topology().Under(f.Target).MayPromote(n)
}

// awaitShutdown decides the next action while the old primary of a switchover shuts down. It waits until that server
// has stopped, cannot be reached, or has made no progress for shutdownTimeout. It then enters state.PhaseChoose, in
// which the standbys disconnect. It does not wait for the last processes of the old server.
func awaitShutdown(rec *state.Record, obs state.Observed) NextAction {
	f := *rec.Failover
	old := oldPrimaryOf(rec, obs)
	stopped := old.Dead || old.ShutDownCleanly
	// The old primary sends no heartbeats while it shuts down, and probes fail as soon as its postmaster has exited.
	// The node therefore counts as unreachable only if its reports have stopped too.
	silence := min(obs.Primary.SinceContact, obs.Nodes[f.OldPrimary].SinceReport)
	unreachable := silence > rec.Spec.Failover.Detect.Std() && obs.Primary.ProbesFailed
	stalled := obs.Primary.FailoverFor >= shutdownTimeout && !obs.Nodes[f.OldPrimary].ProgressedWithin(shutdownTimeout)
	waitIsOver := stopped || unreachable || stalled
	if !waitIsOver {
		return NextAction{
			WaitingFor:   fmt.Sprintf("node %s is shutting down", f.OldPrimary),
			ProbePrimary: liveness.ShouldProbe(rec, obs),
		}
	}
	// Usually each standby waits for the shutdown checkpoint before it disconnects. If the network to the old primary
	// is faulty, that could take very long. The leader then waits instead, so that it can give up; see
	// abandonSwitchover.
	leaderWaits := old.ShutDownCleanly && switchesOverPoorPaths(rec, obs)
	// After a clean shutdown, old.LSN is where the shutdown checkpoint begins.
	hasCheckpoint := func(name string) bool { return obs.Nodes[name].Report.Server.LSN > old.LSN }
	if leaderWaits && !slices.ContainsFunc(rec.Topology().Confirmers(f.OldPrimary), hasCheckpoint) {
		return NextAction{WaitingFor: fmt.Sprintf("no standby has received the last WAL of node %s yet", f.OldPrimary)}
	}
	f.Phase = state.PhaseChoose
	list := detachAssignments(rec, rec.Term, f)
	if stopped {
		// A stopped old primary keeps its assignment: a new one would make the report of its shutdown stale.
		list = slices.DeleteFunc(list, func(a state.Assignment) bool { return a.Node == f.OldPrimary })
	}
	if old.ShutDownCleanly && !leaderWaits {
		// The standbys receive the shutdown checkpoint before they disconnect.
		for i := range list {
			if list[i].HoldsData() {
				list[i].Duty.Replay.CatchUpTo = old.LSN
			}
		}
	}
	return NextAction{Begin: &state.BeginFailover{Term: rec.Term, Failover: f, Assignments: list}}
}

// beginBranch begins a failover in which the stopped primary starts as a standby, in order to continue on a new
// timeline. The old primary wins ties in that failover, so it is replaced only if it fails or another node has more
// WAL.
func beginBranch(rec *state.Record, reason string) *state.BeginFailover {
	cmd := begin(rec, state.Failover{
		Kind: state.KindFailover, Phase: state.PhaseChoose, OldPrimary: rec.Primary, Reason: reason,
	})
	i := slices.IndexFunc(cmd.Assignments, func(a state.Assignment) bool { return a.Node == rec.Primary })
	keepOwnHistory(&cmd.Assignments[i])
	return cmd
}

// keepOwnHistory assigns a previous primary to start as a standby at the end of its own WAL, without a rewind.
func keepOwnHistory(a *state.Assignment) {
	a.Duty = state.Branch(a.Duty.Replay)
	a.AbandonSpool()
	a.Data.Source = state.RestoreFrom(a.Restore()) // a node that was a primary has swapped in any staged copy
}

// startsWithoutRewind reports whether a previous primary is assigned to start as a standby with the WAL that it has.
func startsWithoutRewind(rec *state.Record, obs state.Observed, node string) bool {
	a := rec.Assignments[node]
	if a.KeepsOwnHistory() {
		return true
	}
	return hasHandedOver(obs.Nodes[node].Report.Data, a.Duty.Replay.HandedOver)
}

// hasHandedOver reports whether a previous primary ends with the shutdown checkpoint that its successor has received,
// and so has not diverged. Unproven WAL can end at the same position, but does not start without a rewind (S11); see
// state.NeedsRewind.
func hasHandedOver(d pg.DataDirectory, checkpoint pg.LSN) bool {
	return d.IsShutDownAt(checkpoint) && d.Standing != pg.WALUnproven
}

// promoteDiverged returns the command that starts decision.PromoteDiverged, the primary of an earlier term, as a
// standby on its own WAL and without a rewind. The command promotes nothing yet: the node becomes a candidate in the
// next choice.
func promoteDiverged(
	rec *state.Record, obs state.Observed, in state.FailoverInput, decision state.Decision,
) *state.BeginFailover {
	f := *rec.Failover
	node := decision.PromoteDiverged
	f.Reason = decision.Reason
	a := rec.Assignments[node]
	a.Serial++
	// inherited describes the WAL with which the old primary was chosen, and the primary that it replaced then.
	inherited := in.OldPrimary.Inherited
	if node == inherited.Predecessor && hasHandedOver(obs.Nodes[node].Report.Data, inherited.Shutdown) {
		// The node's successor had received its shutdown checkpoint, so the node has not diverged. It becomes an
		// ordinary standby, which can fetch the WAL of the later timeline.
		a.Duty.Replay.HandedOver = inherited.Shutdown
	} else {
		keepOwnHistory(&a)
	}
	return &state.BeginFailover{Term: rec.Term, Failover: f, Assignments: []state.Assignment{a}}
}
