package instance

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/prometheus/procfs"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/datadir"
)

const (
	// walWaitTime is how long the startup process must be idle at the same segment to count as waiting for WAL. A
	// process that is replaying a segment is not idle: it is either running or waiting for disk I/O.
	walWaitTime = 2 * time.Second
	// walWaitInterval is the interval between process scans, each of which takes a few milliseconds.
	walWaitInterval = 400 * time.Millisecond
)

// walWait detects that a standby that accepts no connections is waiting for WAL, or receiving it. The titles of its
// processes are the only evidence. The zero value is ready to use.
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
	// receiver is the process ID of the walreceiver, or zero, and receiverSince is when it was first seen.
	receiver      int
	receiverSince time.Time
	// valid describes the WAL that was last found to be valid on the disk. valid.Recovery is set if that WAL suffices
	// for consistency.
	valid pg.Server
	// validatedAt is the time of the latest validation.
	validatedAt time.Time
}

// isReceiving reports whether a walreceiver had lasted for walWaitTime at the last scan. A walreceiver that fails exits
// at once, so one that lasts is receiving WAL.
func (w *walWait) isReceiving() bool {
	return w.receiver != 0 && w.scannedAt.Sub(w.receiverSince) >= walWaitTime
}

// isWaiting scans the server's processes if a scan is due, and reports whether the server is waiting for WAL.
func (w *walWait) isWaiting(dataDir string) bool {
	now := time.Now()
	if now.Sub(w.scannedAt) >= walWaitInterval {
		w.scan(dataDir, now)
	}
	return !w.since.IsZero() && now.Sub(w.since) >= walWaitTime
}

// scan records the state of the server's startup process and walreceiver.
func (w *walWait) scan(dataDir string, now time.Time) {
	w.scannedAt = now
	reads, sleeping, receiver := findWALReaders(dataDir)
	if receiver != w.receiver {
		w.receiver = receiver
		w.receiverSince = now
	}
	if reads.pid != w.reads.pid {
		// The validation of WAL starts over with each startup process.
		w.valid = pg.Server{}
		w.validatedAt = time.Time{}
	}
	// A wait ends when the process reaches another segment, or is active in two consecutive scans; see walWait.awake.
	activeTwice := !sleeping && w.awake
	if reads != w.reads || activeTwice {
		w.reads = reads
		w.since = time.Time{}
	}
	w.awake = !sleeping
	if sleeping && w.since.IsZero() {
		w.since = now
	}
}

// startupProcess is a server's startup process at one WAL segment.
type startupProcess struct {
	pid int
	// segment is the segment name without its timeline, because the process tries each timeline in turn. It is empty if
	// the title names none, as when update_process_title is off.
	segment string
}

// startupTitle matches any activity, because a recovery without a startup process is killed. In PostgreSQL 14, for
// example, the process also performs the checkpoint at the end of crash recovery.
var startupTitle = regexp.MustCompile(`:\s+startup(?:\s+(?:waiting for|recovering)\s+[0-9A-F]{8}([0-9A-F]{16})|\s[^:]*)?$`)

var receiverTitle = regexp.MustCompile(`:\s+walreceiver(?:\s+(?:streaming|restarting at|idle).*)?$`)

// findWALReaders identifies the startup process and the walreceiver of a server by their titles. The process ID of each
// is zero if it is not found. sleeping is the state of the startup process.
func findWALReaders(dataDir string) (startup startupProcess, sleeping bool, receiver int) {
	processes, err := guard.Processes(dataDir)
	if err != nil {
		return startupProcess{}, false, 0
	}
	for _, p := range processes {
		proc, err := procfs.NewProc(p.PID)
		if err != nil {
			continue
		}
		words, _ := proc.CmdLine()
		title := strings.TrimSpace(strings.Join(words, " "))
		if match := startupTitle.FindStringSubmatch(title); match != nil && startup.pid == 0 {
			startup, sleeping = startupProcess{p.PID, match[1]}, p.Sleeping
		} else if receiverTitle.MatchString(title) {
			receiver = p.PID
		}
	}
	return startup, sleeping, receiver
}

