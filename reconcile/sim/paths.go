package sim

import (
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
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
	results []state.PathResult
	// arrivals has the time at which the response to each pending exchange arrives, unless the path is cut.
	arrivals map[state.Link]time.Duration
}

// pendingProbe is a probe whose result is known to the host at a later time on its clock.
type pendingProbe struct {
	check  readiness.Check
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
		if hasEnded {
			probe.result.Ended = h.now()
			p.meter.Record(probe.check, probe.result)
			p.due = now
		}
		return hasEnded
	})
	if now < p.due {
		return
	}
	checks, wait := p.meter.TakeDue(h.now())
	p.due = now + wait
	for _, check := range checks {
		result, took := h.perform(check)
		result.Sent = h.now()
		p.pending = append(p.pending, pendingProbe{check, result, now + took})
	}
	if results := p.meter.Results(); !slices.Equal(results, p.results) {
		p.results = results
		p.changes++
	}
}

// perform returns the result of a check, and its duration. The kernel responds even if the host's processes are suspended.
func (h *host) perform(c readiness.Check) (_ readiness.Probe, took time.Duration) {
	w, p, target := h.w, &h.ramd.paths, h.w.byName[c.To]
	cut := w.blocked[[2]string{h.name, c.To}] || w.blocked[[2]string{c.To, h.name}]
	isPartitioned := target != h && cut
	if isPartitioned || !target.up || w.firewalled[connection{h.name, c.To, c.Service}] {
		return readiness.Probe{Outcome: readiness.Lost}, c.Timeout
	}
	roundTrip := w.roundTrip(h.name, c.To)
	lossDelay := w.lossDelay(h.name, c.To, w.random) + w.lossDelay(c.To, h.name, w.random)
	took = roundTrip + lossDelay
	retransmitted := lossDelay > 0
	if arrival, isPending := p.arrivals[c.Link]; isPending && !c.Connects {
		took = max(arrival-h.clock(), tick)
		retransmitted = true
	}
	switch {
	case took > c.Timeout && !c.Connects:
		if p.arrivals == nil {
			p.arrivals = map[state.Link]time.Duration{}
		}
		p.arrivals[c.Link] = h.clock() + took
		return readiness.Probe{Outcome: readiness.Lost}, c.Timeout
	case took > c.Timeout, retransmitted && !c.LogsIn:
		return readiness.Probe{Outcome: readiness.Lost}, c.Timeout
	case c.Connects && c.LogsIn && target.cannotFork:
		return readiness.Probe{Outcome: readiness.Failed, Error: pg.CannotFork}, took
	}
	delete(p.arrivals, c.Link)
	return readiness.Probe{Outcome: readiness.Answered, Retransmitted: retransmitted, RoundTrip: baseRoundTrip + roundTrip}, took
}

// baseRoundTrip is what the kernel measures on a link without a delay.
const baseRoundTrip = time.Millisecond

// reportPaths returns state.Report.Paths.
func (h *host) reportPaths() []state.PathResult {
	mutation := h.w.mutation
	return slices.DeleteFunc(h.ramd.paths.meter.Results(), func(p state.PathResult) bool {
		if p.To == h.w.Record.Primary {
			return false
		}
		if mutation.NoComparison {
			return !p.Quality.Poor()
		}
		return mutation.OnlyPathsToPrimary
	})
}

// limitProcesses makes the server of a host reject new clients. Its replication continues.
func (w *World) limitProcesses(h *host) {
	w.logf("FAULT %s: PostgreSQL cannot fork for new clients", h.name)
	h.cannotFork = true
}
