package state

import (
	"fmt"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state/promotion"
	"github.com/ramhq/ram/spec"
)

// WithTerms returns in with the fields that the cluster state determines: the request, the spec, the sync sets and the
// watermark. A failover must be in progress. Only the remaining fields, which are observations, depend on the leader.
func (in FailoverInput) WithTerms(r *Record) FailoverInput {
	failover := r.Failover
	replication := r.Spec.Replication
	old := &in.OldPrimary

	in.Format = FailoverFormat
	in.Term = r.Term
	in.Kind = failover.Kind
	in.Target = failover.Target
	in.Site = failover.Site
	in.AcceptLoss = failover.AcceptLoss
	in.OldPrimaryStopped = failover.OldPrimaryStopped

	in.Mode = replication.Mode
	in.OnStandbyLoss = replication.OnStandbyLoss
	in.MaxLag = pg.Bytes(replication.MaxLag)
	in.SyncSets = r.Sync.CurrentTerm()
	in.PreviousSyncSets = r.Sync.Previous
	in.Confirmed = r.PrimaryWatermark().Confirmed
	in.Archive = r.Spec.Archive != nil
	in.Transfers = failover.Transfers

	old.Node = failover.OldPrimary
	old.Timeline = r.Assignments[failover.OldPrimary].Grant.Timeline

	// The sync set of a standby that was chosen but never promoted has not taken effect, so the terms on which it was
	// chosen still apply. completeFailover has stored them.
	last, _ := findLast(r.Decisions, func(d DecisionRecord) bool { return d.Input.Term == r.Term-1 })
	before := last.Input.OldPrimary
	chosenAsStandby := last.Decision.Chosen == old.Node && before.Node != old.Node
	old.PromotionNotStarted = old.PromotionNotStarted && chosenAsStandby
	if old.PromotionNotStarted {
		in.SyncSets = last.Input.SyncSets
		in.PreviousSyncSets = last.Input.PreviousSyncSets
		old.Timeline = before.Timeline
		old.SwitchPoint = before.SwitchPoint
		old.LSN = max(old.LSN, before.LSN)
	}
	old.Inherited = Inheritance{}
	if r.Format >= inheritanceFormat && last.Decision.Chosen == old.Node {
		old.Inherited = last.inheritance()
		if old.PromotionNotStarted {
			old.Inherited = before.Inherited
		}
		predecessor := old.Inherited.Predecessor
		old.Inherited.PredecessorBranches = predecessor != old.Node && r.Assignments[predecessor].Duty.Kind == DutyBranch
	}
	// A node that was never seen to accept writes was last seen where it was chosen. A new leader has no report of that.
	if r.PrimaryWatermark().Term == 0 {
		old.LSN = max(old.LSN, old.Inherited.End.LSN)
	}
	return in
}

// inheritanceFormat is the first format with OldPrimary.Inherited.
const inheritanceFormat = 9

// inheritance returns the WAL with which the chosen node has begun its timeline.
func (d DecisionRecord) inheritance() Inheritance {
	old := d.Input.OldPrimary
	chosen, isStandby := d.Input.Candidate(d.Decision.Chosen)
	if !isStandby {
		return old.Inherited // it was restarted, and has kept its timeline and its sync sets
	}
	if chosen.Damaged() {
		return Inheritance{} // its intact WAL may end on an earlier timeline than the one that it reports
	}
	inherited := Inheritance{Predecessor: old.Node, End: chosen.End()}
	if old.EndsWithin(chosen) {
		inherited.Shutdown = old.LSN
	}
	return inherited
}

// Case returns the part of the input on which the safety of a promotion depends.
func (in FailoverInput) Case() *promotion.Case {
	c := &promotion.Case{
		Sets: RuleSets(in.SyncSets), EarlierSets: RuleSets(in.PreviousSyncSets), Confirmed: in.Confirmed,
		Async: in.Mode != spec.ModeQuorum, Degrade: in.OnStandbyLoss == spec.OnStandbyLossDegrade, MaxLag: in.MaxLag,
		AcceptLoss: in.AcceptLoss, OldPrimaryStopped: in.OldPrimaryStopped,
		Old: in.OldPrimary.Evidence(), Holders: make([]promotion.Evidence, len(in.Nodes)),
	}
	c.Old.WAL = in.oldPrimaryWAL()
	if in.OldPrimary.Inherited.PredecessorBranches {
		// The old primary's sync set has its predecessor, on the assumption that it is rewound before it runs as a standby.
		// It could now confirm commits that it lacks (S2), so the old primary needs a new timeline and a new set.
		c.Old.WAL = min(c.Old.WAL, promotion.Acknowledged)
	}
	for i, n := range in.Nodes {
		c.Holders[i] = n.evidence()
		// The archive cannot have more than the old primary wrote before a clean shutdown.
		hasAll := in.OldPrimary.ShutDownCleanly && c.Old.Lag(n.End()) == 0
		// Until the node has tried to replay the archive, that counts as another holder of WAL.
		if in.ArchivePending(n.Node) && !hasAll {
			c.Holders = append(c.Holders, promotion.Evidence{Node: n.Node, Holder: promotion.Archive})
		}
	}
	return c
}

