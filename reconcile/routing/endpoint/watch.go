package endpoint

import (
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// MayMove reports whether the leader can move the endpoint. An endpoint without poolers moves only with the primary.
func MayMove(rec *state.Record) bool {
	return rec.Endpoint.Node != "" && rec.Spec.EndpointIsPooled()
}

// Evidence is what the leader has observed about the holder of a pooled endpoint.
type Evidence struct {
	// SinceService is the time since a heartbeat or a probe last showed that the holder serves the endpoint.
	SinceService time.Duration
	// SinceHeartbeat is the time since the holder's latest heartbeat, which supplies the following fields.
	SinceHeartbeat time.Duration
	// Primary is the primary in the holder's cluster state, to which its pooler leads. It is empty if there is none or it
	// is unknown.
	Primary string
	// Leaving is set if the holder's pooler is about to be stopped.
	Leaving bool
}

// Step is the leader's next action for a pooled endpoint. At most one field is set.
type Step struct {
	Move *state.MoveEndpoint
	// Compare must be sent to the Observers, and their findings passed to Conclude. The leader keeps calling Watch.Next
	// meanwhile, so that a comparison never delays the replacement of a lost holder.
	Compare *Comparison
}

const (
	// comparisonPause is the time from the latest possible end of a Comparison to the next one. A firewall may limit the
	// rate of new connections, and a holder stays under suspicion for as long as its ramd is stopped.
	comparisonPause = 3 * time.Second
	// witnessProbeInterval is the time between two probes of the primary by a witness; see readiness.Meter.
	witnessProbeInterval = 3 * time.Second
)

// Watch decides when a pooled endpoint moves. It takes the endpoint from a running holder only if the holder's clients
// suffer or are about to, and the successor passes the same measurement at the same time.
//
// A leader begins with the zero Watch. All times are readings of one monotonic clock (S5). A Watch is not safe for
// concurrent use.
type Watch struct {
	// The following fields apply to this holder, and to the primary of this term.
	holder state.EndpointHolder
	term   uint64
	// farSince is since when only the holder has had a poor path to the primary; zero if that is not so.
	farSince time.Time
	// nextComparison is the earliest time of the next Comparison.
	nextComparison time.Time
}

// Next returns the leader's next action: a move of the endpoint, a check of its holder (the node that serves it)
// against possible successors, or the zero Step. A holder that stops, is silent or has a poor network is replaced
// without that check, if there is a successor. MayMove must be true. A move that fails is returned again by the next
// call.
func (w *Watch) Next(rec *state.Record, obs state.Observed, e Evidence, now time.Time) Step {
	if w.holder != rec.Endpoint || w.term != rec.Term {
		// The timers concern the previous holder or primary.
		*w = Watch{holder: rec.Endpoint, term: rec.Term}
	}
	// An operator stops the holder, so a pause does not prevent the move.
	if e.Leaving {
		return Step{Move: move(rec, Successor(rec, obs), state.HolderStops)}
	}
	if rec.Pause != nil {
		w.farSince = time.Time{}
		return Step{}
	}
	if cause := causeOfSilence(rec, e); cause != "" {
		return Step{Move: move(rec, Successor(rec, obs), cause)}
	}
	if successor := w.betterConnected(rec, obs, now); successor != "" {
		return Step{Move: move(rec, successor, state.HolderLossy)}
	}
	if now.Before(w.nextComparison) {
		return Step{}
	}
	comparison := comparisonFor(rec, obs, e)
	if comparison != nil {
		w.nextComparison = now.Add(comparison.Duration() + comparisonPause)
	}
	return Step{Compare: comparison}
}

// Conclude returns the move that follows from the findings of a Comparison, by observer, or nil. began is the cluster
// state for which Watch.Next has requested the comparison. rec and obs are current.
func Conclude(began, rec *state.Record, obs state.Observed, c Comparison, findings map[string]Finding) *state.MoveEndpoint {
	// The poolers follow a change of the primary at different times, so the findings cannot be compared.
	if rec.Term != began.Term {
		return nil
	}
	if rec.Pause != nil || rec.Endpoint != began.Endpoint {
		return nil
	}
	// The clients wait on purpose, for a planned change. A candidate may not have begun its hold yet, or have skipped it.
	if isHeld(obs.Nodes[c.Holder]) {
		return nil
	}
	return move(rec, c.Winner(findings), state.HolderUnusable)
}

// isHeld reports whether a node currently reports that its pooler holds its clients.
func isHeld(view state.NodeView) bool {
	return view.Reachable && view.Report.Pooler != nil && view.Report.Pooler.Held
}

// move returns the command that moves the endpoint, or nil if successor is empty.
func move(rec *state.Record, successor string, cause state.MoveCause) *state.MoveEndpoint {
	if successor == "" {
		return nil
	}
	return &state.MoveEndpoint{From: rec.Endpoint, To: successor, Cause: cause}
}

// causeOfSilence returns why the endpoint must leave a holder that has stopped responding, or an empty cause.
func causeOfSilence(rec *state.Record, e Evidence) state.MoveCause {
	detect := rec.Timeouts().Detect
	if e.SinceService >= detect {
		return state.HolderFailed
	}
	if e.SinceHeartbeat < detect {
		return "" // the holder's ramd still sends heartbeats
	}
	// The holder still serves, but its ramd is silent. A pooler works without its ramd, but cannot follow a change of
	// the primary. A move before such a change would close the connections at each restart of ramd.
	if rec.Primary != "" && e.Primary != rec.Primary {
		return state.HolderOutdated
	}
	return ""
}

// betterConnected returns the node to which the endpoint moves because of the holder's network, or "". Clients need a
// good path to the holder's pooler, and the pooler needs one to the primary. Far means that a path is poor: it loses or
// delays packets. A poor path to the primary must last before it counts, which w.farSince tracks. The successor must
// have a good path where the holder has a poor one.
func (w *Watch) betterConnected(rec *state.Record, obs state.Observed, now time.Time) string {
	holder := rec.Endpoint.Node
	// A load that saturates the holder's network would follow the endpoint.
	if rec.Primary == "" || obs.Nodes[holder].Saturated() {
		w.farSince = time.Time{}
		return ""
	}
	isFar := isFarFromPrimary(rec, obs)
	if !isFar {
		w.farSince = time.Time{}
	} else if w.farSince.IsZero() {
		w.farSince = now
	}
	// The holder may only be the first to notice a fault of the whole network, so the others get time for their probes.
	staysFar := isFar && now.Sub(w.farSince) >= witnessProbeInterval+rec.Timeouts().Detect
	// The other nodes stand in for the clients: at least two of them have a poor path to the holder's pooler.
	farFromClients := len(obs.PoorlyReached(holder, state.ServicePooler)) > 0
	if !staysFar && !farFromClients {
		return ""
	}
	for _, successor := range successors(rec, obs) {
		if staysFar && isNearPrimary(rec, obs, successor) {
			return successor
		}
		if farFromClients && isNearClients(obs, holder, successor) {
			return successor
		}
	}
	return ""
}

// isFarFromPrimary reports whether the holder has a poor path to the primary, while a third node has a good one. A fault
// at the primary is left to the failover.
func isFarFromPrimary(rec *state.Record, obs state.Observed) bool {
	holder := rec.Endpoint.Node
	if !obs.Nodes[holder].Report.PathTo(rec.Primary, state.ServiceReplication).Poor() {
		return false
	}
	for _, n := range rec.Spec.Nodes {
		isThird := n.Name != holder && n.Name != rec.Primary && !rec.Passive(n.Name)
		if isThird && obs.WellConnected(n.Name, rec.Primary) {
			return true
		}
	}
	return false
}

// isNearPrimary reports whether a node has a good path to the primary, and no known fault that would affect its clients.
func isNearPrimary(rec *state.Record, obs state.Observed, node string) bool {
	hasGoodPath := obs.Nodes[node].Report.PathTo(rec.Primary, state.ServiceReplication) == state.PathGood
	return hasGoodPath && !hasPoorNetwork(rec, obs, node)
}

// isNearClients reports whether every node other than the holder has a good path to the successor's pooler. A firewall
// that all hosts have, or a stall of the network, affects that pooler like the holder's.
func isNearClients(obs state.Observed, holder, successor string) bool {
	for name, view := range obs.Nodes {
		if name == holder || !view.Reachable {
			continue
		}
		if view.Report.PathTo(successor, state.ServicePooler) != state.PathGood {
			return false
		}
	}
	return true
}
