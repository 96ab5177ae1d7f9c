package sim

import (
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

// send sends a message, which may be lost, delayed or duplicated. During Rounds it arrives immediately.
func (w *World) send(m message) {
	if m.from != m.to && (!w.reaches(m.from, m.to) || w.random.IntN(100) < w.lossPercent) {
		return
	}
	m.due, m.membership = w.now, w.byName[m.to].memberships
	if to := w.byName[m.to]; w.sequential && to.responsive() {
		w.receive(to, m)
		return
	}
	if m.from != m.to {
		m.due += tick * time.Duration(w.random.IntN(2))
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
