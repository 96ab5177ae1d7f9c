package sim

import (
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/routing/endpoint"
	"github.com/ramhq/ram/reconcile/state"
)

// pooledEndpoint models the poolers of a cluster whose endpoint can move, and the faults that only their clients notice.
// Each host has a pooler, which outlives its ramd. The address itself is not modeled.
type pooledEndpoint struct {
	// leadsTo is the primary of each host's pooler, which is the one in the last cluster state that its ramd has applied.
	leadsTo map[string]string
	// dropsLarge has the hosts whose pooler receives only small packets from the network.
	dropsLarge map[string]bool

	// holder is the node to which the following fields apply. betterAt is when each node last served more clients than the
	// holder, and failingAt is when the holder was last about to fail all its clients.
	holder    state.EndpointHolder
	betterAt  map[string]time.Duration
	failingAt time.Duration

	watches map[*leadership]*endpointWatch
	// moves and comparisons count what the leaders have done.
	moves, comparisons int
}

// endpointWatch is the state of a leader about the holder, as in Lead of cmd/internal/routing/endpoint.
type endpointWatch struct {
	endpoint.Watch
	holder state.EndpointHolder
	// servedAt and heardAt are the times of the holder's last response and heartbeat. primary is from that heartbeat.
	servedAt, heardAt time.Duration
	primary           string
	running           *runningComparison
}

// runningComparison is a comparison whose observers are checking the poolers.
type runningComparison struct {
	endpoint.Comparison
	rec   *state.Record
	began time.Duration
	// findings has the observers that have not found the holder to work.
	findings map[string]endpoint.Finding
}

// runEndpoint advances the poolers, and the leader's decisions about the endpoint. It does nothing unless the endpoint is
// pooled.
func (w *World) runEndpoint() {
	if w.Record.Spec == nil || !endpoint.MayMove(w.Record) {
		return
	}
	if w.endpoint == nil {
		w.endpoint = &pooledEndpoint{
			leadsTo: map[string]string{}, dropsLarge: map[string]bool{}, watches: map[*leadership]*endpointWatch{},
		}
	}
	for _, h := range w.hosts {
		if h.responsive() && h.appliedRecord().Primary != "" {
			w.endpoint.leadsTo[h.name] = h.appliedRecord().Primary
		}
	}
	leader := w.quorumLeader()
	w.noteBetterHolders(leader)
	if leader == nil || leader.appliedRecord() != w.Record {
		return
	}
	if move := w.watchHolder(leader); move != nil {
		w.moveEndpoint(leader, move)
	}
}

// watchHolder returns the move that a leader decides now, or nil.
func (w *World) watchHolder(leader *host) *state.MoveEndpoint {
	rec := w.Record
	watch := w.endpoint.watches[leader.ramd.leadership]
	if watch == nil || watch.holder != rec.Endpoint {
		watch = &endpointWatch{holder: rec.Endpoint, servedAt: w.now, heardAt: w.now, primary: rec.Primary}
		w.endpoint.watches[leader.ramd.leadership] = watch
	}
	// Heartbeats and probes are small, so they arrive over any link that is not cut.
	holder := w.byName[rec.Endpoint.Node]
	if holder.isRunning() && w.connected(leader.name, holder.name) {
		watch.servedAt = w.now
		if holder.responsive() {
			watch.heardAt = w.now
			watch.primary = holder.appliedRecord().Primary
		}
	}
	evidence := endpoint.Evidence{
		SinceService: w.now - watch.servedAt, SinceHeartbeat: w.now - watch.heardAt, Primary: watch.primary,
	}
	obs := leader.observed()
	step := watch.Next(rec, obs, evidence, leader.now())
	if step.Move != nil {
		return step.Move
	}
	if step.Compare != nil && !w.mutation.TrustHeartbeats {
		w.endpoint.comparisons++
		watch.running = &runningComparison{*step.Compare, rec, w.now, map[string]endpoint.Finding{}}
		for _, observer := range endpoint.Observers(rec, obs) {
			watch.running.findings[observer] = endpoint.Finding{HolderError: "timeout"}
		}
	}
	c := watch.running
	if c == nil || !w.advanceComparison(leader, c) {
		return nil
	}
	watch.running = nil
	return endpoint.Conclude(c.rec, rec, obs, c.Comparison, c.findings)
}

