package sim

import (
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// extendLease stores a lease, measured from the time of the request, and passes it to the guard if the terms match.
func (h *host) extendLease(term uint64, requestedAt time.Duration) {
	from := requestedAt
	if h.w.mutation.LeaseFromReply {
		from = h.clock()
	}
	h.extendLeaseTo(term, from+h.failoverSpec().Lease.Std())
}

// extendLeaseTo is like extendLease, but takes the expiry time.
func (h *host) extendLeaseTo(term uint64, until time.Duration) {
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

// requestLease sends the primary's lease renewal request to all voters.
func (h *host) requestLease() {
	r := h.ramd
	if r.assignment.Role != state.RolePrimary || !r.confirmed || h.clock()-r.lastLeaseRequest < h.failoverSpec().Detect.Std()/4 {
		return
	}
	r.lastLeaseRequest = h.clock()
	r.leaseReplies[r.lastLeaseRequest] = map[string]bool{}
	for requestedAt := range r.leaseReplies {
		if r.lastLeaseRequest-requestedAt > h.failoverSpec().Lease.Std() {
			delete(r.leaseReplies, requestedAt)
		}
	}
	for _, v := range h.w.hosts {
		if v.votes() {
			h.w.send(message{
				from: h.name, to: v.name,
				lease: &leaseMessage{node: h.name, term: r.assignment.Term, lsn: r.observed.Server.LSN}, requestedAt: r.lastLeaseRequest,
			})
		}
	}
}

// knownTerm returns the highest term that a voter has seen.
func (h *host) knownTerm() uint64 { return max(h.appliedRecord().Term, h.ramd.highestTerm) }

// receiveLeaseRequest handles a primary's lease request on a voter. A rejected request gets no reply.
func (h *host) receiveLeaseRequest(m message) {
	if granted, byLeader := h.grantLease(*m.lease); granted {
		h.w.send(message{
			from: h.name, to: m.from, requestedAt: m.requestedAt,
			lease: &leaseMessage{node: m.lease.node, term: m.lease.term, granted: true, byLeader: byLeader},
		})
	}
}

// grantLease decides whether to grant a lease request. A grant from a leader with a quorum is sufficient on its own.
func (h *host) grantLease(request leaseMessage) (granted, byLeader bool) {
	r, w := h.ramd, h.w
	lease := h.failoverSpec().Lease.Std()
	if request.term < h.knownTerm() && !w.mutation.GrantAnyTerm {
		return false, false
	}
	r.lastHeartbeat = h.clock()
	r.heartbeatLSN[request.node] = max(r.heartbeatLSN[request.node], request.lsn)
	byLeader = r.leadership != nil && w.hasQuorum(h)
	if !byLeader && h.clock()-r.started <= lease+lease/20 && !w.mutation.GrantAnyTerm {
		return false, false // the voter may have seen a higher term before it restarted
	}
	r.highestTerm = max(r.highestTerm, request.term)
	return true, byLeader
}

// receiveLeaseReply counts the voters that grant the lease.
func (h *host) receiveLeaseReply(m message) {
	votes := h.ramd.leaseReplies[m.requestedAt]
	if votes == nil || m.lease.term != h.ramd.assignment.Term {
		return
	}
	votes[m.from] = true
	if m.lease.byLeader || h.w.majority(func(v *host) bool { return votes[v.name] }) {
		h.extendLease(m.lease.term, m.requestedAt)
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
	if l := r.leadership; l != nil && l.revokingTerm == m.revocation.term {
		if _, counted := l.revokedAt[m.from]; !counted {
			l.revokedAt[m.from] = h.clock()
		}
	}
}
