package instance

import (
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
)

// crashMemory is how long after the last crash pg.Server.Crashes returns to zero.
const crashMemory = 10 * time.Minute

// crashDetector detects that a postmaster restarts its child processes because one of them has crashed
// (restart_after_crash). The postmaster survives that, so the guard reports nothing. Two effects are visible
// (postmaster.c): connections are refused while postmaster.pid still has the status "ready", and the shared memory is
// created again, with a new ID in that file. The second one also shows a recovery that ended between two probes.
//
// The zero value has seen no postmaster.
type crashDetector struct {
	pid          int
	sharedMemory string // when the server last accepted a connection; empty during a recovery
	recovering   bool
	crashes      int
	lastCrash    time.Time
}

// add records an attempt to connect to the postmaster with the given process ID, which ended with err. lock must have
// been read before the attempt: a server that completes a normal start in between is not recovering from a crash.
func (c *crashDetector) add(pid int, lock pg.PostmasterPID, err error, now time.Time) {
	if pid != c.pid {
		*c = crashDetector{pid: pid}
	}
	var refusal *pgconn.PgError
	refused := errors.As(err, &refusal)
	crashed := false
	switch {
	case refused && refusal.Code == sqlStateCannotConnectNow:
		if lock.PID == pid && lock.Status == "ready" {
			crashed = !c.recovering
			c.recovering, c.sharedMemory = true, ""
		}
	case err == nil || refused:
		c.recovering = false
		if lock.PID == pid && lock.SharedMemoryKey != "" {
			crashed = c.sharedMemory != "" && c.sharedMemory != lock.SharedMemoryKey
			c.sharedMemory = lock.SharedMemoryKey
		}
	}
	if crashed {
		c.crashes, c.lastCrash = c.recent(now)+1, now
	}
}

// recent returns pg.Server.Crashes.
func (c *crashDetector) recent(now time.Time) int {
	if now.Sub(c.lastCrash) > crashMemory {
		return 0
	}
	return c.crashes
}

// describe sets the fields about crashes in the result of a probe. A server that shuts down also refuses connections,
// so nothing is reported for it.
func (c *crashDetector) describe(s *pg.Server, now time.Time) {
	if s.PID != c.pid || s.State == pg.ServerStopping {
		return
	}
	s.Crashes = c.recent(now)
	if c.recovering && s.State != pg.ServerRunning {
		s.CrashRecoveryFor = max(now.Sub(c.lastCrash), 1)
	}
}

// SessionPID returns the process ID of the backend of Probe's lasting session, or zero. A crash of any process of the
// server ends that backend at once. SessionPID may be called concurrently.
func (mon *Monitor) SessionPID() int { return int(mon.sessions.cached.sessionPID.Load()) }
