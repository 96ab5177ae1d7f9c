package sim

import (
	"slices"

	"github.com/ramhq/ram/pg"
)

// checkFenced checks the choice of a successor against the configuration of the servers. Unless the old primary has
// stopped and its successor has all its WAL, too few standbys for a commit may be left that still follow it. This finds
// the error in a choice at once, whereas the loss of a write also needs unfortunate timing.
func (w *World) checkFenced(old, chosen *host) {
	end := old.disk.flushed
	if !old.server.writable() && (end == 0 || chosen.has(ack{id: old.disk.wal[end-1].id, at: end})) {
		return
	}
	if w.dataLost && w.lostInTerm == w.Record.Term {
		return // a host may have lost its promise after it was reported
	}
	var following []string
	for _, h := range w.hosts {
		if h.hasLeft(old) || h.divergedWithin(chosen, old) {
			continue
		}
		if slices.Contains(w.acks.lastSet.Members, h.application()) {
			following = append(following, h.name)
		}
	}
	if k := w.acks.lastSet.K; k > 0 && len(following) >= k {
		w.violation("S2: %s is chosen, but %v may have confirmed writes of %s that it lacks", chosen.name, following, old.name)
	}
}

// hasLeft reports whether a host still has its WAL, and can receive no more from the old primary.
func (h *host) hasLeft(old *host) bool {
	if !h.node.HasData() {
		return h.store.promised >= h.w.Record.Term
	}
	if h.disk.rewinding && h.disk.timeline() < old.disk.timeline() {
		return true // it has confirmed no write of the old primary, and its server cannot start
	}
	info, _ := pg.ParseConninfo(configured(h.disk.files)["primary_conninfo"])
	connected := h.server != nil && h.server.receiver != nil && h.server.receiver.from == old
	return h.disk.state == pg.DirCluster && info["host"] != old.addr && !connected
}

// divergedWithin reports whether a host has stopped for good at a point of the old primary's WAL that the chosen node has
// too. Its configuration may still name the old primary, but no agent starts a server on stray WAL; see checkStart.
func (h *host) divergedWithin(chosen, old *host) bool {
	if !h.disk.hasStrayWAL || h.server != nil {
		return false
	}
	return commonWAL(&h.disk, &old.disk) <= commonWAL(&chosen.disk, &old.disk)
}

// checkReplayed checks that the chosen node has replayed its WAL. Replay can end early at a damaged record.
func (w *World) checkReplayed(chosen *host) {
	s := chosen.server
	runsAsStandby := s != nil && s.running && s.recovery
	if runsAsStandby && s.promotedAt == 0 && s.replayed < chosen.disk.flushed {
		w.violation("S2: %s is chosen for its WAL up to %s, but has replayed only up to %s",
			chosen.name, lsn(chosen.disk.flushed), lsn(s.replayed))
	}
}

// checkFirstSyncSet checks that no standby whose WAL will have diverged from the chosen node may confirm its commits.
func (w *World) checkFirstSyncSet(chosen *host) {
	for _, name := range w.Record.Sync.Current.Members {
		d := &w.byName[name].disk
		ahead := d.timeline() == chosen.disk.timeline() && d.flushed > len(chosen.disk.wal)
		if ahead && !d.dataDirectory().WasPrimary() && !w.dataLost {
			w.violation("S2: %s may confirm commits of %s, but has WAL up to %s that it lacks", name, chosen.name, lsn(d.flushed))
		}
	}
}
