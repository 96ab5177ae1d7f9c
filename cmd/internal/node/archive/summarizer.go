package archive

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

// summarizerInterval is how often the WAL summarizer is checked. PostgreSQL retries a failed summarizer every ten
// seconds.
const summarizerInterval = 5 * time.Second

// Summarizer keeps the WAL summarizer of the local server running.
type Summarizer struct {
	env     local.Environment
	server  *local.Server
	latest  *local.Latest
	failure atomic.Pointer[string] // nil for none
}

// NewSummarizer returns a Summarizer. The caller must run Run.
func NewSummarizer(env local.Environment, server *local.Server, latest *local.Latest) *Summarizer {
	return &Summarizer{env: env, server: server, latest: latest}
}

// Run checks the summarizer until ctx is done, and always returns nil.
func (s *Summarizer) Run(ctx context.Context) error {
	// Report only several failures, because a repaired summarizer counts as failed until its next attempt.
	const failuresBeforeReport = 6
	for failures := 0; clock.Sleep(ctx, summarizerInterval); {
		switch err := s.wake(ctx); {
		case err == nil:
			failures = 0
			s.failure.Store(nil)
		case errors.Is(err, instance.ErrSummarizer):
			if failures++; failures < failuresBeforeReport {
				continue
			}
			text := err.Error() + "; see PostgreSQL's log, " +
				`and set summarize_wal = "off" in the spec if the cause cannot be removed`
			if s.failure.Swap(&text) == nil {
				s.env.Log.Warn().Err(err).Msg("PostgreSQL cannot summarize WAL, so it retains all WAL")
			}
		}
	}
	return nil
}

// wake returns nil if the server has no summarizer.
func (s *Summarizer) wake(ctx context.Context) error {
	inst := s.server.Opened()
	if inst == nil || s.latest.Assignment().Settings[pgconf.SummarizeSetting] != "on" ||
		s.latest.Observation().Server.State != pg.ServerRunning {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, summarizerInterval)
	defer cancel()
	return inst.Replication.WakeSummarizer(ctx)
}

// AddToReport adds a lasting failure of the summarizer. It may be called concurrently with Run.
func (s *Summarizer) AddToReport(r *state.Report) {
	if failure := s.failure.Load(); failure != nil {
		r.SummarizerFailure = *failure
	}
}
