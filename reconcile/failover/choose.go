package failover

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/failover/wording"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/promotion"
)

// ChoosePrimary chooses the new primary of a failover or switchover, among the nodes that promotion.Verify admits.
//
// Only standbys that have promised are considered, in this order of preference:
//
//  1. an eligible node: its priority is above 0, it need not be rewound first, and it is not stuck after a restart
//  2. a node whose WAL is not damaged; if writes may be lost anyway, this ranks after the LSN
//  3. the higher timeline
//  4. the higher LSN
//  5. the node that the operator requested, and then a node in the active site
//  6. a node that is not unfit (see state.UnfitNodes)
//  7. a node whose replay is not stuck, and then the one that lacks the fewest logical slots
//  8. the old primary if it is to begin a new timeline; another node if it was chosen last time but was not promoted
//  9. a node that has what a primary needs, such as ports that the others can connect to (see package readiness)
//  10. a node without a storage fault, such as checksum failures
//  11. a node with enough free disk space
//  12. the node with the least WAL left to replay
//  13. the higher priority
//  14. a node that has logged no I/O or corruption error, and then one whose readiness has been checked
//  15. a node in the zone of the old primary
//  16. the name that sorts first
//
// chooseByPromises and chooseByLease compare the first standby in this order with a restart of the old primary, and
// with waiting. A standby is chosen only after it has fetched and replayed the WAL that it needs.
func ChoosePrimary(in state.FailoverInput) state.Decision {
	c := rank(in)
	c.awaitTransfer()
	c.awaitReplay()
	// Each node gets an explanation. The argument false means that the positions are actual, and not predicted.
	c.decision.Nodes = wording.Nodes(in, &c.decision, false)
	return c.decision
}

// rank makes the preliminary decision, on the assumption that all unreplayed WAL is intact. It first considers the
// standbys that have disconnected from the old primary (promised), and a restart of the old primary. If that yields no
// node and no further promise is expected, it tries two fallbacks.
func rank(in state.FailoverInput) *chooser {
	c := rankPromised(in)
	if !c.undecided() {
		return c
	}
	if c.expectsPromises() {
		return c // a further promise may make the following fallbacks unnecessary
	}
	// The primary before the old one may still have the WAL that the standbys lack.
	c.recallPredecessor()
	if c.undecided() && in.OldPrimary.WAL.State.ShowsRollback() {
		// An old primary that has lost WAL is considered last.
		c.chooseLastResort()
	}
	return c
}

// undecided reports whether no node has been chosen, or selected to take part with its own data.
func (c *chooser) undecided() bool {
	return c.decision.Chosen == "" && c.decision.PromoteDiverged == ""
}

// rankPromised chooses among the old primary and the nodes that have promised: they have durably disconnected from the
// old primary, and reported the end of their WAL. Unlike rank, it neither recalls the old primary's predecessor nor
// considers an old primary that has lost WAL.
func rankPromised(in state.FailoverInput) *chooser {
	c := newChooser(in)
	old := in.OldPrimary
	_, oldPromised := c.promiseOf(old.Node)
	switch awaited := c.storageWaitReason(); {
	case old.WAL.State == state.WALBranching && !oldPromised:
		// The old primary is starting as a standby, in order to begin a new timeline. Until it has reported the end of
		// its WAL, it cannot be compared with the other standbys.
		c.wait("%s", old.WAL.Reason)
	case in.Site != "":
		// A site takes over without a majority of the voters.
		c.chooseInTakeover()
	case c.targetIsManuallyPromoted():
		// An operator accepts data loss in order to keep the writes of a node that was promoted without ram.
		c.chooseManuallyPromoted()
	case in.KeepsDisputedPrimary():
		// Only an operator can know that the old primary's host has not returned from a snapshot.
		c.branchOld()
	case c.awaitsRequestedOldPrimary():
		// The standbys may promise first, and one of them would then be chosen against the operator's request.
		c.wait("node %s, which an operator requested, must first report the end of its WAL", old.Node)
	case awaited != "":
		// A switchover waits briefly for a standby in a better condition than the best one so far.
		c.wait("%s", awaited)
	case c.rule.Synchronous():
		// Every acknowledged write is on a standby, so enough promises prove that none is lost.
		c.chooseByPromises()
	default:
		// The old primary may have committed alone, so promises do not fence it.
		c.chooseByLease()
	}
	return c
}

