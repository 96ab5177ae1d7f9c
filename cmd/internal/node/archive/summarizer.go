package archive

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/backoff"
	"github.com/ramhq/ram/pg/base/clock"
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
// Backups compare pages if summaries are missing. It is safe for concurrent use.
type Summarizer struct {
	env    local.Environment
	server *local.Server
	latest *local.Latest

	mu       sync.Mutex // guards the fields below
	failure  string     // empty for none
	failures int        // in a row
	retryAt  time.Time
}

// NewSummarizer returns a Summarizer. The caller must run Run.
func NewSummarizer(env local.Environment, server *local.Server, latest *local.Latest) *Summarizer {
	return &Summarizer{env: env, server: server, latest: latest}
}

// Run checks the summarizer until ctx is done, and always returns nil.
func (s *Summarizer) Run(ctx context.Context) error {
	for clock.Sleep(ctx, summarizerInterval) {
		err := s.wake(ctx)
		s.record(err, time.Now())
	}
	return nil
}

// record begins a pause if the summarizer has failed, and clears the failure once it has kept running after a pause.
func (s *Summarizer) record(err error, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case now.Before(s.retryAt):
		// The failed process takes up to ten seconds to exit.
	case errors.Is(err, instance.ErrSummarizer):
		pause := backoff.Delay(minSummarizerPause, maxSummarizerPause, s.failures)
		s.failure, s.retryAt = err.Error(), now.Add(pause)
		s.failures++
		s.env.Log.Warn().Err(err).Dur("for", pause).
			Msg("turning summarize_wal off, which makes a backup slower; see PostgreSQL's log for the cause")
	case err == nil && now.Sub(s.retryAt) >= minSummarizerPause:
		s.failure, s.failures = "", 0
	}
}

func (s *Summarizer) backsOff(now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return now.Before(s.retryAt)
}

// Obstructed returns nodeplan.HostState.SummarizerObstructed.
func (s *Summarizer) Obstructed(inst *instance.Instance, a state.Assignment, data pg.DataDirectory) bool {
	if !pgconf.Summarizes(a) || data.SegmentSize == 0 {
		return false
	}
	if s.backsOff(time.Now()) {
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

// AddToReport adds a failure of the summarizer.
func (s *Summarizer) AddToReport(r *state.Report) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r.SummarizerFailure = s.failure
}
