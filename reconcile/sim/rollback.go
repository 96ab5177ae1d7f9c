package sim

import (
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/state"
)

// rollbackFaults returns the faults that return the disks of a host to an earlier state.
func rollbackFaults() []faultKind {
	return []faultKind{
		{SnapshotTaken, 3, (*World).takeSnapshot},
		{RolledBack, 2, (*World).rollBack},
		{PowerFails, 1, (*World).failPower},
	}
}

// AllowRollback makes Run return the disks of one host to a snapshot, and restart all hosts at once.
func (w *World) AllowRollback() { w.enabledFaults = append(w.enabledFaults, rollbackFaults()...) }

// diskSnapshot is the durable state of a host at an earlier time, including that of Raft.
type diskSnapshot struct {
	id                  string
	raftTerm            uint64
	acked, raftSnapshot int
	disk                disk
	store               walStore
	hasReplacedCopy     bool
	usedStartPermit     uint64
	proofFiles          proofFiles
}

func (w *World) takeSnapshot(h *host) {
	w.logf("%s: a snapshot of its disks is taken at %s", h.name, lsn(h.disk.flushed))
	d := h.disk
	d.loseUnflushed()
	d.wal, d.history, d.slots = slices.Clone(d.wal), slices.Clone(d.history), map[string]*slot{}
	for name, s := range h.disk.slots {
		d.slots[name] = new(*s)
	}
	store := h.store
	store.disk.wal = slices.Clone(store.disk.wal)
	h.diskSnapshot = &diskSnapshot{h.id, h.raftTerm, h.acked, h.snapshot, d, store, h.hasReplacedCopy, h.usedStartPermit, h.proofFiles}
}

// rollBack reboots a host from its snapshot, often during a power failure of all hosts.
func (w *World) rollBack(h *host) {
	s := h.diskSnapshot
	if w.dataLost || s == nil || s.id != h.id {
		return
	}
	if hasData := s.disk.state == pg.DirCluster || s.store.SystemID != 0; !hasData {
		return
	}
	if w.chance(50) {
		w.failPower(h)
	}
	w.logf("FAULT %s: its disks return to the snapshot at %s", h.name, max(lsn(s.disk.flushed), s.store.End))
	h.crash()
	w.loseCopy()
	w.rolledBack = true
	w.forgetRecentConfirmations(h, s)
	h.raftTerm = s.raftTerm
	h.acked = s.acked
	h.snapshot = s.raftSnapshot
	h.disk = s.disk
	h.store = s.store
	h.hasReplacedCopy = s.hasReplacedCopy
	h.usedStartPermit = s.usedStartPermit
	h.proofFiles = s.proofFiles
	if w.chance(50) {
		w.startHost(h)
	}
}

// forgetRecentConfirmations ends the guarantee for the writes that a host loses in a rollback, if it stored them as a
// standby or a witness and the watermark does not cover them. Such a write may be left on one node only, and no report
// shows that. This includes the commits for which its confirmation is still on the way. See "Ways to lose a
// commit" in examples/guides/guarantees.md.
func (w *World) forgetRecentConfirmations(h *host, after *diskSnapshot) {
	mark := w.Record.PrimaryWatermark()
	wroteAsPrimary := func(a ack) bool {
		return h.name == liveness.MonitoredNode(w.Record) && h.disk.dataDirectory().WasPrimary() &&
			h.disk.wal[a.at-1].timeline == h.disk.timeline()
	}
	isForgotten := func(a ack) bool {
		lost := h.has(a) && (a.at > len(after.disk.wal) || after.disk.wal[a.at-1].id != a.id)
		lostFromStore := h.store.has(a) && !after.store.has(a)
		if lost && !w.durable(w.Record) && !slices.ContainsFunc(w.hosts, func(o *host) bool { return o != h && o.has(a) }) {
			return true // since the write, a spec in async mode may have removed the WAL witness that had its other copy
		}
		lostAsStandby := lost && !wroteAsPrimary(a)
		return (lostAsStandby || lostFromStore) && lsn(a.at) > mark.Confirmed
	}
	for i, a := range w.acks.all {
		w.acks.all[i].guaranteed = a.guaranteed && !isForgotten(a)
	}
	for _, p := range w.hosts {
		if p.server == nil {
			continue
		}
		for _, at := range p.server.waiting {
			if a := (ack{id: p.disk.wal[at-1].id, at: at}); isForgotten(a) {
				w.acks.forgotten = append(w.acks.forgotten, a.id)
			}
		}
	}
}

// failPower stops all hosts. They start again in random order.
func (w *World) failPower(*host) {
	for _, h := range w.hosts {
		w.crashHost(h)
	}
}

// walEnd returns state.Report.WALEnd for a stopped primary. The first observation begins to read its WAL.
func (h *host) walEnd() *state.Position {
	if !h.ramd.walRead {
		h.ramd.walRead = true
		return &state.Position{}
	}
	return &state.Position{Timeline: h.disk.timeline(), LSN: lsn(len(h.disk.wal))}
}