// awaitsRequestedOldPrimary reports whether an operator has chosen the old primary's data, and the reports are about to
// show whether that node can continue. Like any other requested node, it is awaited only until the time limit.
func (c *chooser) awaitsRequestedOldPrimary() bool {
	old := c.in.OldPrimary
	isRequested := c.in.AcceptLoss && c.in.Target == old.Node
	if !isRequested || !old.Reachable || c.timedOut() {
		return false
	}
	return !old.Dead || old.WAL.State == state.WALPending
}

// chooser holds the state of one call of ChoosePrimary. Only promote and restartOld choose a node.
type chooser struct {
	in state.FailoverInput
	// rule is the safety rule of package promotion, whose checks return an objection, or nil if they pass.
	rule     *promotion.Case
	promised []state.Candidate // in the order of preference
	decision state.Decision
	// avoided is the unfit standby instead of which the old primary is chosen; empty for none.
	avoided string
}

// newChooser returns a chooser without a decision, in which the nodes that have promised are sorted by preference.
func newChooser(in state.FailoverInput) *chooser {
	c := &chooser{in: in, rule: in.Case()}
	c.promised = slices.DeleteFunc(slices.Clone(in.Nodes), func(n state.Candidate) bool { return !n.Promised })
	slices.SortStableFunc(c.promised, c.compare)
	return c
}

// best returns the first node in the order of preference, or the zero Candidate.
func (c *chooser) best() state.Candidate {
	if len(c.promised) == 0 {
		return state.Candidate{}
	}
	return c.promised[0]
}

// verify is like promotion.Verify, but assumes that the node will fetch and replay the WAL that it needs.
func (c *chooser) verify(node string, g promotion.Grounds) *promotion.Objection {
	if o := promotion.Verify(c.rule, node, g); !o.Is(promotion.Unfinished) {
		return o
	}
	return nil
}

// lossless returns the grounds (the argument) on which n has every acknowledged write, or else the most specific
// objection. The possible grounds are that enough synchronous standbys have disconnected from the old primary, that n
// has the old primary's shutdown checkpoint, and that n has all WAL of an old primary that runs as a standby.
func (c *chooser) lossless(n state.Candidate) (promotion.Grounds, *promotion.Objection) {
	possible := []promotion.Grounds{promotion.Quorum, promotion.ShutdownCheckpoint}
	if n.Node != "" && !c.expectsPromises() {
		// OwnWAL relies on an old primary that runs as a standby. That node may be unable to promote, so these grounds
		// count only when the other standbys have had time to promise.
		possible = append(possible, promotion.OwnWAL)
	}
	var objection *promotion.Objection
	for _, g := range possible {
		o := c.verify(n.Node, g)
		if o == nil {
			return g, nil
		}
		// NoGrounds only means that these grounds do not apply, which explains nothing about n.
		moreSpecific := !o.Is(promotion.NoGrounds) && n.CanBeChosen()
		if objection == nil || moreSpecific {
			objection = o
		}
	}
	return "", objection
}

