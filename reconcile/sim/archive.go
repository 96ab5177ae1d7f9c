package sim

import (
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// repository is a backup repository with one backup and a WAL archive. The zero value has neither, and is not archived
// to.
type repository struct {
	backup disk
	// timelines holds the archived WAL of each timeline, including that of its ancestors.
	timelines map[pg.Timeline]*disk
	// unreadable is set while standbys cannot fetch WAL.
	unreadable bool
}

// segmentRecords is the number of records in a WAL segment. Only complete segments are archived.
const segmentRecords = 8

// TakeBackup copies the data of the primary to the repository, and enables archiving.
func (w *World) TakeBackup() {
	p := w.byName[w.Record.Primary]
	w.repository = repository{timelines: map[pg.Timeline]*disk{}}
	w.repository.backup.copyFrom(&p.disk)
	w.repository.backup.wal = slices.Clone(w.repository.backup.wal)
	w.archive(p, p.disk.flushed)
}

// runArchiver archives the complete segments of a primary that has a lease. A clean shutdown completes the last one.
func (w *World) runArchiver(h *host) {
	a, d := h.ramd.assignment, &h.disk
	if w.repository.timelines == nil || a.Role() != state.RolePrimary || !h.hasLease(a.Term) {
		return
	}
	switch {
	case nodeplan.AwaitsRestoredData(a, d.dataDirectory()):
		// The WAL is that of the directory which the restore replaces.
	case a.Fenced() && d.controlState == "shut down":
		w.archive(h, d.flushed)
	case h.server.writable() && w.soon(20):
		w.archive(h, max(d.flushed-d.flushed%segmentRecords, d.history[len(d.history)-1].at))
	}
}

// archive stores the WAL of a host up to a position, and checks that no other history has used its timeline.
func (w *World) archive(h *host, upTo int) {
	d, stored := &h.disk, w.repository.timelines[h.disk.timeline()]
	if stored == nil {
		stored = &disk{history: slices.Clone(d.history)}
		w.repository.timelines[d.timeline()] = stored
	}
	n := min(len(stored.wal), upTo)
	if !slices.Equal(stored.history, d.history) || n > 0 && stored.wal[n-1] != d.wal[n-1] {
		w.violation("%s archives timeline %d, which has other WAL in the archive", h.name, d.timeline())
	}
	stored.wal = append(stored.wal, d.wal[n:upTo]...)
}

// latest returns the archived WAL of the highest timeline that continues the backup.
func (r *repository) latest() *disk {
	found, n := r.timelines[r.backup.timeline()], len(r.backup.wal)
	for t, d := range r.timelines {
		if t > found.timeline() && len(d.wal) >= n && d.wal[n-1] == r.backup.wal[n-1] {
			found = d
		}
	}
	return found
}

// recoverTo returns the backup, recovered to a target. It reports false if the archive ends before the target.
func (r *repository) recoverTo(target state.RecoveryTarget) (disk, bool) {
	d, archived := r.backup, r.latest()
	n := len(d.wal)
	for !target.Immediate && n < len(archived.wal) && (target.LSN == 0 || lsn(n) < target.LSN) {
		n++
	}
	d.wal = slices.Clone(archived.wal[:n])
	d.flushed = n
	d.files = pg.ConfigFiles{}
	d.history = slices.DeleteFunc(slices.Clone(archived.history), func(s timelineStart) bool { return s.at >= n })
	return d, lsn(n) >= target.LSN
}
