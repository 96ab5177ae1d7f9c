package ramd

import (
	"fmt"
	"time"

	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/operation/switchover"
	"github.com/ramhq/ram/reconcile/state"
)

// recoveredRecord returns the cluster state of the new group: the old state with a new identity and a new incarnation
// of this node. The other nodes remain members until they rejoin as new incarnations or are removed from the spec. If
// beginsFailover, the state also has a failover in progress.
func recoveredRecord(rec *state.Record, self state.Member, id peer.Identity, at time.Time, acceptLoss bool) (*state.Record, error) {
	next := switchover.WithoutScheduled(rec).ForNewGroup(id.ClusterID, self)
	next.Secrets.PeerToken = id.PeerToken
	// Cancel any rotation in progress, since the lost nodes cannot take part.
	next.Rotation = state.Rotation{
		Version: rec.Rotation.Version, Replaced: rec.Rotation.Replaced, Retired: rec.Rotation.Retired,
	}
	event := state.Event{
		Kind: state.EventBootstrap, Severity: state.Warning, Node: self.Name,
		Message: fmt.Sprintf("node %s is the only voter of a new Raft group", self.Name),
		Reason:  "an operator declared the majority of the old one lost (ramd recover --force-new-cluster)",
	}
	by := "ramd recover"
	withEvent, err := state.Transition(next, state.Command{At: at, By: by, Progress: &state.Progress{Events: []state.Event{event}}})
	if err != nil || !beginsFailover(rec, self.Name, acceptLoss) {
		return withEvent, err
	}
	// Skip the terms that the lost majority may have used.
	from := *withEvent
	from.Term += state.TermGap
	target := ""
	// A passive site is one other than the primary's.
	if rec.Passive(self.Name) {
		target = self.Name // it is eligible only on request
	}
	// For this command, --accept-data-loss also confirms that the old primary is stopped.
	begin := failover.BeginRequested(&from, state.KindFailover, target, failover.Consent{Loss: acceptLoss, OldPrimaryStopped: acceptLoss})
	begin.Failover.Reason = "the majority of the Raft group was lost"
	return state.Transition(&from, state.Command{At: at, By: by, BeginFailover: begin})
}

// beginsFailover reports whether the new group begins with a failover. A failover is not needed if this node is the
// last known primary, unless it is to continue without comparing its WAL with the lost standbys'. It is not allowed
// while the cluster is paused, during a release, or while an operation forbids it.
func beginsFailover(rec *state.Record, self string, acceptLoss bool) bool {
	allowed := rec.Admits(state.ToFailOver)
	needed := rec.Primary != self || acceptLoss
	hasHadPrimary := rec.SystemID != 0 && (rec.Primary != "" || rec.Failover != nil)
	return hasHadPrimary && allowed && needed
}