// promote records the standby n as the choice, on the grounds g. If the safety rule objects, it records a wait instead.
// If n is unfit (its host fails a requirement of the databases), avoidsUnfit may decide otherwise. loss describes the
// writes that may be lost, and is empty for none.
func (c *chooser) promote(n state.Candidate, g promotion.Grounds, reason, loss string) {
	old := c.in.OldPrimary
	if o := c.verify(n.Node, g); o != nil {
		c.wait("%s", wording.Objection(c.in, n, o))
		return
	}
	if c.avoidsUnfit(n) {
		return
	}
	c.decide(state.Decision{Chosen: n.Node, Grounds: g, Reason: reason, PossibleLoss: loss})

	// A choice that the rule admits may still depend on an assumption, which the decision then reports.
	switch g {
	case promotion.OwnWAL:
		// The choice assumes that the old primary has not lost WAL.
		// With accepted data loss, an old primary may begin a new timeline before it is compared with all standbys.
		proofWaived := c.in.AcceptLoss && old.WAL.State == state.WALBranching
		if c.rule.Old.WAL == promotion.Unproven || proofWaived {
			c.decision.PossibleLoss = fmt.Sprintf("any writes that node %s has lost and only a missing standby has",
				old.Node)
		}
	case promotion.Quorum:
		// The choice assumes that no standby has returned from a snapshot. Only the old primary's WAL could show that.
		oldWALAvailable := old.DataIntact || old.ShutDownCleanly || c.rule.Old.WAL >= promotion.Acknowledged
		if !oldWALAvailable {
			c.decision.Warning = wording.ColdStart(old.Node, promotion.TrustedAfterColdStart(c.rule, n.Node))
		}
	}
}

// restartOld continues with an old primary that has stopped and has its data: on its own timeline if the safety rule
// permits that, and otherwise on a new one. If nodes that have not shown the end of their WAL (unseen nodes) prevent
// both, it records a wait.
func (c *chooser) restartOld(reason string) {
	old := c.in.OldPrimary
	if c.verify(old.Node, promotion.OwnWAL) == nil {
		// No node has WAL that the old primary lacks.
		c.decide(state.Decision{Chosen: old.Node, Grounds: promotion.OwnWAL, Reason: reason})
		return
	}
	if old.WAL.State == state.WALPending {
		// The old primary's WAL is being read, or another node is starting. With accepted data loss, a starting node is
		// awaited only as long as its promise is.
		endKnown := old.WAL.End != state.Position{}
		abandonsStandbys := c.in.AcceptLoss && endKnown && !c.expectsPromises()
		if !abandonsStandbys {
			c.wait("%s", old.WAL.Reason)
			return
		}
	}
	if c.rule.Old.WAL == promotion.Acknowledged || c.rule.PermitsUnproven() {
		// An unseen node may have WAL that the old primary lacks. On a new timeline, that WAL counts as diverged (S4).
		c.branchOld()
		return
	}
	// An unseen node may have acknowledged writes that the old primary lacks, and their loss is not permitted.
	c.wait("%s; %s", old.WAL.Reason, startMissingNodes)
}

// branchOld lets the old primary continue on a new timeline; see branch.
func (c *chooser) branchOld() {
	old := c.in.OldPrimary
	reason := old.WAL.Reason
	if reason == "" && old.Inherited.PredecessorBranches {
		reason = fmt.Sprintf("node %s has started with its own WAL", old.Inherited.Predecessor)
	}
	c.branch(old.Node, fmt.Sprintf("%s; node %s continues on a new timeline", reason, old.Node))
}

// branch lets a previous primary start as a standby with its own WAL, once the old primary can no longer commit. The
// node then takes part in the choice like any standby.
func (c *chooser) branch(node, reason string) {
	if o := c.rule.Fence(); o != nil {
		c.wait("%s", wording.Objection(c.in, state.Candidate{}, o))
		return
	}
	c.decide(state.Decision{PromoteDiverged: node, Reason: reason})
}

// decide replaces the decision so far.
func (c *chooser) decide(d state.Decision) {
	d.Format = state.FailoverFormat
	d.Term = c.in.Term
	c.decision = d
}

