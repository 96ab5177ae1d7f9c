package failover

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// stallTimeout returns the idle time after which a transfer has stalled. An automatic failover gives up on the archive
// sooner than an operator who is about to lose data would.
func stallTimeout(f *state.Failover, from string) time.Duration {
	switch {
	case from != state.FromArchive:
		return 10 * time.Second
	case f.AcceptLoss:
		return 30 * time.Second
	}
	return 5 * time.Second
}

// recipient returns the standby that would become the primary, and so is the one to fetch any missing WAL, and whether
// there is one. Only standbys that have disconnected from the old primary (promised) are considered.
func (c *chooser) recipient() (state.Candidate, bool) {
	if n, promised := c.promiseOf(c.decision.Chosen); promised {
		return n, true
	}
	if target, ready := c.promisedTarget(); ready && c.in.AcceptLoss {
		return target, true // with accepted data loss, the target is chosen whatever its position
	}
	best := c.best()
	if best.CanBeChosen() {
		return best, true
	}
	// A member of a sync set that has left the spec is promoted if no other standby can be.
	if i := slices.IndexFunc(c.promised, c.isRemovedMember); i >= 0 && c.rule.Synchronous() {
		return c.promised[i], true
	}
	return best, false
}

// donors returns the nodes that have WAL which continues that of the standby to, beginning with the one that has most.
func (c *chooser) donors(to state.Candidate) (list []state.Candidate) {
	for _, n := range c.promised {
		if n.IsAheadOf(to) && canContinueWAL(n, to) {
			list = append(list, n)
		}
	}
	slices.SortStableFunc(list, func(a, b state.Candidate) int { return trueFirst(a.IsAheadOf(b), b.IsAheadOf(a)) })
	return list
}

// canContinueWAL reports whether a node can send WAL that follows the end of a standby's WAL.
func canContinueWAL(from, to state.Candidate) bool {
	if to.Damaged() {
		return false // PostgreSQL streams damaged WAL again only after a restart
	}
	if from.Store != nil {
		return from.Store.Continues(to.Timeline, to.LSN) // from is a witness
	}
	canSend := from.Reachable && !from.NeedsRewind && !from.Damaged()
	// A standby must be on the same timeline, because reports do not show where a later one has branched off.
	return canSend && from.Timeline == to.Timeline
}

// sources returns where a standby must fetch WAL, in order of preference. A witness that may have confirmed commits is
// always a source. Other nodes and the archive are sources only if needsAllSources.
func (c *chooser) sources(to state.Candidate) (list []string) {
	useAll := c.needsAllSources(to)
	for _, n := range c.donors(to) {
		confirmingWitness := n.Store != nil && c.rule.IsMember(n.Node)
		if useAll || confirmingWitness {
			list = append(list, n.Node)
		}
	}
	if useAll && c.in.Archive {
		list = append(list, state.FromArchive)
	}
	return list
}

// needsAllSources reports whether the choice of a standby would lose WAL, or is withheld because it would. The standby
// should then fetch WAL from every node that has more, and from the archive.
func (c *chooser) needsAllSources(to state.Candidate) bool {
	if to.Replay != "" {
		return false // the standby's replay is stuck, so it could not use more WAL
	}
	if c.decision.Chosen == to.Node && c.decision.PossibleLoss != "" {
		return true
	}
	if c.decision.Chosen != "" {
		return false // the choice loses nothing, or is that of another node
	}
	if c.expectsPromises() {
		return false // a further promise may permit a choice
	}
	// No node can be chosen. A transfer helps only if the standby is known to lack WAL: its own is damaged, ends before
	// a position that was acknowledged, or ends before that of another node.
	isAhead := func(n state.Candidate) bool { return !n.NeedsRewind && n.IsAheadOf(to) }
	return to.Damaged() || to.LSN < c.in.Confirmed || slices.ContainsFunc(c.promised, isAhead)
}

// nextTransfer returns the transfer that must precede the decision, or the zero value. In a transfer, the standby to
// fetches WAL from another standby, a witness or the archive. The result is the first source that has not been tried to
// its end. A stalled transfer is repeated only if no node can be chosen without it.
func (c *chooser) nextTransfer(to state.Candidate) (retry state.Transfer) {
	for _, from := range c.sources(to) {
		t := state.Transfer{From: from, To: to.Node}
		outcome, ended := c.in.Ended(t)
		if !ended {
			return t
		}
		stalled := outcome.Failure != ""
		if stalled && c.decision.Chosen == "" {
			retry = cmp.Or(retry, t)
		}
	}
	return retry
}

