// Package detector is what a voter knows of whether the primary is alive: when it last heard a
// heartbeat (Heartbeats) and whether the primary's PostgreSQL answers to this host (Prober). It
// judges nothing. The daemon passes the answers to the Raft leader, which decides in
// reconcile/failover whether to begin a failover.
package detector

import (
	"sync"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
)

// Heartbeats holds the last heartbeat of each node. A heartbeat is a failover.LeaseRequest: the
// primary asks the voters to renew its lease. Heartbeats also notices when this process itself
// was paused, because then silence says nothing about the others. All times are on the
// monotonic clock of this process. The methods may be called at the same time.
type Heartbeats struct {
	// started is when this process started to listen.
	started time.Time

	mu   sync.Mutex // guards what follows
	last map[string]heartbeat
	// lowestTerm is the lowest term for which this voter still grants a lease.
	lowestTerm uint64
	// lastActive is when this process was last seen to run. activeSince is when its last pause
	// ended; pauseLimit is the longest time between two calls that is no pause, or zero.
	lastActive, activeSince time.Time
	pauseLimit              time.Duration
	// alarm fires when the primary may have been silent for too long. Each heartbeat of the
	// primary postpones it by silenceLimit.
	alarm        *time.Timer
	silenceLimit time.Duration
	// primary and term are those of the record. primarySince is when this node learned of them.
	primary      string
	term         uint64
	primarySince time.Time
}

// heartbeat is the last one of a node.
type heartbeat struct {
	at   time.Time
	term uint64
	lsn  pg.LSN // the end of WAL
}

// NewHeartbeats returns Heartbeats whose alarm fires at once.
func NewHeartbeats() *Heartbeats {
	now := time.Now()
	return &Heartbeats{started: now, lastActive: now, activeSince: now, alarm: time.NewTimer(0), last: map[string]heartbeat{}}
}

// Age returns the time since this process started to listen.
func (h *Heartbeats) Age() time.Duration { return time.Since(h.started) }

// Wake returns the channel of the alarm that WakeAfter sets.
func (h *Heartbeats) Wake() <-chan time.Time { return h.alarm.C }

// Stop ends the alarm.
func (h *Heartbeats) Stop() { h.alarm.Stop() }

// SetPrimary sets who is the primary, and in which term. The silence of a new primary counts from now.
func (h *Heartbeats) SetPrimary(primary string, term uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.primary != primary || h.term != term {
		h.primary, h.term, h.primarySince = primary, term, time.Now()
	}
}

// WakeAfter sets the alarm. Each heartbeat of the primary then postpones it until silenceLimit
// after that heartbeat.
func (h *Heartbeats) WakeAfter(d, silenceLimit time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.silenceLimit = silenceLimit
	h.alarm.Reset(d)
}

// RecordRunning records that this process runs. If the next call or heartbeat comes later than
// pauseLimit, the process was paused.
func (h *Heartbeats) RecordRunning(now time.Time, pauseLimit time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.pauseLimit = pauseLimit
	h.recordActivity(now)
}

// recordActivity records that this process runs, and when its last pause ended. The caller
// holds mu.
func (h *Heartbeats) recordActivity(now time.Time) {
	if h.pauseLimit > 0 && now.Sub(h.lastActive) > h.pauseLimit {
		h.activeSince = now
	}
	h.lastActive = now
}

// RevokeBelow makes this voter grant no more leases for terms below the given one.
func (h *Heartbeats) RevokeBelow(term uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.lowestTerm = max(h.lowestTerm, term)
}

// Record records a heartbeat and returns the highest term that this voter knows of, which is at
// least recordTerm. A heartbeat of a lower term does not count.
func (h *Heartbeats) Record(request failover.LeaseRequest, recordTerm uint64) uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	highest := max(recordTerm, h.lowestTerm)
	if request.Term < highest {
		return highest
	}
	h.lowestTerm = request.Term
	now := time.Now()
	h.recordActivity(now)
	if request.Node == h.primary && h.silenceLimit > 0 {
		h.alarm.Reset(h.silenceLimit)
	}
	received := heartbeat{at: now, term: request.Term, lsn: request.LSN}
	// Heartbeats may arrive in another order. In a new term, however, the WAL may really end
	// earlier: after a restore to an earlier time.
	if last := h.last[request.Node]; last.term == request.Term {
		received.lsn = max(received.lsn, last.lsn)
	}
	h.last[request.Node] = received
	return highest
}

// SinceLast returns how long this process has run without a heartbeat of a node, and the end of WAL
// that the last heartbeat told.
func (h *Heartbeats) SinceLast(node string) (time.Duration, pg.LSN) {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	h.recordActivity(now)
	last := h.last[node]
	from := h.activeSince
	if last.at.After(from) {
		from = last.at
	}
	if node == h.primary && h.primarySince.After(from) {
		from = h.primarySince
	}
	return now.Sub(from), last.lsn
}
