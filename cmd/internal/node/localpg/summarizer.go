package localpg

import (
	"context"
	"errors"
	"time"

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
	environment
	server *Server
	latest *latest
}

// Watch checks the summarizer until ctx is done, and always returns nil.
func (s *Summarizer) Watch(ctx context.Context) error {
	// Warn only after several failures, because a repaired summarizer is reported as failed until its next attempt.
	const failuresBeforeWarning = 6
	warn := func(err error) {
		s.warnings.Update(s.log, err, "PostgreSQL cannot summarize WAL, so it retains WAL and may fail to be promoted",
			`see its log, and set summarize_wal = "off" in the spec if the cause cannot be removed`)
	}
	for failures := 0; clock.Sleep(ctx, summarizerInterval); {
		inst := s.server.opened()
		if inst == nil || s.latest.currentAssignment().Settings[pgconf.SummarizeSetting] != "on" ||
			s.latest.observation().Server.State != pg.ServerRunning {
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
