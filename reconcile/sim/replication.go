package sim

import (
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

// sender is a walsender. Each one reads synchronous_standby_names independently.
type sender struct {
	standby       string
	application   string
	slot          *slot
	syncNames     pg.SyncNames
	reloadPending bool
	checkedConfig bool // it has read its configuration and processes replies next
	sent          int
	flush         int
	replies       []reply
	gone          bool
	toStore       bool // its client is a WAL witness or a spool
	// stalledUntil is when TCP has delivered the latest lost packet of its connection.
	stalledUntil time.Duration
}

type reply struct {
	flush int
	due   time.Duration
	// diverged is set if the standby's WAL differs from the primary's before that position.
	diverged bool
}

// receiver is a walreceiver.
type receiver struct {
	from     *host
	upstream upstream
	server   *server
	sender   *sender
	// diverged is set if the standby has WAL from beyond the point where the upstream's timeline branched off.
	diverged bool
}

// runStandby advances the startup process and the walreceiver of a standby.
func (w *World) runStandby(h *host) {
	s := h.server
	r := s.receiver
	if r != nil {
		reconfigured := r.upstream != s.upstream && s.stuckSince == 0 // only the startup process acts on that
		upstreamGone := r.from.server != r.server
		if reconfigured || upstreamGone || (!r.server.postmaster && w.soon(20)) {
			h.terminateReceiver()
			return
		}
	}
	switch {
	case r == nil && h.replaysArchive():
		w.fetchFromArchive(h)
	case r == nil && s.upstream.host == "", s.promotedAt != 0: // it has no upstream, or is being promoted
	case r == nil && s.stuckSince != 0: // a stuck startup process starts no walreceiver
	case r == nil && (s.paused || s.replayed < h.disk.flushed): // the startup process replays local WAL first
	case r != nil && h.atDamage():
		h.terminateReceiver()
	case r == nil && s.upstream.host == socketDir:
		w.fetchFromRamd(h)
	case r == nil && s.upstream.slot == "" && !s.upstream.previous:
		w.fetchFromStandby(h)
	case r == nil:
		w.connectReceiver(h)
	case !h.connectsTo(r.from):
		if w.chance(1) {
			h.terminateReceiver()
		}
	default:
		w.receiveWAL(h, r)
	}
}

// terminateReceiver terminates a walreceiver, which first flushes the WAL that it has written.
func (h *host) terminateReceiver() {
	h.disk.flushed, h.server.receiver = len(h.disk.wal), nil
	h.replay()
}

// connectReceiver starts a walreceiver if the upstream accepts it.
func (w *World) connectReceiver(h *host) {
	if !w.soon(30) {
		return
	}
	want := h.server.upstream
	up := w.byAddress[want.host]
	if up == nil || up == h || up.server == nil || !h.connectsTo(up) {
		return
	}
	s := up.server
	slot := up.disk.slots[want.slot]
	admitted := s.accepts(h.addr, want.tls) || want.previous && s.listens()
	if !admitted || s.shuttingDown || s.settings[pgconf.PortSetting] != want.port {
		return
	}
	if slot == nil || slot.lost || !canConnect(&h.disk, &up.disk) {
		return
	}
	x := &sender{standby: h.name, application: h.application(), slot: slot, syncNames: s.syncNames()}
	s.senders = append(slices.DeleteFunc(s.senders, func(o *sender) bool { return o.standby == h.name }), x)
	r := &receiver{from: up, upstream: want, server: s, sender: x, diverged: !canFollow(&h.disk, &up.disk)}
	h.server.receiver = r
	w.checkTree(h)
	if !r.diverged {
		w.checkConnection(h, up)
	}
}

// receiveWAL writes the WAL that has arrived, and randomly flushes it and replies.
func (w *World) receiveWAL(h *host, r *receiver) {
	if h.slow && !w.chance(2) {
		return
	}
	d, up := &h.disk, &r.from.disk
	if r.diverged {
		// PostgreSQL starts streaming at the beginning of a WAL segment, which both servers have. The standby reports
		// everything that it has replayed as flushed before it detects that it cannot continue.
		r.sender.replies = append(r.sender.replies, reply{len(d.wal), w.now + w.delay(0, 2), true})
		if w.soon(50) {
			h.terminateReceiver()
		}
		return
	}
	if sent := min(r.sender.sent, up.flushed); sent > len(d.wal) {
		upTo := sent
		if !w.sequential {
			upTo = len(d.wal) + 1 + w.random.IntN(sent-len(d.wal))
		}
		w.checkConnection(h, r.from)
		d.receive(up, upTo)
	}
	if w.soon(70) {
		d.flushed = len(d.wal)
	}
	if w.soon(80) {
		due := w.now + w.delay(0, 2) + w.roundTrip(h.name, r.from.name)
		r.sender.replies = append(r.sender.replies, reply{d.flushed, due, false})
	}
}

// runWALSender runs half of a walsender's loop: one call reloads the configuration if it has changed, and the next
// processes replies and sends new WAL.
func (w *World) runWALSender(h *host, x *sender) {
	s := h.server
	peer := w.byName[x.standby]
	x.gone = peer.server == nil || peer.server.receiver == nil || peer.server.receiver.sender != x
	x.gone = x.gone && !peer.storeReceivesFrom(x)
	const senderTimeout = 10 * time.Second // ram's wal_sender_timeout; the replies of a dead host never arrive
	nothingInFlight := len(x.replies) == 0 || w.now-x.replies[0].due >= senderTimeout
	if x.gone && nothingInFlight && w.soon(10) {
		s.senders = slices.DeleteFunc(s.senders, func(o *sender) bool { return o == x })
		return
	}
	if w.retransmits(h, x) || !w.soon(70) {
		return
	}
	if !x.checkedConfig {
		if x.reloadPending {
			x.syncNames, x.reloadPending = s.syncNames(), false
		}
		x.checkedConfig = true
		if !w.sequential {
			return
		}
	}
	x.checkedConfig = false
	repliesArrive := w.reaches(x.standby, h.name) && !w.firewalled[connection{x.standby, h.name, state.ServiceReplication}]
	for len(x.replies) > 0 && x.replies[0].due <= w.now && repliesArrive {
		x.flush = max(x.flush, x.replies[0].flush)
		if x.replies[0].diverged {
			w.checkConfirmation(h, x)
		}
		x.slot.keeps = max(x.slot.keeps, x.flush)
		x.replies = x.replies[1:]
	}
	w.acknowledgeFor(h, x)
	x.sent = h.disk.flushed
}

// acknowledgeFor acknowledges the commits that enough members of the walsender's sync set have
// flushed.
func (w *World) acknowledgeFor(h *host, x *sender) {
	if len(h.server.waiting) == 0 || x.syncNames.K == 0 || !slices.Contains(x.syncNames.Members, x.application) {
		return
	}
	var flushed []int
	for _, o := range h.server.senders {
		if slices.Contains(x.syncNames.Members, o.application) {
			flushed = append(flushed, o.flush)
		}
	}
	if len(flushed) < x.syncNames.K {
		return
	}
	slices.Sort(flushed)
	w.checkCopies(h, x, flushed[len(flushed)-x.syncNames.K])
	w.acknowledgeUpTo(h, flushed[len(flushed)-x.syncNames.K])
}

// acknowledgeUpTo acknowledges all waiting commits up to a position.
func (w *World) acknowledgeUpTo(h *host, upTo int) {
	s := h.server
	for len(s.waiting) > 0 && s.waiting[0] <= upTo {
		w.acknowledge(h, s.waiting[0])
		s.waiting = s.waiting[1:]
	}
}
