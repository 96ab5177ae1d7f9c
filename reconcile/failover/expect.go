package failover

import (
	"fmt"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/failover/wording"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/promotion"
)

// MaxSwitchoverLag is the maximum lag of a switchover target. Clients wait until the target has caught up.
const MaxSwitchoverLag = 16 * pg.MB

// Prediction is the expected outcome of a failover.
type Prediction struct {
	state.Decision
	// Avoided is the unfit standby instead of which the old primary is chosen; empty for none.
	Avoided string
	// MissingPromises describes a sync set with too few promises. It is empty without synchronous replication.
	MissingPromises string
	// Quorum is set if enough nodes have promised that no acknowledged write is lost, and the old primary can no longer
	// commit.
	Quorum bool
	// OldPrimaryMayCommit is set if the old primary may acknowledge writes even after its lease has expired.
	OldPrimaryMayCommit bool
}

// Predict is like ChoosePrimary, but takes the result of Expect. It assumes that all unreplayed WAL is intact.
func Predict(in state.FailoverInput) Prediction {
	c := rank(in)
	positionsArePredicted := in.Kind == state.KindSwitchover // see expectCleanShutdown
	c.decision.Nodes = wording.Nodes(in, &c.decision, positionsArePredicted)
	p := Prediction{Decision: c.decision, Avoided: c.avoided}
	if _, objection := c.lossless(c.best()); objection.Is(promotion.TooFewPromises) {
		p.MissingPromises = wording.Objection(in, c.best(), objection)
	}
	p.Quorum = c.rule.Synchronous() && p.MissingPromises == ""
	c.rule.OldPrimaryStopped = false // Expect has only assumed the operator's confirmation
	// Fence returns an objection unless the old primary is certain to acknowledge no more writes.
	p.OldPrimaryMayCommit = c.rule.Fence() != nil
	return p
}

// Expect predicts the input that ChoosePrimary will have for a request, once every reachable node has promised: it has
// disconnected from the old primary, and reported the end of its WAL. If a failover is in progress, the request amends
// it. Expect changes neither rec nor obs.
func Expect(rec *state.Record, obs state.Observed, kind state.FailoverKind, target string, acceptLoss bool) state.FailoverInput {
	// The input is gathered from a copy of the cluster state in which the failover has begun.
	next := *rec
	consent := Consent{Loss: acceptLoss, OldPrimaryStopped: true} // see Prediction.OldPrimaryMayCommit
	next.Failover = &BeginRequested(rec, kind, target, consent).Failover
	if rec.Failover == nil {
		next.Term++
	}
	in := GatherInput(&next, obs)
	in.WaitedFor = in.WaitLimit // so that the choice does not wait for further promises
	if rec.Failover == nil && liveness.PromotionNotStarted(rec, obs, rec.Primary) {
		// The current primary was chosen, but its agent has not requested the promotion yet.
		in.OldPrimary.PromotionNotStarted = true
		in = in.WithTerms(&next) // clears the flag unless the previous decision confirms it
		if in.OldPrimary.PromotionNotStarted {
			// The primary's server is still a standby, and will promise like the others.
			n, _ := rec.Spec.Node(rec.Primary)
			n.Name = rec.Primary // the node may no longer be in the spec
			in.Nodes = append(in.Nodes, newCandidate(rec, n, obs.Nodes[n.Name].Report))
		}
	}
	if obs.Nodes[liveness.MonitoredNode(rec)].Running() {
		// Confirmed is a position that a successor must have reached. While the primary runs, the standbys' reports may
		// be older than that position.
		in.Confirmed = 0
	}
	in.OldPrimary = expectOldPrimary(rec, obs, kind, in.OldPrimary)

	for i, n := range in.Nodes {
		view := obs.Nodes[n.Node]
		// Each node that could promise now is assumed to do so, and no other is awaited.
		n.NotPromisedReason = PromiseBlocker(&next, obs, kind, n.Node)
		if n.Promised && n.Replay != "" {
			// A standby that was killed because its replay was stuck keeps its promise while its server is down.
			n.NotPromisedReason = ""
		}
		n.Promised = n.NotPromisedReason == ""
		n.Reachable = n.Promised
		if server := view.Report.Server; server.ReplayLSN != 0 && !n.Damaged() {
			// A small backlog does not count, because it may be gone in a moment.
			if backlog := server.ReplayLSN.Behind(server.LSN); backlog > MaxSwitchoverLag {
				n.Unreplayed = backlog
			}
		}
		// WAL that ramd has received in place of the server (a spool) is assumed to be replayed.
		expectSpoolReplay(rec, view.Report, &n)
		if WillNeedRewind(rec, view) && kind == state.KindFailover {
			// The node will be stopped for a repair. It then confirms no commits, but cannot be chosen either.
			n = awaitingRepair(n, view.Report)
		}
		in.Nodes[i] = withoutForeignTimeline(&next, n)
	}
	if kind == state.KindSwitchover {
		expectCleanShutdown(rec, obs, &in)
	}
	// The old primary's predecessor is assumed to have started, if the choice will need it.
	if recalled, needed := withPredecessor(in); needed {
		in = recalled
	}
	// The next primary is assumed to have fetched the WAL that other nodes have, unless an operator names it and
	// accepts data loss.
	assumeTransfer(&in)
	return in
}

