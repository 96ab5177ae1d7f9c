package readiness

import (
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// Path is a port of another node, to which a node measures the network.
type Path struct {
	state.Link
	Host string
	Port int
	// CarriesCommits is set for the primary's PostgreSQL, and for the pooler that holds the endpoint.
	CarriesCommits bool
	// Virtual is set if Host is the endpoint's virtual address.
	Virtual bool
}

// Paths returns the paths that a node measures, in the order of the spec: those to PostgreSQL on the other data nodes
// and, with a pooled endpoint, to their poolers. The holder's pooler has a second path, through the virtual address. Both
// ends are in the active site, because only those carry commits.
func Paths(rec *state.Record, node string) (paths []Path) {
	if rec.Spec == nil || rec.Passive(node) {
		return nil
	}
	primary := rec.Primary
	if rec.Failover != nil {
		primary = rec.Failover.OldPrimary // a switchover still needs its WAL
	}
	servers := mesh{rec: rec}
	for _, n := range rec.Spec.Nodes {
		if n.Name == node || rec.Passive(n.Name) || !servers.hasManagedServer(n.Name) {
			continue
		}
		server := rec.Assignments[n.Name].Server
		paths = append(paths, Path{
			Link: state.Link{To: n.Name, Service: state.ServiceReplication},
			Host: server.Host, Port: server.Port, CarriesCommits: n.Name == primary,
		})
		if !rec.Spec.EndpointIsPooled() {
			continue
		}
		holds := n.Name == rec.Endpoint.Node
		pooler := Path{
			Link: state.Link{To: n.Name, Service: state.ServicePooler},
			Host: server.Host, Port: rec.Spec.Pooler.Port, CarriesCommits: holds,
		}
		paths = append(paths, pooler)
		if address := rec.Spec.Endpoint.AddressIn(n.Site); holds && address.IsValid() {
			pooler.Host = address.String()
			pooler.Virtual = true
			paths = append(paths, pooler)
		}
	}
	return paths
}

const (
	// minRun is the least number of probes that make a path blocked. Two may span a long time only because this process
	// was suspended.
	minRun = 3
	// lossWindow and cleanPeriod are multiples of failover.detect. Losses are counted within lossWindow, and are
	// forgotten after cleanPeriod without one.
	lossWindow  = 10
	cleanPeriod = 3
	// lossyAt is the number of separate losses at which a path is lossy. Consecutive losses count once, so that stalls
	// do not add up. A path that drops 3% of its packets reaches this number, and one that drops 20% does so within a
	// third of the window. It stays lossy down to lossyUntil.
	lossyAt, lossyUntil = 10, 3
	// minLateness is the least delay, beyond a path's fastest round trip, at which a probe counts as lost.
	minLateness = 100 * time.Millisecond
	// newRouteAfter is the time after which a path that always responds late is taken to have a new usual round trip.
	newRouteAfter = time.Hour
	// probation is how long a path is still probed after it was last poor, because a low rate of loss has gaps.
	probation = 10 * time.Minute
)

// Probe is the result of one attempt to connect over a path.
type Probe struct {
	Sent time.Time
	// Lost is set if there was no response, or only after a retransmission.
	Lost bool
	// Refused is set if the response was a refusal.
	Refused bool
	// RoundTrip is the time until the response; zero if it is unknown.
	RoundTrip time.Duration
}

// Meter decides when the paths of one node are probed, and derives their quality from the results. See pace for the rate
// of the probes.
//
// All times are readings of one monotonic clock (S5). The zero Meter has no paths. It is not safe for concurrent use.
type Meter struct {
	timeouts state.Timeouts
	paths    []*measuredPath
	// virtualPoorAt is when the virtual address was last poor on a previous holder, or has lost a probe soon after that.
	virtualPoorAt time.Time
	// roundAt is the time of the last regular probes. All paths have them together, so that the end of a fault shows on
	// all of them at once.
	roundAt time.Time
	// retransmittedAt is when this host last retransmitted a segment. heavy has the latest samples of RecordSegments,
	// newest first; see heavyShare.
	retransmittedAt time.Time
	heavy           [keptSamples]bool
}

// measuredPath is a path with its recent probes.
type measuredPath struct {
	Path
	probes   []Probe // in the order in which they were sent
	lastSent time.Time
	fastest  time.Duration // the shortest round trip so far; zero if none is known
	quality  state.PathQuality
	// timelyAt is when the last probe that was not lost was sent, and poorAt the last one that left the path poor.
	timelyAt, poorAt time.Time
	// lossAt is when the latest run of lost probes began, and previousLossAt the run before it.
	lossAt, previousLossAt time.Time
	// replenishedAt is when the path has all its spare probes again.
	replenishedAt time.Time
}

// SetPaths replaces the paths and the timeouts. A path keeps its history unless its address has changed.
func (m *Meter) SetPaths(paths []Path, timeouts state.Timeouts) {
	measured := make([]*measuredPath, len(paths))
	for i, p := range paths {
		measured[i] = m.find(p)
		if measured[i] == nil {
			measured[i] = &measuredPath{}
		}
		measured[i].Path = p
	}
	for _, p := range m.paths {
		isRemoved := !slices.Contains(measured, p)
		if p.Virtual && isRemoved && p.poorAt.After(m.virtualPoorAt) {
			m.virtualPoorAt = p.poorAt
		}
	}
	m.paths = measured
	m.timeouts = timeouts
}

// find returns the path with the same link and address, or nil.
func (m *Meter) find(p Path) *measuredPath {
	for _, known := range m.paths {
		if known.Link == p.Link && known.Host == p.Host && known.Port == p.Port {
			return known
		}
	}
	return nil
}

// Timeout returns the time after which a probe without a response is lost.
func (m *Meter) Timeout() time.Duration { return max(m.timeouts.Detect/2, 3*minLateness) }

// shorter returns the shorter of two intervals, of which zero stands for none.
func shorter(a, b time.Duration) time.Duration {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}

// Record adds the result of a probe, and reports whether the quality of its path has changed. Results may arrive in any
// order. It ignores a path that SetPaths has removed.
func (m *Meter) Record(path Path, probe Probe) (changed bool) {
	p := m.find(path)
	if p == nil {
		return false
	}
	if p.Virtual && m.mayFollowAddress(p, probe) {
		return false
	}
	if !probe.Lost && probe.RoundTrip > 0 {
		if p.quality == state.PathBlocked && probe.Sent.Sub(p.timelyAt) >= newRouteAfter {
			p.fastest = 0
		}
		p.fastest = shorter(p.fastest, probe.RoundTrip)
		probe.Lost = probe.RoundTrip-p.fastest > max(m.timeouts.Detect/10, minLateness)
	}
	if !probe.Lost {
		p.timelyAt = probe.Sent
	}
	i, _ := slices.BinarySearchFunc(p.probes, probe.Sent, func(q Probe, sent time.Time) int { return q.Sent.Compare(sent) })
	p.probes = slices.Insert(p.probes, i, probe)
	if beginsRun := probe.Lost && (i == 0 || !p.probes[i-1].Lost); beginsRun {
		p.previousLossAt = p.lossAt
		p.lossAt = probe.Sent
	}
	p.probes = sentWithin(p.probes, max(lossWindow*m.timeouts.Detect, 2*m.blockedAfter(), minRun*state.PathProbeInterval))

	before := p.quality
	p.quality = m.qualityOf(p.probes, before)
	if p.quality.Poor() {
		p.poorAt = probe.Sent
	}
	if p.quality == state.PathGood && !probe.Refused {
		p.probes = sentWithin(p.probes, 0)
	}
	return p.quality != before
}

// mayFollowAddress reports whether a probe of the virtual address must be ignored, because its fault may follow the address
// to any holder. A firewall may admit only applications to it, so it counts once it has accepted a probe. After it was poor
// on another holder, it counts once it has lost no probe for the time of a probation.
func (m *Meter) mayFollowAddress(p *measuredPath, probe Probe) bool {
	failed := probe.Lost || probe.Refused
	onProbation := probe.Sent.Sub(m.virtualPoorAt) < probation
	if onProbation && failed {
		m.virtualPoorAt = probe.Sent
	}
	isUnproven := p.timelyAt.IsZero()
	return onProbation || failed && isUnproven
}

// blockedAfter returns how long a path must lose every probe to count as blocked. It leaves time for a failover within
// two leases, and exceeds any stall that the heartbeats tolerate.
func (m *Meter) blockedAfter() time.Duration { return max(m.timeouts.Lease*3/5, 2*m.timeouts.Detect) }

// qualityOf judges the probes of a path, of which there is at least one.
func (m *Meter) qualityOf(probes []Probe, before state.PathQuality) state.PathQuality {
	if m.endsWith(probes, func(p Probe) bool { return p.Refused }) {
		return state.PathRefused
	}
	if lost, _ := countLosses(sentWithin(probes, cleanPeriod*m.timeouts.Detect)); lost == 0 {
		return state.PathGood
	}
	if m.endsWith(probes, func(p Probe) bool { return p.Lost }) {
		return state.PathBlocked
	}
	window := sentWithin(probes, lossWindow*m.timeouts.Detect)
	lost, separate := countLosses(window)
	staysLossy := before == state.PathLossy && separate >= lossyUntil
	// So few probes get through that the losses are hardly ever separate.
	losesNearlyAll := separate >= lossyUntil && 10*lost >= 9*len(window)
	if separate >= lossyAt || staysLossy || losesNearlyAll {
		return state.PathLossy
	}
	return state.PathSuspect
}

// endsWith reports whether the latest probes have all matched for blockedAfter.
func (m *Meter) endsWith(probes []Probe, matches func(Probe) bool) bool {
	var run []Probe
	for i := len(probes) - 1; i >= 0 && matches(probes[i]); i-- {
		run = probes[i:]
	}
	return len(run) >= minRun && run[len(run)-1].Sent.Sub(run[0].Sent) >= m.blockedAfter()
}

// sentWithin returns the probes that were sent at most the given time before the last one.
func sentWithin(probes []Probe, period time.Duration) []Probe {
	last := probes[len(probes)-1].Sent
	return probes[slices.IndexFunc(probes, func(p Probe) bool { return last.Sub(p.Sent) <= period }):]
}

// countLosses returns the number of lost probes, and of runs of consecutive ones.
func countLosses(probes []Probe) (lost, separate int) {
	for i, p := range probes {
		if !p.Lost {
			continue
		}
		lost++
		if i == 0 || !probes[i-1].Lost {
			separate++
		}
	}
	return lost, separate
}

// Results returns state.Report.Paths. A link with two paths has the quality of the first that is poor or refused, and is
// otherwise suspect if either is.
func (m *Meter) Results() (results []state.PathResult) {
	for _, p := range m.paths {
		if p.quality == state.PathGood {
			continue
		}
		i := slices.IndexFunc(results, func(r state.PathResult) bool { return r.Link == p.Link })
		switch {
		case i < 0:
			results = append(results, state.PathResult{Link: p.Link, Quality: p.quality})
		case results[i].Quality == state.PathSuspect:
			results[i].Quality = p.quality
		}
	}
	return results
}

// minSaturatedRate is the least traffic, in bytes per second, that can saturate a network.
const minSaturatedRate = 1 << 20

// TrafficSample holds counters of a host that only grow, unless an interface is removed.
type TrafficSample struct {
	At time.Time // on the monotonic clock
	// Bytes were sent and received.
	Bytes uint64
	// Overflows is the number of connection requests that were dropped because a server's queue was full.
	Overflows uint64
}

// Traffic determines whether a load saturates the network of a host, or its servers' queues of new connections. A
// saturated link drops and delays packets like a faulty one, but carries about as much as it ever has, whereas TCP over a
// faulty one collapses. The zero Traffic has no samples. It is not safe for concurrent use.
type Traffic struct {
	last        TrafficSample
	peak        float64 // bytes per second
	saturatedAt time.Time
}

// Add records the next sample.
func (t *Traffic) Add(s TrafficSample) {
	last := t.last
	t.last = s
	if last.At.IsZero() || !s.At.After(last.At) || s.Bytes < last.Bytes {
		return
	}
	rate := float64(s.Bytes-last.Bytes) / s.At.Sub(last.At).Seconds()
	t.peak = max(t.peak, rate)
	if rate >= max(t.peak/2, minSaturatedRate) || s.Overflows > last.Overflows {
		t.saturatedAt = s.At
	}
}

// Saturated returns state.Report.Saturated. It stays set until the paths have had time to become good again.
func (t *Traffic) Saturated(now time.Time, detect time.Duration) bool {
	return !t.saturatedAt.IsZero() && now.Sub(t.saturatedAt) < (cleanPeriod+2)*detect
}
