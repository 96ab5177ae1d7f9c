package archive

import (
	"context"
	"errors"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/clock"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/pgconf"
)

// summarizerInterval is how often the WAL summarizer is checked. PostgreSQL retries a failed summarizer every ten
// seconds.
const summarizerInterval = 5 * time.Second

// Summarizer keeps the WAL summarizer of the local server running.
type Summarizer struct {
	env    local.Environment
	server *local.Server
	latest *local.Latest
}

// NewSummarizer returns a Summarizer. The caller must run Watch.
func NewSummarizer(env local.Environment, server *local.Server, latest *local.Latest) *Summarizer {
	return &Summarizer{env: env, server: server, latest: latest}
}

// Watch checks the summarizer until ctx is done, and always returns nil.
func (s *Summarizer) Watch(ctx context.Context) error {
	// Warn only after several failures, because a repaired summarizer is reported as failed until its next attempt.
	const failuresBeforeWarning = 6
	warn := func(err error) {
		s.env.Warnings.Update(s.env.Log, err,
			"PostgreSQL cannot summarize WAL, so it retains WAL and may fail to be promoted",
			`see its log, and set summarize_wal = "off" in the spec if the cause cannot be removed`)
	}
	for failures := 0; clock.Sleep(ctx, summarizerInterval); {
		inst := s.server.Opened()
		if inst == nil || s.latest.Assignment().Settings[pgconf.SummarizeSetting] != "on" ||
			s.latest.Observation().Server.State != pg.ServerRunning {
			warn(nil)
			continue
		}
		limited, cancel := context.WithTimeout(ctx, summarizerInterval)
		err := inst.Replication.WakeSummarizer(limited)
		cancel()
		if !errors.Is(err, instance.ErrSummarizer) {
			failures = 0
			warn(nil)
		} else if failures++; failures >= failuresBeforeWarning {
			warn(err)
		}
	}
	return nil
}
