package sim

import (
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/state"
)

const (
	// verdictLifetime is how long after its end a fault may still cost a primary its role. A blocked path is probed only
	// every state.PathProbeInterval, and its result must then reach the leader.
	verdictLifetime = state.PathProbeInterval + 5*time.Second
	// noticeableDelay is the least difference between two round trips from which clients suffer.
	noticeableDelay = 100 * time.Millisecond
	// stalledCommit is the time after which a commit counts as stalled. It exceeds every simulated round trip.
	stalledCommit = 2 * time.Second
	// backendSuspension is how long the backends of a ramd stay suspended.
	backendSuspension = 15 * time.Second
)

// slowDownNetwork gives every link the same round trip.
func (w *World) slowDownNetwork(roundTrip time.Duration) {
	w.logf("FAULT all links have a round trip of %s", roundTrip)
	for _, h := range w.hosts {
		h.latency = roundTrip / 2
	}
}

// slowDownLinks adds a delay to the round trips of one host.
func (w *World) slowDownLinks(h *host, delay time.Duration) {
	w.logf("FAULT %s: its packets are delayed by %s", h.name, delay)
	h.latency += delay
}

// latency returns the delay of a packet, apart from retransmissions.
func (w *World) latency(from, to string) time.Duration {
	if from == to {
		return 0
	}
	return w.byName[from].latency
}

func (w *World) roundTrip(a, b string) time.Duration { return w.latency(a, b) + w.latency(b, a) }

// suspendBackends suspends the backends of the sessions that ramd has open on its server. Clients are not affected. Only
// the real loops have such sessions.
func (w *World) suspendBackends(h *host) {
	w.logf("FAULT %s: the backends of its ramd are suspended", h.name)
	h.backendsSuspendedAt = w.now
}

// noteReasonToReplace records whether there is a reason to take the role from the primary now. It uses the true state of
// the World, and none of ram's observations.
func (w *World) noteReasonToReplace(primary string) {
	p := w.byName[primary]
	if p == nil || w.isAboutToFail(p) || w.servesWorseThanAStandby(p) {
		w.replaceableAt = w.now
	}
}

// isAboutToFail reports whether the clients of a primary cannot commit, or soon will not.
func (w *World) isAboutToFail(p *host) bool {
	s := p.server
	switch {
	case !p.isRunning(), !s.writable(), !s.postmaster, s.hung, s.suspended:
		return true
	case !p.responsive(), p.probeFault != probesWork:
		return true // its health checks fail
	case p.diskFull, p.ioErrors, !w.inSpec(p):
		return true
	}
	return len(s.waiting) > 0 && w.now-p.disk.wal[s.waiting[0]-1].at > w.longestTolerableCommit()
}

// longestTolerableCommit returns stalledCommit, unless the spec tolerates only a shorter stall. That limit is a lease since
// the last confirmation, and the first commit that waits begins a little later.
func (w *World) longestTolerableCommit() time.Duration {
	return min(stalledCommit, w.Record.Timeouts().Lease*9/10)
}

// servesWorseThanAStandby reports whether the clients of a primary suffer from a fault that a successor does not share.
func (w *World) servesWorseThanAStandby(p *host) bool {
	if w.lossPercent > 0 {
		return true // a loss of whole messages can make a primary appear dead
	}
	return slices.ContainsFunc(w.hosts, func(other *host) bool {
		if other == p {
			return false
		}
		if w.hasFaultyLink(p, other) {
			return true
		}
		if p.cannotFork && !other.cannotFork {
			return true
		}
		return p.latency >= other.latency+noticeableDelay
	})
}

// hasFaultyLink reports whether packets between two hosts are blocked or lost, in either direction.
func (w *World) hasFaultyLink(a, b *host) bool {
	if len(w.blocked)+len(w.lossy)+len(w.firewalled) == 0 {
		return false
	}
	for _, link := range [][2]string{{a.name, b.name}, {b.name, a.name}} {
		if w.blocked[link] || w.lossy[link] > 0 {
			return true
		}
		for _, service := range []state.Service{state.ServiceReplication, state.ServiceAPI} {
			if w.firewalled[connection{link[0], link[1], service}] {
				return true
			}
		}
	}
	return false
}

// checkReplacementIsNeeded checks the rule for running hosts in ARCHITECTURE.md, when a failover or a switchover begins.
func (w *World) checkReplacementIsNeeded(before *state.Record, f state.Failover) {
	if before.Failover != nil || f.Reason == failover.ReasonRequested {
		return
	}
	w.noteReasonToReplace(before.Primary)
	if soundFor := w.now - w.replaceableAt; soundFor > verdictLifetime {
		w.violation("running host: %s loses the primary role, although no standby would have served its clients better "+
			"for %s: %s", f.OldPrimary, soundFor, f.Reason)
	}
}
