package disks

import (
	"context"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/state"
)

const (
	// confirmTime is how long a disk must be full before that is reported. The files of a statement that has just failed
	// lose their names before their space is free, so one measurement can miss the cause.
	confirmTime = time.Second
	// reliefTime replaces confirmTime if sessions were terminated.
	reliefTime = 10 * time.Second
	// growthWait is how long a disk must be full, without a termination, before files that do not grow are removed.
	growthWait = 5 * time.Second
	// terminateTimeout limits the query that terminates sessions.
	terminateTimeout = 5 * time.Second
	// At most maxTerminated sessions are reported, each for terminatedMemory.
	maxTerminated    = 20
	terminatedMemory = 10 * time.Minute
)

// history holds the earlier measurements of one file system. The zero value has none.
type history struct {
	// reported is the measurement for the node's report.
	reported state.FileSystem
	// free is from the latest measurement, which was taken at measuredAt.
	free       pg.Bytes
	measuredAt time.Time
	// fullSince is zero unless the file system is full. That is reported after reportDelay.
	fullSince   time.Time
	reportDelay time.Duration
	// files were found when freeAtScan was free.
	files      datadir.Unreplicated
	freeAtScan pg.Bytes
	scannedAt  time.Time
	// baseline is the result of the last scan before the file system became full or, without one, of the first since.
	baseline *datadir.Unreplicated
}

// add records a measurement, and returns the time until the next one. relieved is set if sessions were terminated to
// free space. A full disk causes a switchover, so it is reported only if it stays full.
func (h *history) add(f state.FileSystem, relieved bool, now time.Time) time.Duration {
	isFirst := h.measuredAt.IsZero()
	soon := f // at the current rate, after two of the longest intervals
	if taken, elapsed := h.free-f.Free, now.Sub(h.measuredAt); taken > 0 && elapsed > 0 {
		soon.Free -= pg.Bytes(float64(taken) * float64(2*idleDiskInterval) / float64(elapsed))
	}
	h.free, h.measuredAt = f.Free, now

	switch {
	case !f.IsFull():
		h.fullSince = time.Time{}
	case h.fullSince.IsZero():
		h.fullSince, h.reportDelay = now, confirmTime
	}
	if relieved {
		h.reportDelay = reliefTime
	}
	unconfirmed := f.IsFull() && now.Sub(h.fullSince) < h.reportDelay
	// Until a full disk is confirmed, the previous measurement is reported, if there is one.
	if isFirst || !unconfirmed {
		h.reported = f
	}

	switch {
	case soon.IsFull() && !h.reported.IsFull():
		return urgentDiskInterval
	case f.Free < f.Size/2:
		return diskInterval
	}
	return idleDiskInterval
}

// measureUnreplicated sets f.Unreplicated and h.files, the sizes of the files that no standby has: temporary files and
// unlogged tables.
//
// A database may have a million files, so they are listed only while space is low, and again only if the disk is full
// or its free space has changed by a tenth. A change by a hundredth waits for a minute; without that, a scan during the
// growth of a file could remain the last.
func (d *Monitor) measureUnreplicated(f *fileSystem, h *history) {
	unloggedBefore := h.files.Unlogged
	as, err := d.server.PostgresUser()
	change := max(f.Free-h.freeAtScan, h.freeAtScan-f.Free)
	switch {
	case err != nil, !f.ForPostgres(), f.Free >= f.WarnBelow():
		h.files, h.freeAtScan = datadir.Unreplicated{}, 0
		h.baseline = nil
	case f.IsFull(), change > f.Free/10, change > f.Free/100 && time.Since(h.scannedAt) > time.Minute:
		h.scannedAt = time.Now()
		h.files, h.freeAtScan = datadir.MeasureUnreplicated(as, d.server.DataDir(), f.device), f.Free
		// The baseline stays fixed while the disk is full, so that culprits finds the files that have grown since.
		if !f.IsFull() || h.baseline == nil {
			h.baseline = new(h.files)
		}
	}
	f.Unreplicated = h.files.UnreplicatedSpace
	if f.IsFull() {
		// A table may have been dropped since the free space was measured. A switchover would then seem to help.
		f.Unreplicated.Unlogged = max(f.Unreplicated.Unlogged, unloggedBefore)
	}
}

