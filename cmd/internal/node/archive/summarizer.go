package archive

import (
	"context"
	"errors"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/backoff"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

// summarizerInterval is how often the WAL summarizer is checked. PostgreSQL retries a failed summarizer every ten
// seconds.
const summarizerInterval = 5 * time.Second

// After a failure, the summarizer is turned off for minSummarizerPause. That doubles with each further failure, up to
// maxSummarizerPause.
const minSummarizerPause, maxSummarizerPause = 30 * time.Second, time.Hour

// Summarizer determines when the local server must run without its WAL summarizer, which retains all WAL while it fails.
// Backups compare pages if summaries are missing. It is a local.Worker, and is safe for concurrent use.
type Summarizer struct {
	*local.Check[struct{}, summarizerFailures]
	env    local.Environment
	server *local.Server
	latest *local.Latest
}

// NewSummarizer returns a Summarizer. The caller must run it.
func NewSummarizer(env local.Environment, server *local.Server, latest *local.Latest) *Summarizer {
	s := &Summarizer{env: env, server: server, latest: latest}
	s.Check = local.NewCheck(local.CheckConfig[struct{}, summarizerFailures]{
		Name: "the WAL summarizer", Log: env.Log, Interval: summarizerInterval, Measure: s.measure,
		Report: func(r *state.Report, latest local.Result[struct{}, summarizerFailures]) {
			r.SummarizerFailure = latest.Value.message
		},
	})
	return s
}

// measure wakes the summarizer, because only its reaction shows whether it works.
func (s *Summarizer) measure(ctx context.Context, _ struct{}, previous summarizerFailures) (summarizerFailures, error) {
	err := s.wake(ctx)
	now := time.Now()
	failures := previous.after(err, now)
	if failures.count > previous.count {
		s.env.Log.Warn().Err(err).Dur("for", failures.retryAt.Sub(now)).
			Msg("turning summarize_wal off, which makes a backup slower; see PostgreSQL's log for the cause")
	}
	return failures, nil
}

// summarizerFailures describes the consecutive failures of the summarizer. The zero value has none.
type summarizerFailures struct {
	count   int
	message string    // of the latest failure
	retryAt time.Time // the summarizer is turned off until then
}

// after returns the failures after a check. A failure begins a pause, and is forgotten once the summarizer has kept
// running after that pause.
func (f summarizerFailures) after(err error, now time.Time) summarizerFailures {
	if f.pausesAt(now) {
		return f // the failed process takes up to ten seconds to exit
	}
	if errors.Is(err, instance.ErrSummarizer) {
		pause := backoff.Delay(minSummarizerPause, maxSummarizerPause, f.count)
		return summarizerFailures{count: f.count + 1, message: err.Error(), retryAt: now.Add(pause)}
	}
	// A single success right after the pause is not enough to reset the backoff.
	if err == nil && now.Sub(f.retryAt) >= minSummarizerPause {
		return summarizerFailures{}
	}
	return f
}

func (f summarizerFailures) pausesAt(now time.Time) bool { return now.Before(f.retryAt) }

// Obstructed reports whether the server must run without the WAL summarizer that its assignment enables: the summarizer
// has failed recently, or pg_wal lacks a segment that it needs. The result is nodeplan.HostState.SummarizerObstructed.
func (s *Summarizer) Obstructed(inst *instance.Instance, a state.Assignment, data pg.DataDirectory) bool {
	if !pgconf.Summarizes(a) || data.SegmentSize == 0 {
		return false
	}
	if s.Latest().Value.pausesAt(time.Now()) {
		return true
	}
	// A foreseeable failure is avoided, because the process then ignores a shutdown for ten seconds.
	summarizable, err := inst.Data.WAL.Summarizable(data.SegmentSize)
	return err != nil || !summarizable
}

// wake returns nil if the server has no summarizer.
func (s *Summarizer) wake(ctx context.Context) error {
	inst := s.server.Opened()
	if inst == nil || !pgconf.Summarizes(s.latest.Assignment()) || s.latest.Observation().Server.State != pg.ServerRunning {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, summarizerInterval)
	defer cancel()
	return inst.Replication.WakeSummarizer(ctx)
}
