package localpg

import (
	"context"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/node/local"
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

// streamWatcher tracks a standby that cannot replicate from its upstream. It is a part of the observation, because the
// agent slows the retries of such a standby. It is safe for concurrent use.
type streamWatcher struct {
	check *local.Check[outage, outageCause]
}

// outageCause is what the server's log shows about an outage.
type outageCause struct {
	// since is when the outage was first observed, and logEnd the size of the log at that time.
	since  time.Time
	logEnd int64
	reason string
}

func newStreamWatcher(log zerolog.Logger) streamWatcher {
	type result = local.Result[outage, outageCause]
	return streamWatcher{local.NewCheck(local.CheckConfig[outage, outageCause]{
		Name: "the log of the WAL receiver", Log: log,
		IntervalAfter: func(latest result) time.Duration {
			if latest.Subject == (outage{}) {
				return local.Never
			}
			return reasonInterval
		},
		Report: func(r *state.Report, latest result) { r.ReceiverError = latest.Value.reason },
	})}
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

// update records an observation, and reports whether the standby should retry slowly, because it has failed to stream
// for slowRetryAfter. A new assignment, a restart or a change of the upstream begins a new outage, with fast retries.
// During an outage, update also searches the server's log for the reason.
func (w streamWatcher) update(
	ctx context.Context, log receiverLog, a state.Assignment, server pg.Server, upstream upstreamState,
) (slow bool) {
	current := outageOf(a, server, upstream)
	latest := w.check.Update(ctx, current, func(_ context.Context, o outage, cause outageCause) (outageCause, error) {
		if o == (outage{}) {
			return outageCause{}, nil
		}
		if cause.since.IsZero() {
			// A new outage begins. Earlier messages in the log do not explain it.
			return outageCause{since: time.Now(), logEnd: log.LogEnd()}, nil
		}
		cause.reason = log.ReceiverError(cause.logEnd)
		return cause, nil
	})
	since := latest.Value.since
	return !since.IsZero() && time.Since(since) >= slowRetryAfter
}

// outageOf returns the outage that a server is in. It returns the zero value unless the server is a standby that is
// assigned to stream from another node, and does not.
func outageOf(a state.Assignment, server pg.Server, upstream upstreamState) outage {
	if a.Duty.Kind != state.DutyFollow || !nodeplan.LacksStream(a, server) {
		return outage{}
	}
	if a.StopReceiver {
		return outage{} // an operator has stopped replication
	}
	if a.StreamsFromRamd() {
		return outage{} // the standby does not connect to the upstream
	}
	return outage{a.Serial, server.PID, upstream}
}

// upstreamState returns the state of this node's upstream, according to the cluster state and the leader.
func (m *Manager) upstreamState() upstreamState {
	rec := m.env.Record()
	// The lag is known only if the leader has recently sent the primary's position.
	_, primaryRuns := m.PrimaryWAL.ReplayLag(0)
	return upstreamState{rec.Assignments[rec.SenderOf(m.env.Node)].Serial, primaryRuns}
}
