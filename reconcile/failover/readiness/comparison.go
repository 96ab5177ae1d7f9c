package readiness

import (
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// comparison is the part of a path's history by which a Meter compares the path that carries commits with the paths to
// its possible successors.
//
// The history of a single path cannot show that a successor is better. A path that is first watched during a fault takes
// the delay for its usual round trip, and its first few probes escape a loss of packets by chance.
type comparison struct {
	// roundTrip is the kernel's latest estimate; zero if none is known.
	roundTrip time.Duration
	// responseTime is the duration of the latest probe that had a response, and at least roundTrip. The kernel's estimate
	// is an average, and so shows a new delay only after several probes.
	responseTime time.Duration
	// hasResponded is set once a probe has had a response since the path was last not watched.
	hasResponded bool
	// wasSlow is set from a round trip above the path's limit until the path has no disturbed response left.
	wasSlow bool
	// lead is the number of consecutive failures of the path that carries commits at which this path did better.
	lead int
}

// compare adds a probe of p to the comparison. failed is set if the probe was lost or disturbed. If p leads to the
// primary or to the endpoint's pooler, each failure updates the lead of the paths to the possible successors: the
// number of consecutive failures of p at which such a path did better.
func (m *Meter) compare(p *measuredPath, probe Probe, failed bool) {
	if probe.RoundTrip > 0 {
		p.roundTrip = probe.RoundTrip
	}
	if probe.Outcome == Answered || probe.Outcome == Refused {
		p.hasResponded = true
		p.responseTime = max(probe.RoundTrip, probe.Ended.Sub(probe.Sent))
	}
	if countTrue(p.disturbed) == 0 {
		p.wasSlow = false
	}
	if !failed {
		return
	}
	p.wasSlow = p.wasSlow || m.isSlow(p)
	p.lead = 0
	for _, successor := range m.paths {
		if !successor.mayReplace(p) {
			continue
		}
		if m.doesBetter(successor, p) {
			successor.lead++
		} else {
			successor.lead = 0
		}
	}
}

// mayReplace reports whether p leads to a possible successor of the service that current leads to.
func (p *measuredPath) mayReplace(current *measuredPath) bool {
	return current.CarriesCommits && !p.CarriesCommits && p.Service == current.Service
}

func (m *Meter) isSlow(p *measuredPath) bool { return p.roundTrip > m.roundTripLimit(p) }

// doesBetter reports whether the path to a successor passes the measurement that the current path has just failed.
func (m *Meter) doesBetter(successor, current *measuredPath) bool {
	if !successor.hasResponded || successor.hasFailed() {
		return false
	}
	if !m.isSlow(current) {
		// The current path has failed by a loss rather than by its round trip, so a probe that has passed suffices.
		return true
	}
	// The round trips themselves are compared, because the successor's usual one may date from this fault.
	return successor.responseTime+minLateness <= current.roundTrip
}

// lacksLead reports whether a path is compared with a lossy or slow one, and has not done better for long enough. The lead
// grows only while the current path still fails, so it is not gained when a fault ends on all paths at once.
//
// The current path leads to the primary or to the endpoint's pooler. A successor's lead is the number of consecutive
// failures of the current path at which the successor's path did better.
func (m *Meter) lacksLead(successor *measuredPath) bool {
	// The first failure only begins the comparison, so a sound path has this lead as soon as the current one is lossy.
	needed := lossyAt - 1
	if !successor.LogsIn {
		needed = minRun // a handshake is made only every few seconds
	}
	if successor.lead >= needed {
		return false
	}
	for _, current := range m.paths {
		if !successor.mayReplace(current) {
			continue
		}
		switch m.ownQualityOf(current) {
		case state.PathLossy:
			return true
		case state.PathSuspect:
			// The leader acts on the first doubt of a witness, which has too few probes for a verdict.
			if current.wasSlow {
				return true
			}
		}
	}
	return false
}