// culprits returns the files whose sessions may be terminated on a full file system. At first those are the files that
// have grown since the baseline: the removal of a larger, constant one would only give them more space. If that has not
// helped after growthWait, final is set and all files are returned. terminated is the latest termination, if any.
func (h *history) culprits(needed pg.Bytes, terminated, now time.Time) (files datadir.Unreplicated, final bool) {
	staysFull := !h.fullSince.IsZero() && now.Sub(h.fullSince) >= growthWait
	if staysFull && now.Sub(terminated) >= growthWait {
		return h.files, true
	}
	if h.baseline == nil {
		return datadir.Unreplicated{}, false
	}
	growing := h.files.GrowingSince(*h.baseline, needed)
	nothingGrows := len(growing.FilesByPID)+len(growing.TablesByBackend) == 0
	if nothingGrows && !h.fullSince.IsZero() && now.Sub(h.fullSince) >= growthWait/2 {
		// The disk has filled between two scans, so only the times of the last writes show the cause.
		return h.files.GrowingSince(datadir.Unreplicated{}, needed), false
	}
	return growing, false
}

// relieve terminates the sessions whose temporary files have filled a file system, and adds them to recent. It reports
// whether sessions were terminated or may yet be, in which case the caller delays the report of a full disk. It does
// nothing unless the disk is full because of temporary files, and this node is a primary that may fail over
// automatically.
func (d *Monitor) relieve(ctx context.Context, f state.FileSystem, h *history, recent *terminations) bool {
	excess, inst := f.TemporaryExcess(), d.server.Opened()
	// Terminating sessions takes the place of a switchover, so it requires a primary that may fail over.
	if excess == 0 || inst == nil || !failover.MayTerminateForSpace(d.env.Record(), d.env.Node) {
		return false
	}
	terminated := recent.latest()
	if time.Since(terminated) < confirmTime {
		// The space of that session may not be free yet. Another one would meanwhile appear to be the cause.
		return true
	}
	files, final := h.culprits(excess, terminated, time.Now())
	ctx, cancel := context.WithTimeout(ctx, terminateTimeout)
	defer cancel()
	sessions, err := inst.Monitor.FreeTemporarySpace(ctx, files, excess)
	if err != nil {
		// The status reports the full disk and its temporary files.
		d.env.Log.Warn().Err(err).Msg("temporary files fill a disk; end the statements that write them")
	}
	for _, s := range sessions {
		if recent.has(s.PID) {
			continue // the session is slow to exit
		}
		d.env.Log.Warn().Int("pid", s.PID).Str("user", s.User).Str("database", s.Database).Stringer("size", s.Size).
			Msg("terminated a session whose temporary files filled the disk")
		*recent = recent.with(s)
	}
	return len(sessions) > 0 || !final
}

// terminations is state.Report.Terminated, oldest first. Its methods do not modify it.
type terminations []state.TerminatedSession

// latest returns when a session was last terminated, or the zero time.
func (t terminations) latest() time.Time {
	if len(t) == 0 {
		return time.Time{}
	}
	return t[len(t)-1].At
}

func (t terminations) has(pid int) bool {
	return slices.ContainsFunc(t, func(s state.TerminatedSession) bool { return s.PID == pid })
}

// with returns the terminations after another one.
func (t terminations) with(s pg.TemporaryUser) terminations {
	all := slices.Concat(t, terminations{{TemporaryUser: s, At: time.Now()}})
	return all[max(0, len(all)-maxTerminated):]
}

// recent returns the terminations that are still reported.
func (t terminations) recent() terminations {
	return slices.DeleteFunc(slices.Clone(t), func(s state.TerminatedSession) bool {
		return time.Since(s.At) > terminatedMemory
	})
}
