package ramd

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/operation/switchover"
	"github.com/ramhq/ram/reconcile/state"
)

// The lost nodes may have used numbers that this node does not know of. The new group skips these
// many, so that no number is used twice. Each skipped timeline costs a small file on every server.
const (
	serialGap   = 1_000_000
	termGap     = 1000
	timelineGap = 32
)

// recoveredRecord returns the record of the new group: the old one, with a new identity and a new
// incarnation of this node. The other nodes stay in it. Each is replaced when it joins again, and
// removed when a spec without it is applied.
func recoveredRecord(rec *state.Record, self state.Member, id peer.Identity, at time.Time, acceptLoss bool) (*state.Record, error) {
	next := *rec
	if s := switchover.Scheduled(rec); s != nil { // it was meant for the old cluster
		next.Operations = slices.DeleteFunc(slices.Clone(rec.Operations), func(op state.Operation) bool { return op.ID == s.ID })
	}
	next.ClusterID, next.Secrets.PeerToken = id.ClusterID, id.PeerToken
	next.Rotation = state.Rotation{Version: rec.Rotation.Version, Replaced: rec.Rotation.Replaced, Retired: rec.Rotation.Retired} // the lost nodes cannot take part in one
	next.Members = maps.Clone(rec.Members)
	next.Members[self.Name] = self
	next.Assignments = maps.Clone(rec.Assignments)
	for node, a := range next.Assignments {
		a.Serial += serialGap
		next.Assignments[node] = a
	}
	if rec.SystemID != 0 {
		next.Timeline = max(rec.Timeline, 1) + pg.Timeline(timelineGap)
	}
	event := state.Event{
		Kind: state.EventBootstrap, Severity: state.Warning, Node: self.Name,
		Message: fmt.Sprintf("node %s is the only voter of a new Raft group", self.Name),
		Reason:  "an operator declared the majority of the old one lost (ramd recover --force-new-cluster)",
	}
	by := "ramd recover"
	withEvent, err := state.Transition(&next, state.Command{At: at, By: by, Progress: &state.Progress{Events: []state.Event{event}}})
	if err != nil || !beginsFailover(rec, self.Name) {
		return withEvent, err
	}
	from := *withEvent
	from.Term += termGap
	begin := failover.BeginRequested(&from, state.KindFailover, "", acceptLoss)
	begin.Failover.Reason = "the majority of the Raft group was lost"
	return state.Transition(&from, state.Command{At: at, By: by, BeginFailover: begin})
}

// beginsFailover reports whether the new group begins with a failover. That is not necessary if
// this node is the primary, as far as it knows, and not allowed while the cluster is paused.
func beginsFailover(rec *state.Record, self string) bool {
	return rec.SystemID != 0 && rec.Pause == nil && rec.Primary != self && (rec.Primary != "" || rec.Failover != nil)
}
