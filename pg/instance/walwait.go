package instance

import (
	"context"
	"regexp"
	"strings"
	"time"

	"github.com/prometheus/procfs"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
)

const (
	// walWaitTime is how long the startup process must be idle at the same segment to count as waiting for WAL. A
	// process that is replaying a segment is not idle: it is either running or waiting for disk I/O.
	walWaitTime = 2 * time.Second
	// walWaitInterval is the interval between process scans, each of which takes a few milliseconds.
	walWaitInterval = 400 * time.Millisecond
)

// walWait detects that a standby that has not yet reached consistency is waiting for WAL. Such a server accepts no
// connections, so the title of its startup process is the only evidence. The zero value is ready to use.
type walWait struct {
	reads startupProcess
	since time.Time // when the process was first seen sleeping at this segment; zero while it is active
	// awake is set if the process was active at the last scan. A waiting process wakes periodically to retry, so one
	// active scan does not prove that the wait has ended.
	awake     bool
	scannedAt time.Time
	// waited is the process ID of the last startup process that waited for WAL. Such a process may have to wait again
	// before the server is consistent.
	waited int
}

// isWaiting scans the server's processes if a scan is due, and reports whether the server is waiting for WAL.
func (w *walWait) isWaiting(dataDir string) bool {
	now := time.Now()
	if now.Sub(w.scannedAt) >= walWaitInterval {
		w.scannedAt = now
		reads, sleeping := findStartupProcess(dataDir)
		if reads != w.reads || !sleeping && w.awake {
			w.reads, w.since = reads, time.Time{}
		}
		w.awake = !sleeping
		if sleeping && w.since.IsZero() {
			w.since = now
		}
	}
	return !w.since.IsZero() && now.Sub(w.since) >= walWaitTime
}

// startupProcess is a server's startup process at one WAL segment.
type startupProcess struct {
	pid int
	// segment is the segment name without its timeline, because the process tries each timeline in turn. It is empty if
	// update_process_title is off.
	segment string
}

var startupTitle = regexp.MustCompile(`\bstartup(?:\s+(?:waiting for|recovering)\s+[0-9A-F]{8}([0-9A-F]{16}))?$`)

func findStartupProcess(dataDir string) (found startupProcess, sleeping bool) {
	processes, err := guard.Processes(dataDir)
	if err != nil {
		return startupProcess{}, false
	}
	for _, p := range processes {
		proc, err := procfs.NewProc(p.PID)
		if err != nil {
			continue
		}
		title, _ := proc.CmdLine()
		if match := startupTitle.FindStringSubmatch(strings.TrimSpace(strings.Join(title, " "))); match != nil {
			return startupProcess{p.PID, match[1]}, p.Sleeping
		}
	}
	return startupProcess{}, false
}

// awaitedWAL returns the start of the segment that a starting server is waiting for or replaying. It returns zero until
// the server has waited for WAL at least once. If the process title names no segment, it returns a position that the
// server has yet to reach. The caller must hold the lock of the cached session.
func (mon *Monitor) awaitedWAL(ctx context.Context) pg.LSN {
	w := &mon.sessions.cached.walWait
	if w.isWaiting(mon.cfg.DataDir) {
		w.waited = w.reads.pid
	}
	if w.reads.pid == 0 || w.reads.pid != w.waited {
		return 0
	}
	control, err := mon.dir.Control.Read(ctx)
	if err != nil {
		return 0
	}
	if w.reads.segment == "" {
		return max(control.MinRecoveryEnd, control.Checkpoint)
	}
	begin, err := segmentStart(w.reads.segment, int64(control.SegmentSize))
	if err != nil {
		return 0
	}
	return begin
}
