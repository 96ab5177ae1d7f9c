package control

import (
	"context"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

const (
	// replaySlice limits one call of FinishReplay, because the agent does not observe the host during an action.
	replaySlice = time.Second
	// replayGrace is how long client sessions may block replay before they are terminated.
	replayGrace = 100 * time.Millisecond
	// The polling interval grows between these bounds: the end of a short replay is noticed immediately, and a long
	// replay is not slowed.
	minReplayPoll, maxReplayPoll = 2 * time.Millisecond, 20 * time.Millisecond
)

// FinishReplay unblocks WAL replay until the standby has replayed its local WAL, for at most replaySlice.
func FinishReplay(ctx context.Context, inst *instance.Instance) error {
	ctx, cancel := context.WithTimeout(ctx, replaySlice+ProbeTimeout)
	defer cancel()
	begin := time.Now()
	position, advanced := pg.LSN(0), begin
	for time.Since(begin) < replaySlice {
		server, err := inst.Monitor.Probe(ctx, pgconf.WatchedSettings())
		if err != nil || !server.Replaying() {
			return err
		}
		if server.ReplayLSN != position {
			position, advanced = server.ReplayLSN, time.Now()
		} else if err := inst.Replication.UnblockReplay(ctx, time.Since(advanced) >= replayGrace); err != nil {
			// Replay has not advanced. UnblockReplay resumes it and, after replayGrace, terminates the sessions that
			// block it.
			return err
		}
		if !clock.Sleep(ctx, min(max(time.Since(begin)/10, minReplayPoll), maxReplayPoll)) {
			return ctx.Err()
		}
	}
	return nil
}

// KillStuck kills a standby whose replay is stuck, or which cannot be detached through a session, and records that. The
// agent's next action starts it again.
func (c *Controller) KillStuck(ctx context.Context, inst *instance.Instance, a state.Assignment) error {
	server := c.latest.Observation().Server
	timeline, end, err := inst.Replication.KillStandby(ctx, server)
	if err != nil {
		return err
	}
	if server.AwaitsSnapshot() {
		// Such a standby is consistent, but accepts no connections until a transaction on the primary has ended.
		c.env.Log.Info().Stringer("lsn", end).
			Msg("killed PostgreSQL to restart it without an upstream, because it accepts no connections")
	} else {
		c.env.Log.Warn().Stringer("replayed", server.ReplayLSN).Stringer("lsn", end).Str("cause", server.ReplayWait.Cause()).
			Msg("killed PostgreSQL to restart it, because its WAL replay is stuck")
	}
	c.stuckRestart = state.NewStuckRestart(a, timeline, end)
	return nil
}

// UpdateStuckRestart discards the record of KillStuck once it no longer applies to the assignment and the observed
// server. It returns the remaining record, or nil.
func (c *Controller) UpdateStuckRestart(a state.Assignment, server pg.Server) *state.StuckRestart {
	c.stuckRestart = c.stuckRestart.Remaining(a, server)
	return c.stuckRestart
}
