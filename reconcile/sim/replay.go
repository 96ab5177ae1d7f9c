package sim

import (
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
)

// replayFaults returns the faults that make replayed WAL fall behind received WAL.
func replayFaults() []faultKind {
	return []faultKind{
		{ReplayLags, 2, (*World).toggleSlowReplay},
		{ReplayPaused, 2, (*World).togglePause},
		{ReplayHangs, 2, (*World).hangReplay},
		{WALDamaged, 2, (*World).damageWAL},
	}
}

// AllowReplayFaults makes Run inject slow, paused and stuck replay, and damaged WAL on one standby.
func (w *World) AllowReplayFaults() { w.enabledFaults = append(w.enabledFaults, replayFaults()...) }

func (w *World) toggleSlowReplay(h *host) {
	h.slowReplay = !h.slowReplay
	w.logf("FAULT %s: replays slowly: %v", h.name, h.slowReplay)
}

func (w *World) togglePause(h *host) {
	if s := h.server; s != nil && s.running && s.recovery {
		s.paused = !s.paused
		w.logf("FAULT %s: replay is paused: %v", h.name, s.paused)
	}
}

// hangReplay stops the startup process of a standby. Sometimes it hangs again after each restart.
func (w *World) hangReplay(h *host) {
	if s := h.server; s != nil && s.running && s.recovery && s.stuckSince == 0 {
		s.stuckSince, h.replayHangsAgain = w.now, w.chance(30)
		w.logf("FAULT %s: the startup process hangs; also after a restart: %v", h.name, h.replayHangsAgain)
	}
}

func (h *host) repairReplay() {
	if h.replayHangsAgain = false; h.server != nil {
		h.server.stuckSince = 0
	}
}

// stuckFor returns how long the startup process has hung, or zero.
func (s *server) stuckFor(now time.Duration) time.Duration {
	if s.stuckSince == 0 {
		return 0
	}
	return max(now-s.stuckSince, 1)
}

// damageWAL makes one record on a standby's latest timeline unreadable. Usually the record has not been replayed yet.
// Damage to a recently replayed record is rarer, and matters only after a restart.
func (w *World) damageWAL(h *host) {
	s, d := h.server, &h.disk
	runsAsStandby := s != nil && s.running && s.recovery
	if w.dataLost || !runsAsStandby || s.promotedAt != 0 {
		return
	}
	intact := s.replayed
	if w.chance(20) {
		intact -= 10
	}
	intact = max(intact, d.oldest, d.history[len(d.history)-1].at+1)
	if intact >= d.flushed {
		return
	}
	w.loseCopy()
	d.damaged = intact + 1 + w.random.IntN(d.flushed-intact)
	w.logf("FAULT %s: the WAL record before %s is damaged; replay is at %s", h.name, lsn(d.damaged), lsn(s.replayed))
}

// cutAtDamage truncates the WAL before its damaged record.
func (d *disk) cutAtDamage() {
	d.wal, d.flushed, d.damaged = slices.Clip(d.wal[:d.damaged-1]), d.damaged-1, 0
	for len(d.history) > 1 && d.history[len(d.history)-1].at >= d.flushed {
		d.history = d.history[:len(d.history)-1]
	}
}

// replay advances WAL replay on a standby.
func (h *host) replay() {
	s, limit := h.server, h.disk.flushed
	if h.disk.damaged > s.replayed {
		limit = h.disk.damaged - 1
	}
	limit = h.dueUpTo(limit)
	switch {
	case s.paused, s.stuckSince != 0:
	case !h.slowReplay:
		s.replayed = limit
	case h.w.chance(25):
		s.replayed = min(limit, s.replayed+1)
	}
}

// atDamage reports whether replay has failed to read the next record.
func (h *host) atDamage() bool {
	return !h.server.paused && h.server.stuckSince == 0 && h.disk.damaged == h.server.replayed+1
}

// hasIntact reports whether the host has replayed a write, or can replay it.
func (h *host) hasIntact(a ack) bool {
	damaged := h.disk.damaged
	precedesDamage := damaged == 0 || a.at < damaged
	replayedPastDamage := h.server != nil && h.server.replayed >= damaged
	return h.has(a) && (precedesDamage || replayedPastDamage)
}

// probeReplay adds the state of replay to the probe of a standby.
func (h *host) probeReplay(out *pg.Server) {
	s, d := h.server, &h.disk
	out.ReplayLSN, out.ReplayPaused = lsn(s.replayed), s.paused
	if out.ReplayWaitFor = s.stuckFor(h.w.now); out.ReplayWaitFor > 0 {
		out.ReplayWait = pg.ReplayWaitHung
	}
	switch {
	case s.receiver != nil:
	case h.atDamage():
		out.DamagedUpTo = lsn(d.flushed)
	case s.replayed < d.flushed:
		out.ReplayPending = true
	case d.beyondDamage != 0 && s.walComplete:
		out.DamagedUpTo = lsn(d.beyondDamage)
	}
}

// awaitsSnapshot reports whether the host has a standby that works, but accepts no connections.
func (h *host) awaitsSnapshot() bool {
	s := h.server
	if s == nil || !s.recovery || s.overflowed == 0 {
		return false
	}
	return s.overflowed == h.w.overflowed && s.overflowed == h.disk.timeline()
}

// probeWithoutSession returns what the files and processes of such a standby show.
func (h *host) probeWithoutSession() pg.Server {
	end := lsn(h.disk.flushed)
	out := pg.Server{
		State: pg.ServerStarting, Guarded: h.guard != nil, Recovery: true, Timeline: h.disk.timeline(),
		LSN: end, ReplayLSN: end, AllWALRead: true,
	}
	if h.server.receiver != nil {
		out.Receiver = &pg.WALReceiver{Status: "streaming"}
	}
	return out
}
