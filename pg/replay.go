package pg

import "time"

// ReplayWait is the reason why the replay position of a running standby does not advance. The zero value means that
// replay advances, or waits for more WAL.
type ReplayWait string

const (
	// ReplayWaitPaused is a pause, such as that of pg_wal_replay_pause().
	ReplayWaitPaused ReplayWait = "paused"
	// ReplayWaitDelay is recovery_min_apply_delay.
	ReplayWaitDelay ReplayWait = "apply_delay"
	// ReplayWaitQuery is a conflict with a client session.
	ReplayWaitQuery ReplayWait = "query"
	// ReplayWaitBusy is work on one record, which includes disk I/O and waiting for a checkpoint.
	ReplayWaitBusy ReplayWait = "busy"
	// ReplayWaitRestore is one call of restore_command. Before PostgreSQL 15, it is any sleep without a wait event.
	ReplayWaitRestore ReplayWait = "restore_command"
	// ReplayWaitHung is a startup process that is stopped by a signal, or sleeps for none of the other reasons.
	ReplayWaitHung ReplayWait = "hung"
)

// A healthy startup process sleeps for milliseconds, and fetches a segment from an archive in about a second. Both
// limits leave time to restart a standby and resume commits within 10 s.
const (
	hungLimit    = 3 * time.Second
	restoreLimit = 5 * time.Second
)

// StuckAfter reports whether replay counts as stuck when the wait has lasted for d.
func (w ReplayWait) StuckAfter(d time.Duration) bool {
	switch w {
	case ReplayWaitHung:
		return d >= hungLimit
	case ReplayWaitRestore:
		return d >= restoreLimit
	}
	return false
}

// Cause describes the wait as a clause, such as "restore_command does not return". It is empty for the zero value.
func (w ReplayWait) Cause() string {
	switch w {
	case ReplayWaitPaused:
		return "it is paused"
	case ReplayWaitDelay:
		return "recovery_min_apply_delay delays it"
	case ReplayWaitQuery:
		return "it waits for a query"
	case ReplayWaitBusy:
		return "one WAL record is slow to apply"
	case ReplayWaitRestore:
		return "restore_command does not return"
	case ReplayWaitHung:
		return "the startup process hangs or is stopped"
	}
	return ""
}

// ReplayStuck reports whether replay is unlikely to continue unless the server is restarted. Replay that is slow,
// paused, delayed or waiting for a query is not stuck.
func (s Server) ReplayStuck() bool { return s.ReplayWait.StuckAfter(s.ReplayWaitFor) }
