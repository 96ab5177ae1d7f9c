package instance

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/prometheus/procfs"

	"github.com/ramhq/ram/pg"
)

// ErrReplayStuck is returned by a call that needs the startup process, if pg.Server.ReplayStuck holds.
var ErrReplayStuck = errors.New("WAL replay is stuck")

// startupSample is the state of a standby's startup process, as SQL shows it.
type startupSample struct {
	pid                int    // zero if there is none
	event, eventType   string // its wait event
	received, replayed pg.LSN
}

// blocked reports whether replay is waiting for a client session. PostgreSQL 19 renamed BufferPin to BufferCleanup.
func (s startupSample) blocked() bool {
	switch s.eventType {
	case "Lock", "BufferPin":
		return true
	}
	switch s.event {
	case "BufferPin", "BufferCleanup", "RecoveryConflictSnapshot", "RecoveryConflictTablespace":
		return true
	}
	return false
}

// wait classifies a startup process whose replay position has not changed. state is the state in /proc/PID/stat. A
// process that gets no CPU time on an overloaded host is runnable, and so counts as busy. The states T and S mean
// stopped by a signal, and sleeping. The result is empty for a process that only waits for more WAL.
//
// See https://www.postgresql.org/docs/current/monitoring-stats.html#WAIT-EVENT-TABLE.
func (s startupSample) wait(state string, major int) pg.ReplayWait {
	switch {
	case state == "T":
		return pg.ReplayWaitHung
	case s.blocked():
		return pg.ReplayWaitQuery
	case s.eventType == "IO", s.event == "" && state != "S":
		return pg.ReplayWaitBusy
	case s.event == "" && major < 15: // the wait event RestoreCommand is new in 15
		return pg.ReplayWaitRestore
	}
	switch s.event {
	case retryWaitEvent, streamWaitEvent:
		return ""
	case "RecoveryPause":
		return pg.ReplayWaitPaused
	case delayWaitEvent:
		return pg.ReplayWaitDelay
	case "RestoreCommand":
		return pg.ReplayWaitRestore
	case "CheckpointStart", "CheckpointDone", "RegisterSyncRequest", "WalSummaryReady", "RecoveryEndCommand":
		return pg.ReplayWaitBusy
	case "ControlFile", "BufferIO", "BufferIo", "BufferContent", "WALWrite", "TwoPhaseState", "RelationMapping":
		// Another process holds these locks during its disk I/O.
		return pg.ReplayWaitBusy
	}
	return pg.ReplayWaitHung
}

// replayWatch measures for how long replay has waited for the same reason. PostgreSQL does not record when a wait
// began. It is safe for concurrent use, and the zero value is ready to use.
type replayWatch struct {
	mu       sync.Mutex // guards the fields below
	progress replayProgress
	wait     pg.ReplayWait
	since    time.Time
}

// replayProgress changes whenever a startup process makes progress.
type replayProgress struct {
	pid      int
	replayed pg.LSN
	// childFaults counts the page faults of the children that have exited, so it grows with each restore_command.
	childFaults uint
}

// replayWait records a sample, and returns pg.Server.ReplayWait and ReplayWaitFor. These are the reason why replay does
// not advance, and how long that has lasted. Both are zero while replay advances or waits for more WAL.
func (in *installation) replayWait(ctx context.Context, s startupSample) (pg.ReplayWait, time.Duration) {
	stat, err := processStat(s.pid)
	if err != nil {
		return "", 0 // recovery has ended
	}
	w, now := &in.replay, time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	progress := replayProgress{s.pid, s.replayed, stat.CMinFlt}
	wait := s.wait(stat.State, in.cfg.Major)
	progressed := progress != w.progress
	waitsForStream := wait == "" && s.event == streamWaitEvent
	// The WAL is read only if replay stands still although it waits for the walreceiver.
	if !progressed && waitsForStream && in.hasNextRecord(ctx, s) {
		wait = pg.ReplayWaitHung // the startup process waits for WAL that has arrived
	}
	if progressed || wait != w.wait || wait == "" {
		// Only the same wait without any progress counts, so the measurement begins again.
		w.progress = progress
		w.wait = wait
		w.since = now
		return "", 0
	}
	return wait, now.Sub(w.since)
}

// hasNextRecord reports whether a standby has received all of the record that follows its replay position.
func (in *installation) hasNextRecord(ctx context.Context, s startupSample) bool {
	if s.received <= s.replayed {
		return false
	}
	wal, err := in.dir.WAL.Open(ctx, s.replayed)
	if err != nil {
		return false
	}
	defer wal.Close()
	return pg.CheckRecord(wal, s.replayed, s.received) == pg.RecordValid
}

// checkNotStuck records a sample, and returns ErrReplayStuck if replay is stuck.
func (in *installation) checkNotStuck(ctx context.Context, s startupSample) error {
	if wait, lasted := in.replayWait(ctx, s); wait.StuckAfter(lasted) {
		return fmt.Errorf("%w at %s: %s", ErrReplayStuck, s.replayed, wait.Cause())
	}
	return nil
}

func processStat(pid int) (procfs.ProcStat, error) {
	proc, err := procfs.NewProc(pid)
	if err != nil {
		return procfs.ProcStat{}, err
	}
	return proc.Stat()
}

// KillStandby kills a standby unless it has stopped, and returns the end of the WAL in its data directory, which includes all WAL that it has
// acknowledged. It needs no process of the server to respond. last is the latest result of Probe.
func (repl *Replication) KillStandby(ctx context.Context, last pg.Server) (pg.Timeline, pg.LSN, error) {
	if err := repl.process.KillTree(ctx); err != nil {
		return 0, 0, err
	}
	control, err := repl.dir.Control.Read(ctx)
	if err != nil {
		return 0, 0, fmt.Errorf("find the end of the standby's WAL: %w", err)
	}
	// DamagedUpTo, unless it is zero, is a position beyond a damaged record up to which the WAL is known to continue. A
	// restartpoint since the probe may have removed the segments before its redo point.
	known := max(last.LSN, last.DamagedUpTo, control.CheckpointRedo)
	wal, err := repl.dir.WAL.Open(ctx, last.ReplayLSN)
	if err != nil {
		return 0, 0, fmt.Errorf("find the end of the standby's WAL: %w", err)
	}
	defer wal.Close()
	return max(last.Timeline, wal.Timeline()), pg.WALEndAfter(wal, known), nil
}
