package localpg

import (
	"sync"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

const (
	// reasonInterval is how often the log of a standby that does not stream is searched for the reason.
	reasonInterval = 2 * time.Second
	// slowRetryAfter is how long a standby retries at ram's short wal_retrieve_retry_interval. PostgreSQL logs every
	// attempt, which adds up to 300 MB a day.
	slowRetryAfter = 20 * time.Second
)

// receiverLog is the part of instance.Monitor that streamWatcher uses.
type receiverLog interface {
	LogEnd() int64
	ReceiverError(since int64) string
}

// streamWatcher tracks a standby that cannot replicate from its upstream. It is safe for concurrent use.
type streamWatcher struct {
	mu     sync.Mutex // guards the fields below
	outage outage
	// since is when the outage was first observed, and logEnd the size of the log at that time.
	since, readAt time.Time
	logEnd        int64
	reason        string
}

// outage identifies a period in which further attempts are unlikely to have another result. The zero value means that
// the server streams, or is not meant to.
type outage struct {
	serial   uint64
	pid      int
	upstream upstreamState
}

// upstreamState changes when the upstream is reconfigured or restarted, and when the primary has started.
type upstreamState struct {
	serial      uint64
	primaryRuns bool
}

// update records an observation, and reports whether the standby should retry slowly. Each outage begins with fast
// retries.
func (w *streamWatcher) update(
	log receiverLog, a state.Assignment, server pg.Server, upstream upstreamState, now time.Time,
) (slow bool) {
	var current outage
	// StopReceiver is set if an operator has stopped replication. A standby that receives its WAL through the local
	// ramd does not connect to the upstream.
	shouldStream := a.Duty.Kind == state.DutyFollow && !a.StopReceiver
	if nodeplan.LacksStream(a, server) && shouldStream && !a.StreamsFromRamd() {
		current = outage{a.Serial, server.PID, upstream}
	}
	w.mu.Lock()
	previous := w.outage
	since := w.since
	logEnd := w.logEnd
	readAt := w.readAt
	reason := w.reason
	w.mu.Unlock()
	switch { // without the lock, because reports must not wait for the disk
	case current == outage{}:
		reason = ""
	case current != previous:
		// A new outage begins. Earlier messages in the log do not explain it.
		since = now
		readAt = now
		logEnd = log.LogEnd()
		reason = ""
	case now.Sub(readAt) >= reasonInterval:
		readAt = now
		reason = log.ReceiverError(logEnd)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.outage = current
	w.since = since
	w.logEnd = logEnd
	w.readAt = readAt
	w.reason = reason
	return current != outage{} && now.Sub(since) >= slowRetryAfter
}

// report returns state.Report.ReceiverError.
func (w *streamWatcher) report() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.reason
}

// upstreamState returns the state of this node's upstream, according to the cluster state and the leader.
func (m *Manager) upstreamState() upstreamState {
	rec := m.env.Record()
	// The lag is known only if the leader has recently sent the primary's position.
	_, primaryRuns := m.PrimaryWAL.ReplayLag(0)
	return upstreamState{rec.Assignments[rec.SenderOf(m.env.Node)].Serial, primaryRuns}
}
