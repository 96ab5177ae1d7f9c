package instance

import (
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
)

// crashResetAfter is the time after the last crash at which pg.Server.Crashes is reset to zero.
const crashResetAfter = 10 * time.Minute

// startupTimeout is how long crash recovery may lack a startup process. The postmaster starts one when all other
// children have exited, and kills those that remain after 5 seconds.
const startupTimeout = 15 * time.Second

// crashDetector detects that the postmaster has reinitialized the server after the crash of a child process
// (restart_after_crash). The postmaster survives, so the guard reports nothing. Two effects are visible (see
// postmaster.c): connections are rejected while postmaster.pid still has the status "ready", and shared memory is
// recreated with a new ID in that file. The new ID also reveals a recovery that completed between two probes.
//
// If restart_after_crash is off, the postmaster exits instead. Such a crash counts for the next postmaster.
//
// The zero value is ready to use.
type crashDetector struct {
	pid          int    // zero once the postmaster is known to have exited
	sharedMemory string // as of the last accepted connection; empty during recovery
	recovering   bool
	crashes      int
	lastCrash    time.Time
	// lackingSince is the time of the first of the latest consecutive probes that found a recovery without a startup process.
	lackingSince time.Time
}

// add records the result err of a connection attempt to the postmaster with the given process ID. lock is the content
// of postmaster.pid, which must have been read before the attempt. Otherwise a server that rejects the attempt and then
// completes a normal start would appear to be in crash recovery.
func (c *crashDetector) add(pid int, lock pg.PostmasterPID, err error, now time.Time) {
	if c.pid == 0 {
		c.pid = pid
	}
	if pid != c.pid {
		*c = crashDetector{pid: pid}
	}
	pgErr, rejected := errors.AsType[*pgconn.PgError](err)
	crashed := false
	switch {
	case rejected && pgErr.Code == sqlStateCannotConnectNow:
		// A server that has been ready rejects connections only while it recovers from a crash.
		if lock.PID == pid && lock.Status == "ready" {
			crashed = !c.recovering // each recovery counts once
			c.recovering = true
			c.sharedMemory = ""
		}
	case err == nil || rejected:
		// Any other response of the server, such as a wrong password, shows that it is not recovering.
		c.recovering = false
		if lock.PID == pid && lock.SharedMemoryKey != "" {
			// New shared memory reveals a recovery that began and ended between two probes.
			crashed = c.sharedMemory != "" && c.sharedMemory != lock.SharedMemoryKey
			c.sharedMemory = lock.SharedMemoryKey
		}
	}
	if crashed {
		c.crashes = c.recent(now) + 1
		c.lastCrash = now
	}
}

// addExit records that the postmaster has exited. e is the guard's record of the latest exit, or the zero Exit.
func (c *crashDetector) addExit(e guard.Exit, now time.Time) {
	// A postmaster that does not restart its children exits with status 1; see PostmasterStateMachine in postmaster.c.
	exitedAtCrash := e.PID == c.pid && e.Signal == "" && e.Code == 1 && e.Requested == ""
	switch {
	case exitedAtCrash && c.recovering:
		*c = crashDetector{crashes: c.crashes, lastCrash: c.lastCrash} // a rejected connection has revealed this crash
	case exitedAtCrash && c.sharedMemory != "":
		*c = crashDetector{crashes: c.recent(now) + 1, lastCrash: now}
	default:
		*c = crashDetector{} // the server was stopped, or has failed to start
	}
}

// recent returns the number of crashes, or zero if the last one was more than crashResetAfter ago.
func (c *crashDetector) recent(now time.Time) int {
	if now.Sub(c.lastCrash) > crashResetAfter {
		return 0
	}
	return c.crashes
}

// describe sets the crash-related fields of a probe result. It reports nothing for a server that is shutting down,
// which also rejects connections.
func (c *crashDetector) describe(s *pg.Server, now time.Time) {
	if s.PID != c.pid || s.State == pg.ServerStopping {
		return
	}
	s.Crashes = c.recent(now)
	if c.recovering && s.State != pg.ServerRunning {
		// Zero would mean that the server is not recovering.
		s.CrashRecoveryFor = max(now.Sub(c.lastCrash), 1)
	}
}

// isAbandoned records whether a probe with the result s has found a startup process, and reports whether crash recovery
// has had none for startupTimeout. PostgreSQL 18.6 has been seen to stay in that state indefinitely.
func (c *crashDetector) isAbandoned(s pg.Server, hasStartup bool, now time.Time) bool {
	if hasStartup || s.State != pg.ServerStarting || s.CrashRecoveryFor == 0 {
		c.lackingSince = time.Time{}
		return false
	}
	// The measurement has not begun yet, or belongs to an earlier crash.
	if c.lackingSince.Before(c.lastCrash) {
		c.lackingSince = now
	}
	return now.Sub(c.lackingSince) >= startupTimeout
}

// SessionPID returns the backend process ID of the session that Probe keeps open, or zero if there is none. That
// backend exits as soon as any server process crashes. SessionPID is safe for concurrent use.
func (mon *Monitor) SessionPID() int { return int(mon.sessions.cached.sessionPID.Load()) }