// awaitTransfer replaces the decision with a transfer if the next primary must first fetch WAL from another standby, a
// witness or the archive.
func (c *chooser) awaitTransfer() {
	to, found := c.recipient()
	if !found {
		return
	}
	if c.decision.PromoteDiverged != "" {
		return // a previous primary is about to take part, and the choice is then made again
	}
	restartsOld := c.decision.Chosen == c.in.OldPrimary.Node && c.decision.Chosen != to.Node
	if restartsOld && c.timedOut() {
		return // the failover has waited long enough, so the decision to restart the old primary stands
	}
	transfer := c.nextTransfer(to)
	if transfer.To == "" {
		// No transfer is due, so the decision stands.
		c.describeTransfers(to)
		return
	}
	c.decision = state.Decision{Format: state.FailoverFormat, Term: c.in.Term, Transfer: transfer}
	if source, isNode := c.promiseOf(transfer.From); isNode {
		c.wait("node %s must fetch %s of WAL from %s",
			to.Node, to.LSN.Behind(source.LSN).Human(), c.sourceName(transfer.From))
		if source.Store == nil && !source.CanBeChosen() {
			c.decision.Reason += ", which cannot be promoted because " + source.WhyNeverChosen()
		}
	} else {
		c.wait("node %s must replay the WAL that the archive has after %s", to.Node, to.LSN)
	}
	// nextTransfer returns an ended transfer only to repeat one that has stalled.
	if e, stalled := c.in.Ended(transfer); stalled {
		c.decision.Reason += fmt.Sprintf(", but %s; remove the cause, start node %s, or lose that WAL (ramctrl failover "+
			"--accept-data-loss)", e.Failure, c.in.OldPrimary.Node)
	}
}

// describeTransfers adds the outcomes of a standby's transfers to the description of a possible loss.
func (c *chooser) describeTransfers(to state.Candidate) {
	if c.decision.PossibleLoss == "" {
		return
	}
	for _, e := range c.in.Transfers {
		if e.To != c.decision.Chosen {
			continue
		}
		if e.Failure == "" {
			// The standby has exhausted the archive. A transfer from another node is listed only if it has stalled.
			c.decision.PossibleLoss += fmt.Sprintf(" (node %s has replayed the archive to its end)", to.Node)
		} else {
			c.decision.PossibleLoss += fmt.Sprintf(" (%s may have more WAL, but %s)", c.sourceName(e.From), e.Failure)
		}
	}
}

// sourceName returns the name of a transfer's source in a message.
func (c *chooser) sourceName(from string) string {
	switch {
	case from == state.FromArchive:
		return "the archive"
	case slices.ContainsFunc(c.in.Nodes, func(n state.Candidate) bool { return n.Node == from && n.Store != nil }):
		return "witness " + from
	}
	return "node " + from
}

// assumeTransfer changes the input of a prediction as if the next primary had fetched the WAL that other standbys and
// witnesses have. It ignores the archive, whose end is unknown.
func assumeTransfer(in *state.FailoverInput) {
	if in.AcceptLoss && in.Target != "" {
		// An operator who names a node and accepts data loss is shown the loss that results if the transfers stall.
		return
	}
	c := newChooser(*in)
	to, found := c.recipient()
	if !found {
		return
	}
	for _, donor := range c.donors(to) {
		if _, stalled := in.Ended(state.Transfer{From: donor.Node, To: to.Node}); stalled {
			// A transfer from a node is recorded as ended only if it has stalled.
			continue
		}
		// The donors are sorted, so this one has the most WAL that the standby can get.
		i := slices.IndexFunc(in.Nodes, func(n state.Candidate) bool { return n.Node == to.Node })
		in.Nodes[i].Timeline = donor.Timeline
		in.Nodes[i].LSN = donor.LSN
		return
	}
}

