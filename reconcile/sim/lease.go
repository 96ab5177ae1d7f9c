package sim

import (
	"maps"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/state"
)

// extendLease stores a lease, measured from the time of the request, and passes it to the guard if the terms match.
func (h *host) extendLease(term uint64, requestedAt time.Duration) {
	from := requestedAt
	if h.w.mutation.LeaseFromReply {
		from = h.clock()
	}
	h.passLease(term, from+h.ramd.timeouts.Add(h.appliedRecord().Timeouts(), h.now()).Lease)
}

// passLease is like extendLease, but takes the expiry.
func (h *host) passLease(term uint64, until time.Duration) {
	next := liveness.NextLease(h.appliedRecord(), h.ramd.assignment, h.latestLease(), term, time.Unix(0, int64(until)))
	if h.w.mutation.AlwaysGrace {
		next.Grace = liveness.GracePeriod
	}
	h.extendLeaseTo(lease{term, until, next.Delegable, next.Grace})
}

// latestLease returns the agent's latest lease from the voters.
func (h *host) latestLease() liveness.Lease {
	l := h.ramd.lease
	return liveness.Lease{Term: l.term, Until: time.Unix(0, int64(l.until)), Delegable: l.delegable}
}

// extendLeaseTo is like extendLease, but takes the complete lease.
func (h *host) extendLeaseTo(next lease) {
	h.w.checkLeaseEnd(h, next.until)
	l := &h.ramd.lease
	if next.term > l.term {
		*l = next
	} else if next.term == l.term {
		next.until = max(l.until, next.until)
		*l = next
	}
	// The guard rejects a renewal that has expired on its way.
	if g := h.guard; g != nil && !g.stopped && g.lease.term == l.term && h.clock() < l.until {
		g.lease, g.delegation = *l, nil
	}
}

// delegation lets the standbys renew the lease of a guard.
type delegation struct {
	// duration is that of each lease, and until the end of the delegation on the host's clock.
	duration, until time.Duration
	// written is the position of the guard's write that awaits the standbys, or zero. began is the time before it.
	written int
	began   time.Duration
	// successor is the node that had been promoted in place of this one at that time, or empty.
	successor string
}

// delegateLease begins or prolongs a delegation, if the guard's lease is delegable and of the given term.
func (h *host) delegateLease(term uint64, duration, until time.Duration) {
	g := h.guard
	if g == nil || g.stopped || g.lease.term != term || !g.lease.delegable {
		return
	}
	if g.delegation == nil {
		if h.server.suspended {
			return // the guard cannot open its session
		}
		g.delegation = &delegation{duration: duration}
	}
	g.delegation.until = until
}

// leaveUnattended lets a primary run without ramd, as localpg.Manager.LeaveUnattended does.
func (h *host) leaveUnattended() {
	h.w.logf("%s: PostgreSQL keeps running without ramd", h.name)
	g, l := h.guard, h.ramd.lease
	if h.clock() < l.until {
		g.lease = lease{l.term, max(l.until, g.lease.until), true, l.grace}
	}
	if len(h.appliedRecord().Members) == 1 || !g.lease.delegable {
		g.lease, g.delegation = lease{term: l.term, until: endless}, nil
		return
	}
	h.delegateLease(l.term, h.failoverSpec().Lease.Std(), endless)
}

// confirmLease advances a delegation: the guard writes a record, and renews the lease once the standbys have flushed it.
func (h *host) confirmLease() {
	g, s, d := h.guard, h.server, h.guard.delegation
	if d == nil || !s.writable() || s.hung {
		return
	}
	if d.written == 0 {
		if h.clock()-d.began >= d.duration/5 {
			d.began, d.successor = h.clock(), h.w.successorOf(h)
			d.written = h.w.append(h)
		}
		return
	}
	set := s.syncNames()
	confirming := map[string]bool{}
	for _, x := range s.senders {
		if x.flush >= d.written && slices.Contains(set.Members, x.application) {
			confirming[x.application] = true
		}
	}
	if set.K == 0 || len(confirming) < set.K {
		return
	}
	d.written = 0
	if d.successor != "" {
		h.w.violation("S1: the standbys of %s renew its lease after the promotion of %s", h.name, d.successor)
	}
	if d.began <= d.until {
		g.lease.until = max(g.lease.until, d.began+d.duration)
	}
}

// successorOf returns the primary if it accepts writes in a later term than h, and a quorum of promises has fenced h.
func (w *World) successorOf(h *host) string {
	rec := w.Record
	primary := w.byName[rec.Primary]
	replaced := primary != nil && primary != h && primary.server.writable() && h.guard.lease.term < rec.Term
	// Neither a restore nor an operator's consent needs the promises.
	if !replaced || w.acks.chosenByLease || h.disk.generation < rec.MinGeneration {
		return ""
	}
	return primary.name
}

