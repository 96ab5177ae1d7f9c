package sim

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/state"
)

// message is a message between two ramd processes. Either one of the pointers or removed is set.
type message struct {
	from, to string
	due      time.Duration

	report       *state.Report
	instructions *instructions
	leaseRequest *liveness.LeaseRequest
	leaseReply   *liveness.LeaseReply
	revocation   *revocation
	probe        *probe
	removed      bool // the receiver is no longer a member
	membership   int  // the receiver's host.memberships when the message was sent
	// requestedAt is when the request was sent, on the sender's clock; the reply echoes it. It is zero for pushed
	// instructions.
	requestedAt time.Duration
}

// instructions are sent from a leader to an agent. If they are the reply to a report, a majority has confirmed the
// sender's leadership.
type instructions struct {
	retention  pg.WALRetention
	assignment state.Assignment
	timeouts   state.Timeouts
	paused     bool
	// jobs are those of all nodes.
	jobs []state.Operation
}

// revocation is a request that a voter reject leases of earlier terms, or its reply.
type revocation struct {
	term  uint64
	reply bool
}

// probe is a request that a node probe the primary's server, or its reply.
type probe struct {
	primary  string
	responds bool
	reply    bool
}

// reaches reports whether packets can travel from one host to the other.
func (w *World) reaches(from, to string) bool {
	if from == to {
		return true
	}
	return !w.blocked[[2]string{from, to}] && w.byName[from].isRunning() && w.byName[to].isRunning()
}

// connected reports whether packets can travel between two hosts in both directions.
func (w *World) connected(a, b string) bool {
	return w.reaches(a, b) && (a == b || !w.blocked[[2]string{b, a}])
}

// connection identifies the connections from one host to a port of another.
type connection struct {
	client, server string
	service        state.Service
}

// isRequest reports whether a message goes to the API port of its receiver. A reply uses the connection of its request.
func (m message) isRequest() bool {
	pushed := m.instructions != nil && m.requestedAt == 0
	revokes := m.revocation != nil && !m.revocation.reply
	probes := m.probe != nil && !m.probe.reply
	return m.report != nil || m.leaseRequest != nil || pushed || revokes || probes
}

// connectsTo reports whether the host can connect to the PostgreSQL port of another.
func (h *host) connectsTo(server *host) bool {
	return h.w.connected(h.name, server.name) && !h.w.firewalled[connection{h.name, server.name, state.ServiceReplication}]
}

// retransmissionTimeout is the time after which Linux first retransmits a lost packet; see TCP_RTO_MIN.
const retransmissionTimeout = 200 * time.Millisecond

// lossDelay returns how long TCP takes to deliver a packet over a lossy link. Each loss doubles the timeout.
func (w *World) lossDelay(from, to string, random *rand.Rand) (delay time.Duration) {
	const longest = 30 * time.Second
	percent := w.lossy[[2]string{from, to}]
	for percent > 0 && delay < longest && random.IntN(100) < percent {
		delay = 2*delay + retransmissionTimeout
	}
	return delay
}

// retransmits reports whether the connection of a walsender waits for a lost packet. It exchanges two in each tick.
func (w *World) retransmits(h *host, x *sender) bool {
	if w.now > x.stalledUntil {
		x.stalledUntil = w.now + w.lossDelay(h.name, x.standby, w.random) + w.lossDelay(x.standby, h.name, w.random)
	}
	return w.now < x.stalledUntil
}

// send sends a message, which may be lost, delayed or duplicated. During Rounds it arrives immediately.
func (w *World) send(m message) {
	if m.isRequest() && w.firewalled[connection{m.from, m.to, state.ServiceAPI}] {
		return
	}
	if m.from != m.to && (!w.reaches(m.from, m.to) || w.random.IntN(100) < w.lossPercent) {
		return
	}
	m.due, m.membership = w.now, w.byName[m.to].memberships
	if to := w.byName[m.to]; w.sequential && to.responsive() {
		w.receive(to, m)
		return
	}
	if m.from != m.to {
		m.due += tick*time.Duration(w.random.IntN(2)) + w.latency(m.from, m.to) + w.lossDelay(m.from, m.to, w.random)
		if w.lossPercent > 0 && w.chance(10) {
			m.due += tick * time.Duration(w.random.IntN(100))
		}
	}
	w.messages = append(w.messages, m)
	if w.lossPercent > 0 && m.from != m.to && w.chance(5) {
		m.due += tick * time.Duration(w.random.IntN(100))
		w.messages = append(w.messages, m)
	}
}

// deliver delivers the messages that are due, in random order.
func (w *World) deliver() {
	var due []message
	w.messages = slices.DeleteFunc(w.messages, func(m message) bool {
		if m.due <= w.now {
			due = append(due, m)
			return true
		}
		return false
	})
	w.random.Shuffle(len(due), func(i, j int) { due[i], due[j] = due[j], due[i] })
	for _, m := range due {
		to := w.byName[m.to]
		switch {
		case !to.up:
		case !to.isRunning() || to.ramd != nil && to.ramd.stopped:
			m.due = w.now + tick // buffered by the receiver's kernel
			w.messages = append(w.messages, m)
		case to.ramd != nil && to.memberships == m.membership:
			w.receive(to, m)
			w.check()
		}
	}
}

func (w *World) receive(h *host, m message) {
	switch {
	case m.removed:
		h.endMembership()
	case m.report != nil:
		h.receiveReport(m)
	case m.instructions != nil && w.ramds != nil:
		w.ramds.assign(h, *m.instructions)
	case m.instructions != nil:
		h.receiveInstructions(m)
	case m.leaseReply != nil:
		h.receiveLeaseReply(m)
	case m.leaseRequest != nil:
		h.receiveLeaseRequest(m)
	case m.revocation != nil:
		h.receiveRevocation(m)
	case m.probe != nil:
		h.receiveProbe(m)
	}
}
