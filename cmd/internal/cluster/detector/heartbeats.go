// Package detector collects a voter's evidence of whether the primary is alive: the time of its last heartbeat
// (Heartbeats) and whether its PostgreSQL server responds to this host (Prober). It makes no decisions. The daemon
// passes the results to the Raft leader, which decides in reconcile/failover whether to begin a failover.
package detector

import (
	"sync"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/liveness"
)

// Heartbeats holds the last heartbeat of each node. A heartbeat is a liveness.LeaseRequest, with which the primary
// renews its lease. Heartbeats also detects pauses of this process, during which missing heartbeats are no evidence of
// a failure. All times use the monotonic clock. Heartbeats is safe for concurrent use.
type Heartbeats struct {
	// started is when this process started to listen.
	started time.Time

	mu   sync.Mutex // guards the fields below
	last map[string]heartbeat
	// lowestTerm is the lowest term for which this voter still grants a lease.
	lowestTerm uint64
	// lastActive is when this process was last observed running, and activeSince is when its last pause ended. A gap
	// longer than pauseLimit counts as a pause; zero disables the detection.
	lastActive, activeSince time.Time
	pauseLimit              time.Duration
	// alarm fires when the primary may have been silent for too long. Each heartbeat of the
	// primary postpones it by silenceLimit.
	alarm        *time.Timer
	silenceLimit time.Duration
	// primary and term come from the cluster state. primarySince is when this node first observed them.
	primary      string
	term         uint64
	primarySince time.Time
}

type heartbeat struct {
	at   time.Time
	term uint64
	lsn  pg.LSN // the end of WAL
}

// NewHeartbeats returns a Heartbeats whose alarm fires immediately.
func NewHeartbeats() *Heartbeats {
	now := time.Now()
	return &Heartbeats{started: now, lastActive: now, activeSince: now, alarm: time.NewTimer(0), last: map[string]heartbeat{}}
}

// Age returns the time since this process started to listen.
func (h *Heartbeats) Age() time.Duration { return time.Since(h.started) }

// Wake returns the channel of the alarm that WakeAfter sets.
func (h *Heartbeats) Wake() <-chan time.Time { return h.alarm.C }

// Stop cancels the alarm.
func (h *Heartbeats) Stop() { h.alarm.Stop() }

// SetPrimary sets the current primary and term. If either has changed, the primary's silence is measured from now.
func (h *Heartbeats) SetPrimary(primary string, term uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.primary != primary || h.term != term {
		h.primary = primary
		h.term = term
		h.primarySince = time.Now()
	}
}

// WakeAfter sets the alarm to fire after d. Each heartbeat of the primary then resets it to silenceLimit.
func (h *Heartbeats) WakeAfter(d, silenceLimit time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.silenceLimit = silenceLimit
	h.alarm.Reset(d)
}

// RecordRunning records that this process is running. If the next call or heartbeat comes more than pauseLimit later,
// the process is considered to have been paused.
func (h *Heartbeats) RecordRunning(now time.Time, pauseLimit time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.pauseLimit = pauseLimit
	h.recordActivity(now)
}

// recordActivity records that this process is running, and detects the end of a pause. The caller must hold mu.
func (h *Heartbeats) recordActivity(now time.Time) {
	if h.pauseLimit > 0 && now.Sub(h.lastActive) > h.pauseLimit {
		h.activeSince = now
	}
	h.lastActive = now
}

// RevokeBelow stops this voter from granting leases for terms below term.
func (h *Heartbeats) RevokeBelow(term uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.lowestTerm = max(h.lowestTerm, term)
}

// Record records a heartbeat and returns the highest term that this voter had seen before it, which is at least
// recordTerm. A heartbeat with a lower term is ignored.
func (h *Heartbeats) Record(request liveness.LeaseRequest, recordTerm uint64) uint64 {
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
	// Heartbeats may arrive out of order. In a new term, however, the WAL can really end earlier, after a point-in-time
	// restore.
	if last := h.last[request.Node]; last.term == request.Term {
		received.lsn = max(received.lsn, last.lsn)
	}
	h.last[request.Node] = received
	return highest
}

// SinceLast returns how long this process has been running without a heartbeat from node, and the end of WAL reported
// in the last heartbeat.
func (h *Heartbeats) SinceLast(node string) (time.Duration, pg.LSN) {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	h.recordActivity(now)
	last := h.last[node]
	// The silence begins at the latest of: the end of this process's last pause, the last heartbeat, and the time at
	// which the node became the primary.
	from := h.activeSince
	if last.at.After(from) {
		from = last.at
	}
	if node == h.primary && h.primarySince.After(from) {
		from = h.primarySince
	}
	return now.Sub(from), last.lsn
}
