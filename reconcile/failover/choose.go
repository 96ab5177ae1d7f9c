package failover

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/state"
)

// ChoosePrimary chooses the new primary of a failover or switchover. No other function makes this choice.
//
// Only standbys that have promised are considered, in this order of preference:
//
//  1. an eligible node: its priority is above 0, it need not be rewound first, and it is not stuck after a restart
//  2. a node whose WAL is not damaged; if writes may be lost anyway, this ranks after the LSN
//  3. the higher timeline
//  4. the higher LSN
//  5. the node that the operator requested, and then a node in the active site
//  6. a node that is not unfit (see state.UnfitNodes)
//  7. a node whose replay is not stuck
//  8. a node other than the old primary, which was chosen last time but was not promoted
//  9. a node that has what a primary needs, such as ports that the others can connect to (see package readiness)
//  10. a node without a storage fault, such as checksum failures
//  11. a node with enough free disk space
//  12. the node with the least WAL left to replay
//  13. the higher priority
//  14. a node that has logged no I/O or corruption error, and then one whose readiness has been checked
//  15. a node in the zone of the old primary
//  16. the name that sorts first
//
// An operator can also choose a manually promoted server: see chooseManuallyPromoted.
//
// Whether the preferred node may be chosen at all depends on synchronous replication: see chooseByPromises and
// chooseByLease. A standby is chosen only after it has fetched the WAL of the witnesses, and replayed its WAL.
func ChoosePrimary(in state.FailoverInput) state.Decision {
	c := chooseIfIntact(in)
	c.awaitTransfer()
	c.awaitReplay()
	c.explain()
	return c.decision
}

// chooseIfIntact chooses on the assumption that all unreplayed WAL is intact.
func chooseIfIntact(in state.FailoverInput) *chooser {
	c := newChooser(in)
	c.decision = state.Decision{Format: state.FailoverFormat, Term: in.Term}
	awaited := c.storageWaitReason()
	switch {
	case in.Site != "":
		c.chooseInTakeover()
	case c.targetIsManuallyPromoted():
		c.chooseManuallyPromoted()
	case awaited != "":
		c.wait("%s", awaited)
	case c.syncQuorumActive():
		c.chooseByPromises()
	default:
		c.chooseByLease()
	}
	c.avoidUnfit()
	c.checkOldPrimaryWAL()
	c.requireStoppedOldPrimary()
	return c
}

// chooser holds the state of one call of ChoosePrimary.
type chooser struct {
	in       state.FailoverInput
	promised []state.Candidate // in the order of preference
	decision state.Decision
	// awaitsCatchUp is set if the positions in the input are those that the standbys will reach. It affects only explain.
	awaitsCatchUp bool
	// avoided is the unfit standby instead of which the old primary is chosen; empty for none.
	avoided string
}

func newChooser(in state.FailoverInput) *chooser {
	c := &chooser{in: in}
	c.promised = slices.DeleteFunc(slices.Clone(in.Nodes), func(n state.Candidate) bool { return !n.Promised })
	slices.SortStableFunc(c.promised, c.compare)
	return c
}

