package state

import (
	"fmt"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state/promotion"
	"github.com/ramhq/ram/spec"
)

// WithTerms returns in with the conditions of the choice, which the cluster state determines: the request, the spec,
// the sync sets and the watermark (the old primary's last recorded WAL position). A failover must be in progress. Only
// the remaining fields, which are observations, depend on the leader.
//
// The old primary is the one that this failover replaces. If its own promotion never began, the conditions of the
// failover that chose it still apply.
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
	old.RejectedLogins = failover.RejectedLogins
	old.Timeline = r.Assignments[failover.OldPrimary].Grant.Timeline

	// last is the decision of the previous failover, as completeFailover has stored it. It is zero if there is none.
	// before describes the primary that the previous failover replaced.
	last, _ := findLast(r.Decisions, func(d DecisionRecord) bool { return d.Input.Term == r.Term-1 })
	choseOldPrimary := last.Decision.Chosen == old.Node
	before := last.Input.OldPrimary

	// The observation PromotionNotStarted counts only for a node that was a standby when it was chosen.
	chosenAsStandby := choseOldPrimary && before.Node != old.Node
	old.PromotionNotStarted = old.PromotionNotStarted && chosenAsStandby
	if old.PromotionNotStarted {
		// The node's own sync set has never taken effect, so the terms on which the node was chosen still apply.
		in.SyncSets = last.Input.SyncSets
		in.PreviousSyncSets = last.Input.PreviousSyncSets
		old.Timeline = before.Timeline
		old.SwitchPoint = before.SwitchPoint
		old.LSN = max(old.LSN, before.LSN)
	}

	// The inheritance is the WAL with which the old primary was chosen. A term that a restore or an upgrade has begun
	// has no decision, and so inherits nothing.
	old.Inherited = Inheritance{}
	if r.Format >= inheritanceFormat && choseOldPrimary {
		old.Inherited = last.inheritance()
		if old.PromotionNotStarted {
			old.Inherited = before.Inherited // the inheritance of the primary before it still applies too
		}
		predecessor := old.Inherited.Predecessor
		// In DutyBranch, the primary before the old one runs as a standby on its own WAL, without a rewind.
		old.Inherited.PredecessorBranches = predecessor != old.Node && r.Assignments[predecessor].Duty.Kind == DutyBranch
	}
	if r.PrimaryWatermark().Term == 0 {
		// The old primary was never seen to accept writes, so its last known position is the one with which it was
		// chosen. A new leader has no report with that position.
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
		return old.Inherited // the old primary was restarted, and has kept its timeline and its sync sets
	}
	if chosen.Damaged() {
		return Inheritance{} // the node's intact WAL may end on an earlier timeline than the one that it reports
	}
	inherited := Inheritance{Predecessor: old.Node, End: chosen.End()}
	if old.EndsWithin(chosen) {
		inherited.Shutdown = old.LSN
	}
	return inherited
}

// Case converts the input to that of promotion.Verify, the safety rule for a new primary. The result has only the facts
// on which safety depends. Its holders are the places that store WAL: every candidate, and the archive.
func (in FailoverInput) Case() *promotion.Case {
	c := &promotion.Case{
		Sets: RuleSets(in.SyncSets), EarlierSets: RuleSets(in.PreviousSyncSets), Confirmed: in.Confirmed,
		Async: in.Mode != spec.ModeQuorum, Degrade: in.OnStandbyLoss == spec.OnStandbyLossDegrade, MaxLag: in.MaxLag,
		AcceptLoss: in.AcceptLoss, OldPrimaryStopped: in.OldPrimaryStopped,
		Old: in.OldPrimary.Evidence(), Holders: make([]promotion.Evidence, len(in.Nodes)),
	}
	c.Old.WAL = in.oldPrimaryWAL()
	if in.OldPrimary.Inherited.PredecessorBranches {
		// The old primary's sync set includes its predecessor, on the assumption that the predecessor is rewound before
		// it runs as a standby. The predecessor now runs without a rewind, and could confirm commits that it lacks
		// (S2). The old primary therefore needs a new timeline and a new sync set, which any value below Complete
		// enforces.
		c.Old.WAL = min(c.Old.WAL, promotion.Acknowledged)
	}
	for i, n := range in.Nodes {
		c.Holders[i] = n.evidence()
		if in.OldPrimary.ShutDownCleanly && c.Old.Lag(n.End()) == 0 {
			continue // the archive cannot have more WAL than the old primary wrote before its clean shutdown
		}
		// Until the node has tried to replay the archive, the archive counts as another holder of WAL.
		if in.ArchivePending(n.Node) {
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

// evidence converts a candidate for promotion.Case. The kind of holder is promotion.Standby, unless the node is a
// witness that stores WAL, has unverified WAL (S11), is a former primary, or has a spool.
func (n Candidate) evidence() promotion.Evidence {
	// Incomplete marks a node that may lack writes which it has confirmed. A node that is catching up was restored from
	// a backup, or had damaged WAL.
	e := promotion.Evidence{
		Node: n.Node, End: n.End(), DamagedUpTo: n.DamagedUpTo, ColdStart: n.ColdStart,
		Replaying: n.Unreplayed != 0 || n.Replay != "",
		// A manually promoted standby may be the only one with a write that it confirmed earlier.
		Incomplete: n.CatchingUp || n.ManualPromotion,
	}
	switch {
	case n.Store != nil:
		e.Holder = promotion.WALWitness
	case n.ReceivedUpTo != 0:
		// A server that ram did not control may have written the node's WAL, so none of that WAL is usable. The node
		// may still have confirmed commits up to ReceivedUpTo.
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
		e.Standing = promotion.Promised // the node accepts no more WAL from the old primary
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

// oldPrimaryWAL returns how much of its own WAL the old primary is known to have. A host that returns from a snapshot,
// for example, has lost WAL that its primary had written.
func (in FailoverInput) oldPrimaryWAL() promotion.Completeness {
	wal := in.OldPrimary.WAL
	if wal.State == WALBranching {
		// The old primary is being started as a standby, in order to begin a new timeline. Missing names the unseen
		// nodes that could have an acknowledged write which the old primary lacks.
		if len(wal.Missing) == 0 {
			return promotion.Acknowledged
		}
		return promotion.Unproven
	}
	// Otherwise the old primary is a candidate only if it was chosen, but appears never to have been promoted.
	if standby, isStandby := in.Candidate(in.OldPrimary.Node); isStandby {
		if standby.ColdStart || in.Site != "" {
			// After a cold start or in a takeover, the node may only appear not to have been promoted.
			return promotion.Unproven
		}
		return promotion.Complete // the node was never promoted, so it has written nothing
	}
	// The old primary has the data directory of a primary, and the check of its WAL decides.
	switch {
	case !in.OldPrimary.DataIntact, !wal.State.mayContinue():
		return promotion.Lost
	case wal.State == WALComplete:
		return promotion.Complete
	case wal.State == WALAcknowledged:
		return promotion.Acknowledged
	}
	return promotion.Unproven
}

// KeepsDisputedPrimary reports whether an operator has chosen the data of an old primary whose WAL is WALDisputed.
func (in FailoverInput) KeepsDisputedPrimary() bool {
	return in.OldPrimary.WAL.State == WALDisputed && in.AcceptLoss && in.Target == in.OldPrimary.Node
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