// runningTransfer returns the transfer that is assigned, or the zero value.
func runningTransfer(rec *state.Record) state.Transfer {
	for node, a := range rec.Assignments {
		if a.FetchesWAL() {
			return state.Transfer{From: a.Duty.Replay.FetchFrom, To: node}
		}
	}
	return state.Transfer{}
}

// endedTransfers returns FailoverInput.Transfers: the outcomes of the attempts to fetch WAL for the next primary in
// this failover. They include the running transfer if it has reached the end of the archive, or has stalled.
func endedTransfers(rec *state.Record, obs state.Observed) []state.EndedTransfer {
	ended := state.EndedTransfer{Transfer: runningTransfer(rec)}
	view := obs.Nodes[ended.To]
	switch r := view.Report; {
	case r.Transfer == nil, view.Freshness(rec.Assignments[ended.To]) != state.Current:
		return rec.Failover.Transfers // there is no current report of a transfer
	case r.Server.ReplayPending:
		return rec.Failover.Transfers // the standby still has WAL to replay
	case r.Transfer.Exhausted:
		// The transfer has reached the end of the archive, which is not a failure.
	case r.Transfer.IdleFor < stallTimeout(rec.Failover, ended.From):
		return rec.Failover.Transfers
	case r.Transfer.Problem != "":
		ended.Failure = "it cannot be read: " + r.Transfer.Problem
	default:
		ended.Failure = fmt.Sprintf("no WAL arrives from it (see the server log of node %s)", ended.To)
	}
	// A transfer that was repeated replaces its earlier outcome.
	isSame := func(o state.EndedTransfer) bool { return o.Transfer == ended.Transfer }
	return append(slices.DeleteFunc(slices.Clone(rec.Failover.Transfers), isSame), ended)
}

// beginTransfer enters state.PhaseTransfer. If the source is a standby, the recipient streams from it directly. If the
// source is a witness or the archive, the recipient's ramd provides the WAL.
func beginTransfer(rec *state.Record, t state.Transfer) *state.BeginFailover {
	f := *rec.Failover
	a := rec.Assignments[t.To]
	f.Phase = state.PhaseTransfer
	a.Serial++
	a.Duty.Replay = state.Replay{Finish: true, FetchFrom: t.From}
	if source := rec.Assignments[t.From]; source.HoldsData() {
		a.Duty.Replay.Standby = &state.Upstream{Node: t.From, Host: source.Server.Host, Port: source.Server.Port}
	}
	return &state.BeginFailover{Term: rec.Term, Failover: f, Assignments: []state.Assignment{a}}
}

// continueTransfer decides the next action while the next primary fetches WAL that it lacks from another standby, a
// witness or the archive. It waits as long as ChoosePrimary would request the same transfer. It then returns to
// state.PhaseChoose, in which the standby disconnects from the source and reports the end of its WAL (promises) again.
// The safety of a choice thus never depends on a transfer.
func continueTransfer(rec *state.Record, obs state.Observed) NextAction {
	in := GatherInput(rec, obs)
	// running.To is the recipient. It is empty if no node is assigned to fetch WAL, and the phase then ends.
	running := runningTransfer(rec)
	for i, n := range in.Nodes {
		if n.Node == running.To {
			// The recipient gives no promise while it fetches WAL, but ChoosePrimary considers only nodes that have
			// promised.
			in.Nodes[i].Promised = n.Reachable && obs.Nodes[n.Node].RunsAsStandby()
		}
	}
	if d := ChoosePrimary(in); running.To != "" && d.Transfer == running {
		// ChoosePrimary requests a transfer that has ended only in order to repeat one that has stalled. That wait
		// needs an operator, and so does not count as Recovering.
		_, stalled := in.Ended(running)
		return NextAction{WaitingFor: d.Reason, RevokeLeases: !in.OldPrimary.Dead, Recovering: !stalled}
	}
	cmd := &state.BeginFailover{Term: rec.Term, Failover: *rec.Failover}
	cmd.Failover.Phase = state.PhaseChoose
	cmd.Failover.Transfers = in.Transfers
	if a := rec.Assignments[running.To]; running.To != "" {
		a.Serial++
		a.Duty.Replay.FetchFrom = ""
		a.Duty.Replay.Standby = nil
		cmd.Assignments = []state.Assignment{a}
	}
	return NextAction{Begin: cmd}
}