// compare implements the order of preference that ChoosePrimary documents.
func (c *chooser) compare(a, b state.Candidate) int {
	old := c.in.OldPrimary
	inOldZone := func(n state.Candidate) bool { return n.Zone != "" && n.Zone == old.Zone }
	// The intact WAL of a damaged node may end on an earlier timeline than the one that it reports.
	unfit := func(n state.Candidate) bool { return n.Damaged() && !c.in.AcceptLoss && c.syncQuorumActive() }
	return cmp.Or(
		trueFirst(a.CanBeChosen(), b.CanBeChosen()),
		trueFirst(!unfit(a), !unfit(b)),
		highestFirst(a.Timeline, b.Timeline),
		highestFirst(a.LSN, b.LSN),
		trueFirst(!a.Damaged(), !b.Damaged()),
		trueFirst(a.Node == c.in.Target, b.Node == c.in.Target),
		trueFirst(!a.Passive, !b.Passive),
		trueFirst(a.Unfit == "", b.Unfit == ""),
		trueFirst(a.Replay == "", b.Replay == ""),
		trueFirst(a.Node != old.Node, b.Node != old.Node),
		trueFirst(a.Unready == "", b.Unready == ""),
		trueFirst(a.StorageFault == "", b.StorageFault == ""),
		trueFirst(!a.LowDiskSpace, !b.LowDiskSpace),
		cmp.Compare(c.backlog(a), c.backlog(b)),
		highestFirst(a.Priority, b.Priority),
		trueFirst(a.SuspectedFault == "", b.SuspectedFault == ""),
		trueFirst(a.Unchecked == "", b.Unchecked == ""),
		trueFirst(inOldZone(a), inOldZone(b)),
		strings.Compare(a.Node, b.Node),
	)
}

func highestFirst[T cmp.Ordered](a, b T) int { return cmp.Compare(b, a) }

func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

// expectsPromises reports whether a reachable node may still promise before the timeout.
func (c *chooser) expectsPromises() bool {
	return c.in.WaitedFor < c.in.WaitLimit &&
		slices.ContainsFunc(c.in.Nodes, func(n state.Candidate) bool { return n.Reachable && !n.Promised && !isBystander(n) })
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

func (c *chooser) isReachable(node string) bool {
	return slices.ContainsFunc(c.in.Nodes, func(n state.Candidate) bool { return n.Node == node && (n.Reachable || n.Promised) })
}

// requireStoppedOldPrimary withdraws a choice that rests on accepted data loss if the old primary may still commit. The
// preview checks the same condition, but a node can fail between the request and the choice.
func (c *chooser) requireStoppedOldPrimary() {
	chosen := c.decision.Chosen != "" || c.decision.PromoteDiverged != ""
	if !chosen || !c.in.AcceptLoss || c.in.OldPrimaryStopped || !c.oldPrimaryMayCommit() {
		return
	}
	c.decision = state.Decision{Format: state.FailoverFormat, Term: c.in.Term}
	c.wait("PostgreSQL on node %[1]s may run without a lease, and too few standbys have disconnected from it; start a missing "+
		"node or node %[1]s, or stop PostgreSQL there and confirm this (ramctrl failover --accept-data-loss --old-primary-stopped)",
		c.in.OldPrimary.Node)
}

// oldPrimaryMayCommit reports whether the old primary may acknowledge writes even after its lease has expired. In
// quorum mode, a ramd that was stopped cleanly leaves its server running without a lease (see MayRunWithoutLease), and
// only the promises of its standbys stop that server.
func (c *chooser) oldPrimaryMayCommit() bool {
	if old := c.in.OldPrimary; old.Dead || old.ShutDownCleanly {
		return false
	}
	return c.syncQuorumActive() && c.missingPromises() != "" || c.mayCommitWithoutLease() != ""
}

func (c *chooser) oldPrimaryIsFenced() bool {
	return c.in.OldPrimary.Dead || c.in.OldPrimary.LeaseExpired
}

// hasAllOfUnpromoted reports whether the old primary is a standby that has promised, because it
// was never promoted, and n has at least as much WAL.
func (c *chooser) hasAllOfUnpromoted(n state.Candidate) bool {
	old, promised := c.promiseOf(c.in.OldPrimary.Node)
	return promised && covers(n, old)
}

func (c *chooser) choose(node, reason string) { c.decision.Chosen, c.decision.Reason = node, reason }

// wait records that no node is chosen yet, and why.
func (c *chooser) wait(format string, args ...any) { c.decision.Reason = fmt.Sprintf(format, args...) }

// syncQuorumActive reports whether every acknowledged write is on members of the sync sets.
func (c *chooser) syncQuorumActive() bool {
	return state.Synchronous(slices.Concat(c.in.SyncSets, c.in.PreviousSyncSets))
}
