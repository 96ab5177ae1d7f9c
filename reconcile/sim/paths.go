package sim

import (
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/failover/readiness"
	"github.com/ramhq/ram/reconcile/state"
)

// pathProbes is the state of a ramd's probes of the network, as in links.PathMonitor.
type pathProbes struct {
	meter readiness.Meter
	rec   *state.Record // from which the meter has its paths
	// due is when the meter is next asked for probes, on the host's clock.
	due     time.Duration
	pending []pendingProbe
	// changes counts the changes of the quality of a path.
	changes int
	// sampleDue is when the meter next gets the host's retransmissions.
	sampleDue time.Duration
}

// pendingProbe is a probe whose result is known to the host at a later time on its clock.
type pendingProbe struct {
	path   readiness.Path
	result readiness.Probe
	endsAt time.Duration
}

// MeasurePaths makes the ramds probe the network from now on. Otherwise they report every path as good.
func (w *World) MeasurePaths() { w.measuresPaths = true }

// probePaths records the probes of a host that have ended, and sends those that are due.
func (h *host) probePaths() {
	p, now := &h.ramd.paths, h.clock()
	if rec := h.appliedRecord(); rec != p.rec {
		p.meter.SetPaths(readiness.Paths(rec, h.name), rec.Timeouts())
		p.rec = rec
		p.due = now
	}
	p.pending = slices.DeleteFunc(p.pending, func(probe pendingProbe) bool {
		hasEnded := probe.endsAt <= now
		if hasEnded && p.meter.Record(probe.path, probe.result) {
			p.changes++
			p.due = now
		}
		return hasEnded
	})
	if now >= p.sampleDue {
		h.sampleSegments()
		p.sampleDue = now + time.Second
		p.due = now
	}
	if now < p.due {
		return
	}
	paths, wait := p.meter.TakeDue(h.now())
	p.due = now + wait
	for _, path := range paths {
		probe := pendingProbe{path: path, result: readiness.Probe{Sent: h.now()}, endsAt: now}
		if h.losesProbe(path.Link) {
			probe.result.Lost = true
			probe.endsAt += p.meter.Timeout()
		}
		p.pending = append(p.pending, probe)
	}
}

// sampleSegments passes a second of established connections to the meter. It has a few segments on each path that carries
// commits.
func (h *host) sampleSegments() {
	const segments = 5
	var sent, retransmitted float64
	for _, path := range readiness.Paths(h.ramd.paths.rec, h.name) {
		if !path.CarriesCommits && h.name != h.ramd.paths.rec.Primary {
			continue
		}
		for range segments {
			sent++
			if h.losesProbe(path.Link) {
				retransmitted++
			}
		}
	}
	h.ramd.paths.meter.RecordSegments(h.now(), sent, retransmitted)
}

// losesProbe decides whether a probe gets no response. The kernel responds even if the host's processes are suspended.
func (h *host) losesProbe(l state.Link) bool {
	w := h.w
	cut := w.blocked[[2]string{h.name, l.To}] || w.blocked[[2]string{l.To, h.name}]
	if cut || !w.byName[l.To].up || w.firewalled[connection{h.name, l.To, l.Service}] {
		return true
	}
	return w.lossDelay(h.name, l.To, w.random)+w.lossDelay(l.To, h.name, w.random) > 0
}