// expectOldPrimary returns the state that the old primary will have by the time of the choice, given its state now.
func expectOldPrimary(
	rec *state.Record, obs state.Observed, kind state.FailoverKind, old state.OldPrimary,
) state.OldPrimary {
	// The choice waits for the expiry if it depends on it.
	old.LeaseExpired = true
	if kind == state.KindSwitchover {
		old.ShutDownCleanly = true
	}
	view := obs.Nodes[liveness.MonitoredNode(rec)]
	if !view.Reachable {
		return old // no agent can confirm that the server has stopped
	}
	if rec.Failover != nil && rec.Failover.AcceptLoss {
		// A failover that still waits despite accepted data loss shows that the agent has failed to stop its server.
		return old
	}
	// The agent is reachable, and will stop its server.
	old.Dead = true
	old.DataIntact = isClusterData(rec, view.Report.Data) && !view.Report.Data.Rewinding
	if !old.DataIntact {
		return old
	}
	if view.Report.Server.State == pg.ServerStopped && rec.Failover == nil {
		old.WAL = checkWAL(rec, obs) // the server has stopped already, so its WAL can be checked now
	} else if old.WAL.State == state.WALUnchecked {
		old.WAL.State = state.WALComplete // a server that its agent stops loses no WAL
	}
	return old
}

// expectCleanShutdown changes the candidates of a switchover to their state after the old primary's shutdown. The old
// primary stops only after its standbys have received all its WAL, including the last record. Every node that promises
// thus ends at the same position, and its current lag only breaks ties.
func expectCleanShutdown(rec *state.Record, obs state.Observed, in *state.FailoverInput) {
	end := in.OldPrimary.LSN + 1 // beyond the start of the last record, as OldPrimary.EndsWithin requires
	for _, n := range in.Nodes {
		if n.Promised {
			end = max(end, n.LSN)
		}
	}
	for i, n := range in.Nodes {
		if n.Promised {
			in.Nodes[i].LSN = end
		}
		if n.Unready == "" && obs.Lags(rec, n.Node) {
			in.Nodes[i].Unready = "it lags behind the primary"
		}
	}
}

// PromiseBlocker returns the reason why a node could not give its promise in a failover now, or an empty string. To
// promise is to disconnect durably from the old primary, and to report the end of the WAL. For a switchover, a standby
// must also accept connections and stream.
func PromiseBlocker(rec *state.Record, obs state.Observed, kind state.FailoverKind, node string) string {
	view := obs.Nodes[node]
	assigned := rec.Assignments[node]
	r := view.Report
	switch {
	case assigned.HasWALStore():
		// The node is a witness, which stores WAL without PostgreSQL.
		return witnessBlocker(view, assigned)
	case assigned.Role() == "":
		return "it has no data yet"
	case !view.Reachable:
		return "its ramd does not respond"
	case rec.PredatesRestore(r.Data):
		return state.DataPredateRestore
	case r.Data.State != pg.DirCluster || r.Data.Rewinding:
		return "it has no usable data directory"
	case rec.Upgraded() && assigned.Node == rec.Upgrade.Fallback:
		return fmt.Sprintf("it is kept on PostgreSQL %d until the upgrade is finalized", rec.Upgrade.From.Version)
	case r.Data.SystemID != rec.SystemID:
		return "its data belongs to another cluster"
	case r.Problem != nil:
		return r.Problem.Text
	case r.Server.AwaitsSnapshot() && kind == state.KindSwitchover:
		// Such a standby is consistent and streams, which suffices for a failover.
		return "it accepts no connections until a long transaction on the primary has ended"
	case r.Server.State != pg.ServerRunning && !r.Server.AwaitsSnapshot():
		return fmt.Sprintf("its PostgreSQL is %s", r.Server.State)
	case !r.Server.Recovery:
		return "its PostgreSQL is not running as a standby"
	case UnverifiedReason(rec, assigned, r) != "":
		// The node's WAL is not known to lie within the cluster's history.
		return UnverifiedReason(rec, assigned, r)
	}
	if kind != state.KindSwitchover {
		return ""
	}
	// In a switchover, the standby must also receive the WAL that the old primary writes until its shutdown.
	if assigned.StopReceiver {
		return state.ReplicationStopped
	}
	if !Replicates(rec, obs, assigned.Node) {
		return "it does not stream from the primary, so it would lack the last writes"
	}
	return ""
}

// WillNeedRewind is like needsRewind, but includes a server without a grant that may not have stopped yet.
func WillNeedRewind(rec *state.Record, view state.NodeView) bool {
	if !view.Reachable {
		return false
	}
	if needsRewind(rec, view) {
		return true
	}
	// The agent is about to stop a server that was promoted manually, or whose WAL may not be the cluster's (S11).
	return view.Report.ManualPromotion != nil || view.Report.Data.Standing == pg.WALUnproven
}

// Replicates reports whether a standby streams from the primary, directly or through a cascade. Both ends must report
// each connection, because the standby's report alone may predate a restart of the primary. The exception is an adopted
// standby (one that existed before ram managed the cluster) that still uses its original connection settings. Its own
// report suffices.
func Replicates(rec *state.Record, obs state.Observed, node string) bool {
	assigned := rec.Assignments[node]
	sender := rec.SenderOf(node)
	if assigned.Cascaded() && !Replicates(rec, obs, sender) {
		return false
	}
	if !obs.Nodes[node].StreamingFrom(assigned.Upstream()) {
		return false
	}
	if assigned.Adoption() != nil {
		// An adopted standby keeps its original application_name until it reconnects, which it does with its own slot.
		// Until then, the sender's report does not list the standby under the node's name.
		receiver := obs.Nodes[node].Report.Server.Receiver
		usesOwnSlot := receiver != nil && receiver.Slot == pg.SlotName(node)
		if assigned.KeepsOriginalUpstream() || !usesOwnSlot {
			return true
		}
	}
	return obs.Nodes[sender].Report.Server.SendsTo(node)
}
