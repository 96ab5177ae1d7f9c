package sim

import (
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

// walStore is the durable state of a WAL witness or a spool.
type walStore struct {
	pg.StoredWAL
	// disk has the primary's records from the first one. Only those from Start to End count as stored.
	disk disk
	// promised is the latest term of an assignment.
	promised uint64
}

// walService is the part of a ramd that receives WAL.
type walService struct {
	assignment    state.Assignment
	retention     pg.WALRetention
	retentionTerm uint64
	stream        *receiver
	streamed      bool
	lastStreaming time.Duration
	unused        bool // as in state.NewSpoolReport
}

// socketDir is the directory of the Unix sockets on every host.
const socketDir = "/run"

// segmentSize is the size of a WAL segment: four records.
const segmentSize = 0x100

// recordsBefore is the inverse of lsn.
func recordsBefore(at pg.LSN) int { return int((max(at, lsn(0)) - lsn(0)) / (lsn(1) - lsn(0))) }

// Faults of WAL witnesses. Each loses data, which a World does at most once.
const (
	StoreWiped   Fault = "WAL store is wiped"
	StoreDamaged Fault = "WAL store is damaged"
)

func storeFaults() []faultKind {
	return []faultKind{{StoreWiped, 1, (*World).wipeStore}, {StoreDamaged, 1, (*World).damageStore}}
}

// AllowStoreFaults makes Run wipe or damage the WAL of a witness.
func (w *World) AllowStoreFaults() { w.enabledFaults = append(w.enabledFaults, storeFaults()...) }

func (w *World) wipeStore(h *host) {
	if !w.dataLost && h.store.Complete() {
		w.logf("FAULT %s: the WAL store has a new disk", h.name)
		w.loseCopy()
		h.store, h.ramd = walStore{}, nil
		h.startRamd()
	}
}

func (w *World) damageStore(h *host) {
	if s := &h.store; !w.dataLost && s.Start < s.End {
		first := recordsBefore(s.Start)
		s.End, s.CatchUpTo = lsn(first+w.random.IntN(recordsBefore(s.End)-first)), pg.UnknownLSN
		w.logf("FAULT %s: the stored WAL is damaged after %s", h.name, s.End)
		w.loseCopy()
		h.ramd = nil
		h.startRamd()
	}
}

// has reports whether a write is flushed in the store.
func (s *walStore) has(a ack) bool {
	return s.Start < lsn(a.at) && lsn(a.at) <= s.End && s.disk.wal[a.at-1].id == a.id
}

// runWALStore advances the receiver of a witness, or the spool of a data node.
func (w *World) runWALStore(h *host) {
	switch {
	case !h.responsive():
	case h.node.HasData():
		w.runSpool(h)
	default:
		w.runWitness(h)
	}
}

func (w *World) runWitness(h *host) {
	s, a := &h.ramd.wal, h.ramd.assignment
	if s.assignment.Serial != a.Serial && w.soon(50) {
		s.assignment, s.stream, s.lastStreaming, h.ramd.appliedSerial = a, nil, w.now, a.Serial
		if a.Duty.Kind == state.DutyDiscard {
			h.store = walStore{}
		}
		if a.HasWALStore() {
			h.promiseTerm(a.Term)
		}
	}
	if s.retentionTerm != s.assignment.Term {
		s.retention = pg.WALRetention{}
	}
	w.receiveIntoStore(h)
}

func (w *World) receiveIntoStore(h *host) {
	s := &h.ramd.wal
	switch r := s.stream; {
	case s.assignment.Upstream() == nil, h.diskFull:
		s.stream = nil
		h.store.prune(s.retention.Elsewhere)
	case r == nil:
		w.connectStore(h)
	case r.from.server != r.server, !slices.Contains(r.server.senders, r.sender):
		s.stream = nil
	case h.connectsTo(r.from):
		s.streamed, s.lastStreaming = true, w.now
		w.storeWAL(h, r)
		h.store.prune(s.retention.Everywhere)
	case w.chance(1):
		s.stream = nil
	}
}

// promiseTerm records the term of an assignment. A real store rejects an earlier one, so no leader may assign that.
func (h *host) promiseTerm(term uint64) {
	if term < h.store.promised {
		h.w.violation("S4: the WAL store of %s is assigned term %d after term %d", h.name, term, h.store.promised)
	}
	h.store.promised = term
}

func (s *walStore) prune(upTo pg.LSN) {
	if upTo = min(upTo, s.End); upTo > s.Start {
		s.Start = (upTo - 1) / segmentSize * segmentSize
	}
}

func (d *disk) timelineHistory() pg.TimelineHistory {
	h := pg.TimelineHistory{Timeline: d.timeline()}
	for i, next := range d.history[1:] {
		h.Ancestors = append(h.Ancestors, pg.Switchpoint{Timeline: d.history[i].timeline, LSN: lsn(next.at)})
	}
	return h
}

// servesStore reports whether the host's server accepts the connection of a witness.
func (h *host) servesStore(witness *host, a state.Assignment) bool {
	slot := h.disk.slots[a.Upstream().Slot]
	switch {
	case !h.server.writable(), slot == nil, slot.lost:
		return false
	case h.disk.systemID != a.SystemID, h.disk.timeline() != a.Receive().Timeline:
		return false
	}
	return h.server.accepts(witness.addr, a.TLS >= state.TLSVerified) &&
		parseNumber(h.server.settings[pgconf.PortSetting]) == uint64(a.Upstream().Port)
}

// connectStore connects the host's WAL store to its upstream, if that server accepts it and still has the WAL that it
// needs.
func (w *World) connectStore(h *host) {
	a := h.ramd.wal.assignment
	store := &h.store
	retention := h.ramd.wal.retention
	up := w.byAddress[a.Upstream().Host]
	if !w.soon(30) || !h.connectsTo(up) || !up.servesStore(h, a) {
		return
	}
	primary := pg.WALSource{
		SystemID: a.SystemID, Generation: a.Receive().Generation, History: up.disk.timelineHistory(),
		End: lsn(up.disk.flushed), SegmentSize: segmentSize,
	}
	next, err := store.Resume(primary, retention)
	if err != nil || next.End < lsn(up.disk.oldest)/segmentSize*segmentSize {
		return
	}
	if w.mutation.StartWithGap {
		next.Start, next.End = primary.End, primary.End
	}
	x := &sender{
		standby: h.name, application: pg.ApplicationName(h.name), slot: up.disk.slots[a.Upstream().Slot],
		syncNames: up.server.syncNames(), toStore: true,
	}
	if w.mutation.KeepFlushPosition {
		x.flush = recordsBefore(store.End)
	}
	kept, n := store.disk.wal, recordsBefore(next.End)
	if next.Start == next.End {
		kept = up.disk.wal
	}
	if n > 0 && kept[n-1] != up.disk.wal[n-1] {
		w.violation("witness %s streams from %s, but their WAL differs before %s", h.name, up.name, next.End)
	}
	w.logf("%s: the WAL store connects to %s with %+v", h.name, up.name, next)
	store.StoredWAL, store.disk = next, disk{wal: slices.Clip(kept[:n]), history: slices.Clip(up.disk.history)}
	up.server.senders = append(slices.DeleteFunc(up.server.senders, func(o *sender) bool { return o.standby == h.name }), x)
	if w.mutation.CountTwice {
		up.server.senders = append(up.server.senders, x)
	}
	h.ramd.wal.stream = &receiver{from: up, server: up.server, sender: x}
}

// storeWAL writes the WAL that has arrived, and randomly flushes and confirms it.
func (w *World) storeWAL(h *host, r *receiver) {
	if h.slow && !w.chance(2) {
		return
	}
	s, d := &h.store, &h.store.disk
	if sent := min(r.sender.sent, r.from.disk.flushed); sent > len(d.wal) {
		d.wal = append(d.wal, r.from.disk.wal[len(d.wal):sent]...)
	}
	if w.soon(70) {
		s.End = lsn(len(d.wal))
	}
	confirmed := recordsBefore(s.End)
	if w.mutation.ConfirmBeforeFlush {
		confirmed = len(d.wal)
	}
	if s.Complete() && w.soon(80) {
		if h.ramd.wal.unused {
			h.ramd.wal.unused = false
			w.spoolsUsed++
		}
		r.sender.replies = append(r.sender.replies, reply{confirmed, w.now + w.delay(0, 2), false})
	}
}

// storeReceivesFrom reports whether the host's WAL store is connected to a WAL sender.
func (h *host) storeReceivesFrom(x *sender) bool {
	return h.ramd != nil && h.ramd.wal.stream != nil && h.ramd.wal.stream.sender == x
}

// servedStore returns the host whose store the ramd of h serves on its socket, or nil.
func (w *World) servedStore(h *host) *host {
	switch {
	case !h.responsive():
	case h.ramd.wal.assignment.Data.Spooled():
		return h
	case h.ramd.assignment.FetchesFromWitness():
		from := w.byName[h.ramd.assignment.Duty.Replay.FetchFrom]
		if from.responsive() && from.ramd.wal.assignment.Duty.Kind == state.DutySeal && w.connected(h.name, from.name) {
			return from
		}
	}
	return nil
}

// fetchFromRamd advances a standby whose upstream is the socket of its own ramd.
func (w *World) fetchFromRamd(h *host) {
	from, d := w.servedStore(h), &h.disk
	if from == nil || !w.soon(30) || !from.store.Continues(d.timeline(), lsn(len(d.wal))) {
		return
	}
	w.fetch(h, &from.store.disk, min(recordsBefore(from.store.End), len(d.wal)+1+w.random.IntN(50)), from.name)
}

func (h *host) reportWALStore(r *state.Report) {
	s := &h.ramd.wal
	if s.assignment.Data.Spooled() {
		r.Spool = state.NewSpoolReport(s.assignment.Serial, h.store.StoredWAL, s.unused)
	}
	if !s.assignment.HasWALStore() {
		return
	}
	store := &state.WALStoreReport{WAL: h.store.StoredWAL}
	if r.WALStore, r.AppliedSerial = store, s.assignment.Serial; s.streamed {
		r.ColdStartID = ""
	}
	switch {
	case s.assignment.Duty.Kind == state.DutySeal:
		store.State = state.StoreIdle
	case h.diskFull:
		store.State = state.StoreFailed
	case s.stream != nil && h.store.Complete():
		store.State, store.Upstream = state.StoreStreaming, *s.assignment.Upstream()
	case s.stream != nil:
		store.State, store.Upstream = state.StoreCatchingUp, *s.assignment.Upstream()
	case h.w.now-s.lastStreaming > state.StreamLossLimit:
		store.State = state.StoreDisconnected
	default:
		store.State = state.StoreConnecting
	}
}

// checkCopies checks that a write which a WAL store has confirmed is flushed on as many other hosts as commits wait
// for.
func (w *World) checkCopies(primary *host, x *sender, upTo int) {
	byWitness := func(o *sender) bool { return o.flush >= upTo && o.toStore }
	i := slices.IndexFunc(primary.server.senders, byWitness)
	if i < 0 || w.dataLost || primary.name != w.Record.Primary {
		return
	}
	witness := primary.server.senders[i].standby
	for _, at := range primary.server.waiting {
		if at > upTo {
			return
		}
		a, copies := ack{id: primary.disk.wal[at-1].id, at: at}, 0
		for _, h := range w.hosts {
			if h != primary && h.has(a) || h.store.has(a) {
				copies++
			}
		}
		if copies < x.syncNames.K {
			w.violation("S2: %s confirms write %d at %s, which only %d other hosts have", witness, a.id, lsn(at), copies)
		}
	}
}
