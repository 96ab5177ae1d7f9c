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
	h.extendLeaseTo(term, from+h.ramd.timeouts.Add(h.appliedRecord().Timeouts(), h.now()).Lease)
}

// extendLeaseTo is like extendLease, but takes the expiry time.
func (h *host) extendLeaseTo(term uint64, until time.Duration) {
	h.w.checkLeaseEnd(h, until)
	l := &h.ramd.lease
	if term > l.term {
		*l = lease{term, until}
	} else if term == l.term {
		l.until = max(l.until, until)
	}
	if g := h.guard; g != nil && !g.stopped && g.lease.term == l.term {
		g.lease.until = l.until
	}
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
