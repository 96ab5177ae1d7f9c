package sim

import (
	"slices"

	"github.com/ramhq/ram/pg"
)

// storageFaults returns the faults of a failing or slow disk.
func storageFaults() []faultKind {
	return []faultKind{
		{PageDamaged, 1, (*World).damagePage},
		{IOErrors, 2, (*World).failIO},
		{StartsSlowly, 2, (*World).slowDownStarts},
		{"storage works", 3, (*World).repairStorage},
	}
}

// AllowStorageFaults makes Run inject I/O errors, slow starts, and damaged data pages on one node.
func (w *World) AllowStorageFaults() { w.enabledFaults = append(w.enabledFaults, storageFaults()...) }

// pageDamage is how a damaged data page affects a server.
type pageDamage int

const (
	pagesIntact pageDamage = iota
	// pageFailsQueries is a page that clients read occasionally. Base backups of its node fail.
	pageFailsQueries
	// pageFailsReplay is also modified by WAL records, so that the startup process exits when it reaches one.
	pageFailsReplay
)

// damagePage damages a data page, unless another node has a damaged one.
func (w *World) damagePage(h *host) {
	isDamaged := func(o *host) bool { return o.disk.page != pagesIntact }
	if h.disk.state != pg.DirCluster || slices.ContainsFunc(w.hosts, isDamaged) {
		return
	}
	h.disk.page = pageFailsQueries
	if w.chance(50) {
		h.disk.page = pageFailsReplay
	}
	w.logf("FAULT %s: a data page is damaged; replay needs it: %v", h.name, h.disk.page == pageFailsReplay)
}

func (w *World) failIO(h *host) {
	w.logf("FAULT %s: I/O in the data directory fails", h.name)
	h.ioErrors = true
}

func (w *World) slowDownStarts(h *host) {
	w.logf("FAULT %s: PostgreSQL starts slowly", h.name)
	h.slowStart = true
}

// repairStorage clears the storage faults of a host. ram does not repair pages; this simulates an operator's repair.
func (w *World) repairStorage(h *host) {
	if h.ioErrors || h.slowStart || h.disk.page != pagesIntact {
		w.logf("%s: the storage works again", h.name)
		h.ioErrors = false
		h.slowStart = false
		h.disk.page = pagesIntact
	}
}

// runStorage applies storage faults to a server, which may terminate it.
func (w *World) runStorage(h *host) {
	s, d := h.server, &h.disk
	if s == nil || !s.postmaster {
		return
	}
	replays := s.recovery || !s.running && d.controlState == "in crash recovery"
	switch {
	case h.ioErrors && w.chance(10):
		// A failed fsync is a PANIC, and the kernel drops the pages that it could not write.
		// See https://www.postgresql.org/docs/current/runtime-config-error-handling.html#GUC-DATA-SYNC-RETRY.
		d.loseUnflushed()
		h.loggedFault = "an I/O error"
		w.logf("%s: PostgreSQL panics after an I/O error", h.name)
		w.killBackend(h)
		if h.server != nil && s.crashedAt != w.now {
			h.terminateServer() // it was starting, stopping or being promoted
		}
	case d.page == pageFailsReplay && replays && w.chance(3):
		w.logf("%s: replay reaches the damaged page, and PostgreSQL exits", h.name)
		h.loggedFault = "an invalid page"
		h.terminateServer()
	case d.page != pagesIntact && s.running && w.chance(2):
		s.checksumFailures++
	}
}

// storageProblem returns why the storage of a host or of its source fails a clone or a rewind, or an empty string.
func (h *host) storageProblem(source *host, clone bool) string {
	switch {
	case h.ioErrors || source.ioErrors:
		return "input/output error"
	case clone && source.disk.page != pagesIntact:
		return "checksum verification failure during base backup"
	}
	return ""
}

// diagnostics returns the findings of a running server's periodic checks, or nil.
func (h *host) diagnostics() *pg.Diagnostics {
	s := h.server
	if s == nil || !s.running {
		return nil
	}
	if s.checksumFailures == 0 && h.loggedFault == "" {
		return nil
	}
	return &pg.Diagnostics{ChecksumFailures: s.checksumFailures, LoggedFault: h.loggedFault}
}
