package pgbouncer

import (
	"context"
	"fmt"
	"time"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/spec"
)

// stopWait is how long a drained PgBouncer waits to be stopped. The endpoint moves in that time.
const stopWait = time.Minute

// drain prepares PgBouncer for a stop that interrupts no transaction. It pauses the clients, whose transactions have up
// to limit to finish.
//
// PgBouncer serves no client afterwards. It is therefore restarted if ramd has not stopped it after stopWait.
func (p *process) drain(ctx context.Context, limit time.Duration) error {
	pid, _ := p.bouncer.state()
	if pid == 0 { // also with a hook
		return nil
	}
	p.background.Go(func() {
		if clock.Sleep(ctx, limit+stopWait) {
			p.bouncer.restart()
		}
	})
	p.log.Info().Msg("draining the clients before a stop")
	p.mu.Lock()
	config, held := p.settings.Config, p.hold
	p.mu.Unlock()
	if config.Pooler.Mode == spec.PoolSessions {
		return nil // a pause would wait until the clients disconnect
	}
	pausing, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	// The end of a hold, such as that of the shutdown's own switchover, would also end this pause.
	if held != nil {
		select {
		case <-held.ended:
		case <-pausing.Done():
		}
	}
	if err := pause(pausing, config); err != nil {
		return fmt.Errorf("wait for the open transactions: %w", err)
	}
	return nil
}
