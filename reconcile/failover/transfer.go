package failover

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/reconcile/state"
)

// transferSource returns the WAL witness from which the best standby must fetch WAL, and whether there is one. An
// operator who names a node and accepts data loss gets that node as it is.
func (c *chooser) transferSource() (source state.Candidate, found bool) {
	if len(c.promised) == 0 || c.in.AcceptLoss && c.in.Target != "" {
		return source, false
	}
	best := c.promised[0]
	if !best.CanBeChosen() || best.Damaged() {
		return source, false
	}
	for _, n := range c.promised {
		continues := n.Store != nil && n.Store.Continues(best.Timeline, best.LSN)
		if continues && n.IsAheadOf(best) && c.isSyncMember(n.Node) {
			return n, true
		}
	}
	return source, false
}

func (c *chooser) isSyncMember(node string) bool {
	return slices.ContainsFunc(slices.Concat(c.in.SyncSets, c.in.PreviousSyncSets), func(s state.SyncSet) bool {
		return slices.Contains(s.Members, node)
	})
}

// awaitTransfer replaces the decision if the best standby lacks WAL that a witness can provide. If that takes long and
// the old primary can be restarted, that choice stands.
func (c *chooser) awaitTransfer() {
	source, needed := c.transferSource()
	restartsOld := c.decision.Chosen == c.in.OldPrimary.Node && c.canRestartOldPrimary()
	if !needed || restartsOld && c.in.WaitedFor >= c.in.WaitLimit {
		return
	}
	best := c.promised[0]
	c.decision = state.Decision{
		Format: state.FailoverFormat, Term: c.in.Term, Transfer: state.Transfer{From: source.Node, To: best.Node},
	}
	c.wait("node %s must fetch %s of WAL from witness %s", best.Node, best.LSN.Behind(source.LSN).Human(), source.Node)
	if c.in.WaitedFor >= c.in.WaitLimit {
		c.decision.Reason += fmt.Sprintf("; if it makes no progress, see its server log, start node %s, or lose that WAL "+
			"(ramctrl failover --accept-data-loss --to %s)", c.in.OldPrimary.Node, best.Node)
	}
}

// assumeTransfer changes the input of a prediction to that after the transfer, if one is needed.
func assumeTransfer(in *state.FailoverInput) {
	if !slices.ContainsFunc(in.Nodes, func(n state.Candidate) bool { return n.Store != nil }) {
		return
	}
	c := newChooser(*in)
	if source, needed := c.transferSource(); needed {
		best := &in.Nodes[slices.Index(in.Nodes, c.promised[0])]
		best.Timeline, best.LSN = source.Timeline, source.LSN
	}
}

// beginTransfer enters state.PhaseTransfer.
func beginTransfer(rec *state.Record, t state.Transfer) *state.BeginFailover {
	f, a := *rec.Failover, rec.Assignments[t.To]
	f.Phase = state.PhaseTransfer
	a.Serial++
	a.Duty.Replay = state.Replay{Finish: true, FetchFrom: t.From}
	return &state.BeginFailover{Term: rec.Term, Failover: f, Assignments: []state.Assignment{a}}
}

// continueTransfer waits as long as ChoosePrimary would request the same transfer. It then returns to
// state.PhaseChoose, in which the standby promises again. No choice thus depends on the outcome of a transfer.
func continueTransfer(rec *state.Record, obs state.Observed) NextAction {
	var running state.Transfer
	in := GatherInput(rec, obs)
	for i, n := range in.Nodes {
		if a := rec.Assignments[n.Node]; a.FetchesWAL() {
			running = state.Transfer{From: a.Duty.Replay.FetchFrom, To: n.Node}
			in.Nodes[i].Promised = n.Reachable && obs.Nodes[n.Node].Running()
		}
	}
	if d := ChoosePrimary(in); running.To != "" && d.Transfer == running {
		return NextAction{WaitingFor: d.Reason, RevokeLeases: !in.OldPrimary.Dead}
	}
	f := *rec.Failover
	f.Phase = state.PhaseChoose
	return NextAction{Begin: &state.BeginFailover{Term: rec.Term, Failover: f, Assignments: endTransfer(rec)}}
}

// endTransfer returns the assignment that detaches the standby of a transfer from the witness.
func endTransfer(rec *state.Record) []state.Assignment {
	for _, a := range rec.Assignments {
		if a.FetchesWAL() {
			a.Serial++
			a.Duty.Replay.FetchFrom = ""
			return []state.Assignment{a}
		}
	}
	return nil
}