// setSuspended suspends or resumes the server, as a guard of version 0.2 does.
func (h *host) setSuspended(suspended bool) {
	s := h.server
	if s.suspended == suspended {
		return
	}
	s.suspended = suspended
	if !suspended {
		h.w.logf("%s: the guard resumes the server", h.name)
		return
	}
	h.w.logf("%s: the lease of term %d has expired, and the guard suspends the server", h.name, h.guard.lease.term)
	s.waiting = nil // their sessions are terminated
}

// leaseRound is one heartbeat, which requests a lease from all voters.
type leaseRound struct {
	term    uint64
	voters  int
	replies map[string]liveness.LeaseReply // by voter, since a message may be duplicated
}

// requestLease sends the primary's heartbeat, if one is due.
func (h *host) requestLease() {
	r, limits, now := h.ramd, h.failoverSpec(), h.clock()
	if r.assignment.Role() != state.RolePrimary ||
		now-r.lastLeaseRequest < liveness.HeartbeatInterval(limits.Detect.Std()) {
		return
	}
	r.lastLeaseRequest = now
	if l := h.latestLease(); l.Term == r.assignment.Term && l.ShouldDelegate(h.now(), limits.Lease.Std()) {
		h.delegateLease(l.Term, limits.Lease.Std(), now+limits.Lease.Std())
	}
	maps.DeleteFunc(r.leaseRounds, func(at time.Duration, _ *leaseRound) bool { return now-at > limits.Lease.Std() })
	r.leaseRounds[now] = &leaseRound{r.assignment.Term, h.w.voters(), map[string]liveness.LeaseReply{}}
	request := liveness.LeaseRequest{Node: h.name, Term: r.assignment.Term, LSN: r.observed.Server.LSN}
	for _, v := range h.w.hosts {
		if v.votes() {
			h.w.send(message{from: h.name, to: v.name, leaseRequest: &request, requestedAt: now})
		}
	}
}

// receiveLeaseRequest handles a primary's lease request on a voter. A rejected request gets no reply.
func (h *host) receiveLeaseRequest(m message) {
	if reply := h.grantLease(*m.leaseRequest); reply.Voter || reply.Leader {
		h.w.send(message{from: h.name, to: m.from, requestedAt: m.requestedAt, leaseReply: &reply})
	}
}

// silence returns the time since r received the primary's last heartbeat. That of a new primary begins when it is
// chosen, as in ramd: a node that is not a voter yet receives no heartbeats.
func (h *host) silence(r *ramd) time.Duration {
	if rec := h.w.records[r.applied]; rec.Primary != "" && rec.Term != r.primaryTerm {
		r.primaryTerm, r.lastHeartbeat = rec.Term, h.clock()
	}
	return h.clock() - r.lastHeartbeat
}

// grantLease records a heartbeat on a voter, and returns the reply.
func (h *host) grantLease(request liveness.LeaseRequest) liveness.LeaseReply {
	r := h.ramd
	rec := h.appliedRecord()
	anyTerm := h.w.mutation.GrantAnyTerm
	highest := max(rec.Term, r.highestTerm)
	if request.Term >= highest || anyTerm {
		r.highestTerm, r.lastHeartbeat = max(highest, request.Term), h.clock()
		r.heartbeatLSN[request.Node] = max(r.heartbeatLSN[request.Node], request.LSN)
	}
	reply, asLeader := liveness.ReplyToLease(rec, request, highest, h.clock()-r.started, h.failoverSpec().Lease.Std())
	reply.Voter = reply.Voter || anyTerm
	reply.Leader = (asLeader || anyTerm) && h.w.hasQuorum(h)
	if requester := h.w.byName[request.Node]; reply.Voter || reply.Leader {
		requester.grantedAt = requester.clock()
	}
	return reply
}

// receiveLeaseReply extends the lease once enough voters have granted it.
func (h *host) receiveLeaseReply(m message) {
	round := h.ramd.leaseRounds[m.requestedAt]
	if round == nil {
		return
	}
	round.replies[m.from] = *m.leaseReply
	if granted, _ := liveness.LeaseGranted(slices.Collect(maps.Values(round.replies)), round.voters); granted {
		h.extendLease(round.term, m.requestedAt)
	}
}

// receiveRevocation makes a voter reject leases of earlier terms, or records a voter's confirmation on the leader.
func (h *host) receiveRevocation(m message) {
	r := h.ramd
	if !m.revocation.reply {
		r.highestTerm = max(r.highestTerm, m.revocation.term)
		h.w.send(message{from: h.name, to: m.from, revocation: &revocation{term: m.revocation.term, reply: true}})
		return
	}
	if l := r.leadership; l != nil {
		l.monitor.RecordRevocation(m.revocation.term, m.from, h.w.voters(), h.now())
	}
}