// RuleSets converts sync sets for promotion.Case.
func RuleSets(sets []SyncSet) (list []promotion.SyncSet) {
	for _, s := range sets {
		list = append(list, promotion.SyncSet(s))
	}
	return list
}

// evidence converts a candidate for promotion.Case. Its holder is a standby, unless it is a witness that stores WAL, a
// former primary, or a standby whose ramd has confirmed WAL that PostgreSQL has yet to replay (Spooled).
func (n Candidate) evidence() promotion.Evidence {
	e := promotion.Evidence{
		Node: n.Node, End: n.End(), DamagedUpTo: n.DamagedUpTo, ColdStart: n.ColdStart,
		// A manually promoted standby may be the only one with a write that it confirmed earlier.
		Incomplete: n.CatchingUp || n.ManualPromotion, Replaying: n.Unreplayed != 0 || n.Replay != "",
	}
	switch {
	case n.Store != nil:
		e.Holder = promotion.WALWitness
	case n.ReceivedUpTo != 0:
		e.Holder = promotion.Unverified
		e.End = Position{}
		e.DamagedUpTo = n.ReceivedUpTo
	case n.NeedsRewind:
		e.Holder = promotion.FormerPrimary
		if !n.IntactOldPrimary {
			e.End = Position{} // pg_rewind has changed its control file
		}
	case n.Spooled:
		e.Holder = promotion.Spool
	}
	if n.Promised {
		e.Standing = promotion.Promised
	}
	return e
}

// Evidence returns the evidence about the old primary, without the completeness of its WAL.
func (p OldPrimary) Evidence() promotion.Primary {
	e := promotion.Primary{
		Node: p.Node, Dead: p.Dead, LeaseExpired: p.LeaseExpired, Timeline: p.Timeline, SwitchPoint: p.SwitchPoint, LSN: p.LSN,
		Inherited: p.Inherited.End,
	}
	if p.ShutDownCleanly {
		e.Shutdown = Position{Timeline: p.EndTimeline, LSN: p.LSN}
	}
	return e
}

// oldPrimaryWAL returns how much of its own WAL the old primary is known to have.
func (in FailoverInput) oldPrimaryWAL() promotion.Completeness {
	wal := in.OldPrimary.WAL
	standby, isStandby := in.Candidate(in.OldPrimary.Node)
	switch {
	// Missing names the unseen nodes that could have an acknowledged write which it lacks.
	case wal.State == WALBranching && len(wal.Missing) == 0:
		return promotion.Acknowledged
	case wal.State == WALBranching, isStandby && (standby.ColdStart || in.Site != ""):
		return promotion.Unproven // it may only appear not to have been promoted
	case isStandby:
		return promotion.Complete // it was never promoted, so it has written nothing
	case !in.OldPrimary.DataIntact, !wal.State.mayContinue():
		return promotion.Lost
	case wal.State == WALComplete:
		return promotion.Complete
	case wal.State == WALAcknowledged:
		return promotion.Acknowledged
	}
	return promotion.Unproven
}

// HasShutdownCheckpoint reports whether n can be chosen and has the last record that the old primary wrote.
func (in FailoverInput) HasShutdownCheckpoint(n Candidate) bool {
	return n.CanBeChosen() && in.OldPrimary.Evidence().PrecedesEnd(n.End())
}

// admitPrimary returns an error unless the rule admits the new primary of a failover, and its timeline. The error wraps
// ErrStale, because the request or the spec may have changed since the decision.
func admitPrimary(cmd CompleteFailover) error {
	c := cmd.Decision.Input.Case()
	grounds := cmd.Decision.Decision.Grounds
	if o := promotion.Verify(c, cmd.Node, grounds); o != nil {
		return fmt.Errorf("%w: node %s may not become the primary on the grounds %q: %s", ErrStale, cmd.Node, grounds, o.Defect)
	}
	if cmd.Timeline == 0 && !promotion.MayContinueTimeline(c, cmd.Node) {
		return fmt.Errorf("%w: node %s may become the primary only on a new timeline", ErrStale, cmd.Node)
	}
	return nil
}