// advanceComparison makes the checks of this tick, and reports whether the comparison has ended. A check passes as soon as
// it would work and has had the time that it needs.
func (w *World) advanceComparison(leader *host, c *runningComparison) (ended bool) {
	elapsed := w.now - c.began - c.ScreeningTimeout()
	for name, finding := range c.findings {
		observer := w.byName[name]
		if !observer.responsive() || !w.connected(leader.name, name) {
			delete(c.findings, name)
			continue
		}
		if finding.HolderError == "" {
			continue
		}
		if w.passesCheck(observer, w.byName[c.Holder], elapsed) {
			c.findings[name] = endpoint.Finding{}
			continue
		}
		for _, candidate := range c.Candidates {
			passes := w.passesCheck(observer, w.byName[candidate], min(elapsed, c.CandidateTimeout()))
			isInTime := elapsed <= c.CandidateTimeout()
			if w.mutation.TrustCandidates || passes && isInTime {
				finding.Passed = append(slices.DeleteFunc(finding.Passed, func(n string) bool { return n == candidate }), candidate)
			}
		}
		c.findings[name] = finding
	}
	return elapsed >= c.Timeout
}

// loginRoundTrips is the number of round trips of a check, with the handshakes of TCP, TLS and SCRAM.
const loginRoundTrips = 8

// passesCheck reports whether a client on one host can use the pooler of another within the given time.
func (w *World) passesCheck(client, pooler *host, limit time.Duration) bool {
	primary := w.byName[w.Record.Primary]
	if !w.leadsToPrimary(client, pooler) || !primary.server.writable() {
		return false
	}
	// The pooler may have no idle connection, and must then log in to the server too.
	takes := loginRoundTrips * (w.roundTrip(client.name, pooler.name) + w.roundTrip(pooler.name, primary.name))
	return takes <= limit
}

// leadsToPrimary reports whether the packets of a client can pass through a pooler to the host of the current primary.
func (w *World) leadsToPrimary(client, pooler *host) bool {
	primary := w.byName[w.Record.Primary]
	if primary == nil || !pooler.isRunning() || w.endpoint.leadsTo[pooler.name] != primary.name {
		return false
	}
	if !pooler.connectsTo(primary) {
		return false
	}
	if client == pooler {
		return true
	}
	return w.connected(client.name, pooler.name) && !w.endpoint.dropsLarge[pooler.name]
}

// wellServed returns the number of hosts on which a client could use a pooler without any loss of packets.
func (w *World) wellServed(pooler *host) (clients int) {
	if w.lossy[[2]string{pooler.name, w.Record.Primary}] > 0 {
		return 0
	}
	for _, client := range w.hosts {
		if w.leadsToPrimary(client, pooler) && w.lossy[[2]string{client.name, pooler.name}] == 0 {
			clients++
		}
	}
	return clients
}

// noteBetterHolders records the facts that can justify a move. They come from the faults, and not from ram's
// measurements. leader may be nil.
func (w *World) noteBetterHolders(leader *host) {
	e := w.endpoint
	if e.holder != w.Record.Endpoint {
		e.holder = w.Record.Endpoint
		e.betterAt = map[string]time.Duration{}
		e.failingAt = 0
	}
	holder := w.byName[e.holder.Node]
	// The holder's lease on the address is about to expire if the leader cannot renew it.
	if leader == nil || !holder.isRunning() || !w.connected(leader.name, holder.name) {
		e.failingAt = w.now
	}
	// Without its ramd, a pooler never follows a new primary.
	if !holder.responsive() && w.Record.Primary != "" && e.leadsTo[holder.name] != w.Record.Primary {
		e.failingAt = w.now
	}
	byHolder := w.wellServed(holder)
	for _, h := range w.hosts {
		if w.wellServed(h) > byHolder {
			e.betterAt[h.name] = w.now
		}
	}
}

// moveEndpoint commits a move, and checks the rule for it: the endpoint leaves a running host only if its clients suffer
// or are about to, and the successor does better at the same time.
func (w *World) moveEndpoint(leader *host, move *state.MoveEndpoint) {
	// A measurement takes time, and the verdict on a path outlasts its cause.
	const justifiedFor = 2 * state.PathProbeInterval
	isRecent := func(at time.Duration) bool { return at > 0 && w.now-at <= justifiedFor }
	what := "moves the endpoint to " + move.To + ", because " + move.From.Node + " " + string(move.Cause)
	if w.decide(leader, state.Command{MoveEndpoint: move}, what) != nil {
		return
	}
	w.endpoint.moves++
	if !isRecent(w.endpoint.failingAt) && !isRecent(w.endpoint.betterAt[move.To]) {
		w.violation("the endpoint has left the running node %s for node %s, which is no better", move.From.Node, move.To)
	}
}

// reportEndpoint adds the reports of a host's pooler and of its part of the endpoint. Both always appear to work.
func (h *host) reportEndpoint(r *state.Report) {
	if h.w.endpoint != nil && h.node.HasData() {
		r.Pooler = &state.PoolerReport{}
		r.Endpoint = &state.EndpointReport{}
	}
}
