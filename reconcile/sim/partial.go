package sim

import (
	"errors"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/nodeplan"
)

// partialFaults returns the faults that leave a server or its agent partially working.
func partialFaults() []faultKind {
	return []faultKind{
		{BackendDies, 3, (*World).killBackend},
		{ProbesFail, 2, (*World).failProbes},
		{"probes work", 3, (*World).repairProbes},
	}
}

// AllowPartialFaults makes Run also kill backends and make the agents' probes fail.
func (w *World) AllowPartialFaults() { w.enabledFaults = append(w.enabledFaults, partialFaults()...) }

// probeFault is the part of a host that its agent cannot observe.
type probeFault int

const (
	probesWork probeFault = iota
	filesUnreadable
	serverUnobservable // the files are unreadable too
)

var errProbe = errors.New("input/output error")

func (w *World) failProbes(h *host) {
	h.probeFault = filesUnreadable
	if w.chance(50) {
		h.probeFault = serverUnobservable
	}
	w.logf("FAULT %s: the agent cannot read the data directory; the server's probe fails too: %v",
		h.name, h.probeFault == serverUnobservable)
}

func (w *World) repairProbes(h *host) {
	if h.probeFault != probesWork {
		w.logf("%s: the agent's probes work again", h.name)
		h.probeFault = probesWork
	}
}

// withProbeFault returns the part of a host's state that the agent can observe.
func (h *host) withProbeFault(l nodeplan.HostState) nodeplan.HostState {
	switch h.probeFault {
	case filesUnreadable:
		l.Data = pg.DataDirectory{}
		return l.Partial(errProbe)
	case serverUnobservable:
		return nodeplan.HostState{}.Partial(errProbe)
	}
	return l
}

// killBackend kills one process of a running server. The postmaster terminates the others. It then exits if
// restart_after_crash is off, and otherwise runs crash recovery, which takes up to ten seconds.
func (w *World) killBackend(h *host) {
	s := h.server
	if s == nil || !s.running || !s.postmaster {
		return
	}
	if inTransition := s.stoppedAt != 0 || s.shuttingDown || s.promotedAt != 0; inTransition {
		return
	}
	if s.settings["restart_after_crash"] == "off" {
		w.logf("FAULT %s: a backend is killed, and PostgreSQL exits", h.name)
		h.terminateServer()
		return
	}
	w.logf("FAULT %s: a backend is killed, and PostgreSQL runs crash recovery", h.name)
	h.terminateReceiver()
	for _, o := range w.hosts {
		if o.server != nil && o.server.receiver != nil && o.server.receiver.server == s {
			o.terminateReceiver()
		}
	}
	s.running = false
	s.walComplete = false
	s.senders = nil
	s.waiting = nil
	s.checksumFailures = 0
	s.crashes++
	s.crashedAt = w.now
	s.startedAt = w.now + w.delay(2, 9)
	if w.chance(30) {
		s.startedAt += w.delay(0, 1000)
	}
	s.syncDefined = s.syncNames().K > 0 // the new checkpointer has the current configuration
	if !s.recovery {
		h.disk.controlState = "in crash recovery"
		h.unobservedCrash = h.disk.lastStart
	}
}

// crashRecoveryFor returns pg.Server.CrashRecoveryFor of a server that is not running yet.
func (s *server) crashRecoveryFor(now time.Duration) time.Duration {
	if s.crashes == 0 {
		return 0
	}
	return max(now-s.crashedAt, 1)
}
