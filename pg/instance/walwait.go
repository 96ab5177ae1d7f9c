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
	// walWaitTime is how long the startup process must have been at the same segment without work to
	// count as waiting for WAL. While it replays a segment, it runs or waits for the disk.
	walWaitTime = 2 * time.Second
	// walWaitInterval is the time between two looks at the processes, each of which takes some milliseconds.
	walWaitInterval = 400 * time.Millisecond
)

// walWait finds out whether a standby that is not consistent yet waits for WAL. It accepts no
// connections, so the title of its startup process has to tell. The zero value has not looked yet.
type walWait struct {
	reads startupProcess
	since time.Time // when the process was first seen to sleep at this segment; zero while it works
	// awake is set if the last look found the process at work. It wakes up to try again, so a single
	// such look says nothing.
	awake  bool
	looked time.Time
	// waited is the last startup process that waited for WAL. It may need more before the server is consistent.
	waited int
}

// lasts looks at the server, and reports whether it waits for WAL.
func (w *walWait) lasts(dataDir string) bool {
	now := time.Now()
	if now.Sub(w.looked) >= walWaitInterval {
		w.looked = now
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
	// segment is the name of the segment without its timeline: the process tries one timeline after the
	// other. It is empty if update_process_title is off.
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

// awaitedWAL returns the beginning of the segment that a starting server needs or replays, from the first time that it
// has waited for WAL; zero before. If the server does not name the segment, it returns a position that the server has
// yet to reach. The caller has locked the monitor.
func (mon *Monitor) awaitedWAL(ctx context.Context) pg.LSN {
	w := &mon.sessions.cached.walWait
	if w.lasts(mon.cfg.DataDir) {
		w.waited = w.reads.pid
	}
	if w.reads.pid == 0 || w.reads.pid != w.waited {
		return 0
	}
	control, err := mon.dir.ReadControl(ctx)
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