// hasBeenConsistent reports whether the data directory is that of a standby that needs no more WAL of a base backup or a
// rewind. The startup process records the backup in the control file before it renames backup_label.
func (i *installation) hasBeenConsistent(ctx context.Context) bool {
	if _, err := i.dir.User.Lstat(filepath.Join(i.cfg.DataDir, "backup_label")); !errors.Is(err, fs.ErrNotExist) {
		return false
	}
	control, err := i.dir.Control.Read(ctx)
	return err == nil && control.State == "in archive recovery" && control.BackupStart == 0
}

// describeStarting adds the fields of s that can be determined for a starting standby that has replayed its local WAL.
// A consistent standby gets the fields that pg.Server.AwaitsSnapshot lists, and any other gets AwaitedWAL. The caller
// must hold the lock of the cached session.
func (mon *Monitor) describeStarting(ctx context.Context, s *pg.Server) {
	w := &mon.sessions.cached.walWait
	if w.isWaiting(mon.cfg.DataDir) {
		w.waited = w.reads.pid
	}
	if w.reads.pid == 0 {
		return // no startup process was found
	}
	// The local WAL has been replayed once the process has waited for more, or a walreceiver is running. A successful
	// validation shows that an earlier call has observed one of these two facts.
	waited := w.reads.pid == w.waited
	replayedLocalWAL := waited || w.isReceiving() || w.valid.Recovery
	if !replayedLocalWAL {
		return
	}
	control, err := mon.dir.Control.Read(ctx)
	switch {
	case err != nil:
	case mon.hasBeenConsistent(ctx) && w.validate(ctx, mon.dir, control):
		// The server is consistent, and awaits a snapshot. Its position is the end of the valid WAL on the disk.
		s.Recovery = true
		s.Timeline = w.valid.Timeline
		s.LSN = w.valid.LSN
		s.ReplayLSN = w.valid.LSN
		s.AllWALRead = w.valid.AllWALRead
		s.DamagedUpTo = w.valid.DamagedUpTo
		if w.isReceiving() {
			s.Receiver = &pg.WALReceiver{Status: "streaming"}
		}
	case waited && w.reads.segment == "":
		// The title of the startup process names no segment, so AwaitedWAL is a position that the server has yet to
		// reach.
		s.AwaitedWAL = max(control.MinRecoveryEnd, control.Checkpoint)
	case waited:
		s.AwaitedWAL, _ = segmentStart(w.reads.segment, int64(control.SegmentSize)) // zero for an invalid name
	}
}

// validationStep limits the WAL that one probe validates.
const validationStep = 64 << 20

// validate advances w.valid, beginning at the latest restartpoint. It returns false if the WAL cannot be read, or ends
// before the server is consistent.
func (w *walWait) validate(ctx context.Context, dir *datadir.Dir, control pg.ControlData) bool {
	if w.valid.AllWALRead && time.Since(w.validatedAt) < walWaitInterval {
		return w.valid.Recovery
	}
	from := max(w.valid.LSN, control.Checkpoint)
	wal, err := dir.WAL.Open(ctx, from)
	if err != nil {
		return false
	}
	defer wal.Close()
	end, state := pg.NewRecordChecker(wal, from, control.SegmentSize).Check(from+validationStep, pg.UnknownLSN)
	w.validatedAt = time.Now()
	w.valid = pg.Server{Timeline: wal.Timeline(), LSN: end, AllWALRead: state != pg.RecordValid}
	if !w.valid.AllWALRead {
		// While valid WAL remains, that WAL is assumed to suffice for consistency.
		w.valid.Recovery = true
		return true
	}
	// The valid WAL must include the checkpoint record, and reach the minimum recovery point.
	w.valid.Recovery = end > control.Checkpoint && end >= control.MinRecoveryEnd
	// WAL that a walreceiver is writing looks like damage.
	if w.receiver == 0 {
		w.valid.DamagedUpTo = pg.WALBeyondDamage(wal, end)
	}
	return w.valid.Recovery
}
