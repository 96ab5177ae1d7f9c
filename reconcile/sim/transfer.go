package sim

import (
	"maps"
	"slices"

	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// replaysArchive reports whether the startup process of a standby requests WAL from the archive. The simulation omits
// that for a standby with an upstream.
func (h *host) replaysArchive() bool {
	s := h.server
	if !h.responsive() || !h.ramd.assignment.FetchesFromArchive() || s == nil {
		return false
	}
	replayWorks := s.stuckSince == 0 && !s.paused && s.promotedAt == 0
	return replayWorks && s.replayed >= h.disk.flushed
}

// continuation returns the archived WAL with which a standby can continue, or nil.
func (h *host) continuation() *disk {
	timelines, d := h.w.repository.timelines, &h.disk
	if len(timelines) == 0 {
		return nil
	}
	from := timelines[slices.Max(slices.Collect(maps.Keys(timelines)))]
	if h.ramd.assignment.KeepsOwnHistory() {
		from = timelines[d.timeline()]
	}
	if n := len(d.wal); from == nil || len(from.wal) <= n || !canFollow(d, &disk{history: from.history, flushed: len(from.wal)}) {
		return nil
	}
	return from
}

func (w *World) fetchFromArchive(h *host) {
	if from := h.continuation(); from != nil && !w.repository.unreadable && w.soon(30) {
		w.fetch(h, from, min(len(from.wal), len(h.disk.wal)+4*segmentRecords), "the archive")
	}
}

// fetchFromStandby advances a standby whose upstream has no slot for it.
func (w *World) fetchFromStandby(h *host) {
	want := h.server.upstream
	up := w.byAddress[want.host]
	if up == nil || up.server == nil || !h.connectsTo(up) || !up.server.accepts(h.addr, want.tls) {
		return
	}
	from := &up.disk
	canFetch := canConnect(&h.disk, from) && canFollow(&h.disk, from) && len(h.disk.wal) < from.flushed
	if canFetch && w.soon(30) {
		w.fetch(h, from, from.flushed, up.name)
	}
}

// fetch appends the records of a source up to a position to the WAL of a standby.
func (w *World) fetch(h *host, from *disk, upTo int, source string) {
	d := &h.disk
	if n := len(d.wal); d.wal[n-1] != from.wal[n-1] {
		w.violation("%s fetches from %s, but their WAL differs before %s", h.name, source, lsn(n))
	}
	d.receive(from, upTo)
	d.flushed = len(d.wal)
	w.logf("%s: has fetched the WAL up to %s from %s", h.name, lsn(d.flushed), source)
}

func (h *host) reportTransfer(r *state.Report) {
	r.Transfer = nodeplan.TransferReport(h.ramd.stamp, h.ramd.assignment, h.clock()-h.ramd.lastAdvance)
	switch {
	case r.Transfer == nil || !h.replaysArchive():
	case h.w.repository.unreadable:
		r.Transfer.Problem = "connection refused"
	default:
		r.Transfer.Exhausted = h.continuation() == nil
	}
}