// compare implements the order of preference that ChoosePrimary documents.
func (c *chooser) compare(a, b state.Candidate) int {
	old := c.in.OldPrimary
	// A branching old primary runs as a standby only in order to continue on a new timeline.
	branching := old.WAL.State == state.WALBranching
	inOldZone := func(n state.Candidate) bool { return n.Zone != "" && n.Zone == old.Zone }
	// Unless writes may be lost anyway, a damaged node ranks after all intact ones, whatever its position. Its intact
	// WAL may end on an earlier timeline than the one that it reports.
	mustLoseNothing := c.rule.Synchronous() && !c.in.AcceptLoss
	disqualified := func(n state.Candidate) bool { return mustLoseNothing && n.Damaged() }
	return cmp.Or(
		trueFirst(a.CanBeChosen(), b.CanBeChosen()),
		trueFirst(!disqualified(a), !disqualified(b)),
		highestFirst(a.Timeline, b.Timeline),
		highestFirst(a.LSN, b.LSN),
		trueFirst(!a.Damaged(), !b.Damaged()),
		trueFirst(a.Node == c.in.Target, b.Node == c.in.Target),
		trueFirst(!a.Passive, !b.Passive),
		trueFirst(a.Unfit == "", b.Unfit == ""),
		trueFirst(a.Replay == "", b.Replay == ""),
		cmp.Compare(len(a.MissingSlots), len(b.MissingSlots)),
		// The old primary comes first if it is branching, and otherwise last.
		trueFirst((a.Node == old.Node) == branching, (b.Node == old.Node) == branching),
		trueFirst(a.Unready == "", b.Unready == ""),
		trueFirst(a.StorageFault == "", b.StorageFault == ""),
		trueFirst(!a.LowDiskSpace, !b.LowDiskSpace),
		cmp.Compare(c.in.Backlog(a), c.in.Backlog(b)),
		highestFirst(a.Priority, b.Priority),
		trueFirst(a.SuspectedFault == "", b.SuspectedFault == ""),
		trueFirst(a.Unchecked == "", b.Unchecked == ""),
		trueFirst(inOldZone(a), inOldZone(b)),
		strings.Compare(a.Node, b.Node),
	)
}

// highestFirst is a comparison function that sorts in descending order.
func highestFirst[T cmp.Ordered](a, b T) int { return cmp.Compare(b, a) }

// trueFirst is a comparison function that sorts true before false.
func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

// timedOut reports whether the failover has waited for promises as long as it may.
func (c *chooser) timedOut() bool { return c.in.WaitedFor >= c.in.WaitLimit }

// mayStillPromise reports whether a node has not promised yet, but responds and is expected to.
func mayStillPromise(n state.Candidate) bool { return n.Reachable && !n.Promised }

// expectsPromises reports whether a reachable node may still promise before the timeout.
func (c *chooser) expectsPromises() bool {
	if c.timedOut() {
		return false
	}
	// No failover waits for a bystander, which is an ineligible node in a passive site.
	isAwaited := func(n state.Candidate) bool { return mayStillPromise(n) && !n.IsBystander() }
	return slices.ContainsFunc(c.in.Nodes, isAwaited)
}

// promisedTarget returns the node that the operator requested, if it has promised and is eligible.
func (c *chooser) promisedTarget() (state.Candidate, bool) {
	target, promised := c.promiseOf(c.in.Target)
	return target, promised && target.CanBeChosen()
}

// promiseOf returns the named node if it has promised, and the zero Candidate otherwise.
func (c *chooser) promiseOf(node string) (n state.Candidate, promised bool) {
	if i := slices.IndexFunc(c.promised, func(n state.Candidate) bool { return n.Node == node }); i >= 0 {
		return c.promised[i], true
	}
	return state.Candidate{}, false
}

// isReachable reports whether a node has promised, or may still do so.
func (c *chooser) isReachable(node string) bool {
	return slices.ContainsFunc(c.in.Nodes, func(n state.Candidate) bool {
		takesPart := n.Reachable || n.Promised
		return n.Node == node && takesPart
	})
}

// wait records that no node is chosen yet, and why.
func (c *chooser) wait(format string, args ...any) {
	c.decide(state.Decision{Transfer: c.decision.Transfer, Reason: fmt.Sprintf(format, args...)})
}
