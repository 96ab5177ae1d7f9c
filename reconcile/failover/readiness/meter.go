package readiness

import (
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// The times between two new connections on a path. A firewall may admit only 30 connections a minute. A good path gets 8
// a minute, and a faulty one at most about 20.
const (
	connectInterval = 7500 * time.Millisecond
	// loggedInterval applies if the server logs each login.
	loggedInterval = 30 * time.Second
	// shortInterval applies while no session measures the path.
	shortInterval = 3 * time.Second
)

const (
	// minRun is the least number of consecutive probes that make a path blocked, or good again. Two probes do not suffice,
	// because this process may have been suspended between them.
	minRun = 3
	// cleanPeriod is the multiple of failover.detect for which a delay keeps a path under suspicion. Meanwhile the path
	// gets fastExchanges exchanges per failover.detect, instead of one.
	cleanPeriod, fastExchanges = 3, 20
	// A path is lossy if the network has disturbed lossyAt of the last lossWindow responses, as a loss of 3% of the
	// packets does. A stall disturbs only one response. The path stays lossy while at least lossyUntil are disturbed.
	lossWindow, lossyAt, lossyUntil = 40, 6, 2
	// minLateness is the least delay, beyond a path's fastest round trip, that counts.
	minLateness = 100 * time.Millisecond
	// newRouteAfter is the time after which a path that always responds late is taken to have a new usual round trip.
	newRouteAfter = time.Hour
	// probation is how long the virtual address must work before a fault can move it a second time.
	probation = 10 * time.Minute
)

// Check is a probe that is due.
type Check struct {
	Path
	// Connects is set for a new connection. Otherwise it is an exchange in the session of the last one.
	Connects bool
	// Timeout limits the wait for the response. The next Check resumes an exchange that has had none.
	Timeout time.Duration
}

// Outcome is how a Check has ended.
type Outcome int

const (
	// Skipped shows nothing about the path, as when there is no session, or its process is slow.
	Skipped Outcome = iota
	// Answered includes the rejection of a login for a reason such as used-up connections.
	Answered
	// Lost is a request or a response that the network has not delivered in time.
	Lost
	// Refused is a connection that the host has refused.
	Refused
	// Failed is a new client that has reached the server, but could not use it.
	Failed
	// Closed is a session that has ended.
	Closed
)

// Probe is the result of a Check.
type Probe struct {
	Outcome Outcome
	// Error is the reason for Failed.
	Error       string
	Sent, Ended time.Time
	// Logged is set for a login that the server has logged.
	Logged bool
	// Retransmitted and RoundTrip come from the kernel, and so do not depend on the load of either host. RoundTrip is zero
	// if it is unknown.
	Retransmitted bool
	RoundTrip     time.Duration
}

// Meter decides when the paths of one node are checked, and derives their quality from the results. A Meter always
// watches the paths that carry commits, and those that are not good. While a path that carries commits is not good, the
// Meter watches all paths, so that the leader can compare the possible successors.
//
// All times are readings of one monotonic clock (S5). The zero Meter has no paths. It is not safe for concurrent use.
type Meter struct {
	timeouts state.Timeouts
	paths    []*measuredPath
	// virtualPoorAt is the beginning of the probation of the virtual address: when the address was last poor on a previous
	// holder, or has lost a probe during a probation.
	virtualPoorAt time.Time
}

// measuredPath is a path with its recent probes.
type measuredPath struct {
	Path
	comparison
	connections, exchanges series
	watched                bool
	// unproven is set until a path that is watched for comparison has its first result; see also mayHaveRecoveredFirst.
	unproven bool
	// closed is set from the end of the path's session until the next attempt to connect.
	closed bool
	// disturbed holds, for the latest responses, whether the network has delayed them.
	disturbed []bool
	lossy     bool
	fastest   time.Duration // the shortest round trip so far; zero if none is known
	// timelyAt is the end of the last probe without a delay, and lateAt the end of the last probe with one.
	timelyAt, lateAt time.Time
	// poorAt is the end of the last probe that left the path poor.
	poorAt time.Time
}

// series is the state of either kind of Check on one path.
type series struct {
	running bool
	sentAt  time.Time
	last    Probe
	// failures counts the consecutive failed probes up to last. failingSince is when the first of those was sent.
	failures     int
	failingSince time.Time
}

// add records a probe as the latest of the series, and updates the run of consecutive failures. A probe that has not
// failed ends the run.
func (s *series) add(probe Probe) {
	// A refusal may only mean that the server is stopped, so it does not add up with other failures.
	continues := s.failures > 0 && (probe.Outcome == Refused) == (s.last.Outcome == Refused)
	switch {
	case !slices.Contains([]Outcome{Lost, Refused, Failed}, probe.Outcome):
		s.failures = 0
	case continues:
		s.failures++
	default:
		s.failures = 1
		s.failingSince = probe.Sent
	}
	s.last = probe
}

// keepsFailing reports whether all probes of a series have failed for blockedAfter.
func (m *Meter) keepsFailing(s series) bool {
	return s.failures >= minRun && s.last.Ended.Sub(s.failingSince) >= m.blockedAfter()
}

// blockedAfter returns how long all probes must fail before a path is blocked. That time permits a failover within two
// leases, and exceeds any stall that the heartbeats tolerate.
func (m *Meter) blockedAfter() time.Duration { return max(m.timeouts.Lease*3/5, 2*m.timeouts.Detect) }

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
		// The virtual address has a new path on each holder, but its probation must outlast the move.
		addressHasMoved := p.Virtual && !slices.Contains(measured, p)
		if addressHasMoved && p.poorAt.After(m.virtualPoorAt) {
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

// Watches reports whether the session of a path is still needed.
func (m *Meter) Watches(path Path) bool {
	p := m.find(path)
	return p != nil && p.watched
}

// Retry makes a new connection to a node due at once, if its paths are watched.
func (m *Meter) Retry(node string) {
	for _, p := range m.paths {
		if p.To == node {
			p.connections.sentAt = time.Time{}
		}
	}
}

// TakeDue returns the checks to begin now, each of which must be passed to Record. It must be called again after wait, and
// after each call of SetPaths, Retry or Record.
func (m *Meter) TakeDue(now time.Time) (due []Check, wait time.Duration) {
	wait = connectInterval
	schedule := func(s *series, interval time.Duration, check Check) {
		switch elapsed := now.Sub(s.sentAt); {
		case s.running:
			// The previous check of this series has not been recorded yet.
		case elapsed < interval:
			wait = min(wait, interval-elapsed)
		default:
			s.running = true
			s.sentAt = now
			due = append(due, check)
		}
	}
	isFaulty := func(p *measuredPath) bool { return m.qualityOf(p) != state.PathGood }
	// While the path to the primary or to the endpoint's pooler is not good, all paths are watched, so that the leader
	// can compare the possible successors.
	compares := slices.ContainsFunc(m.paths, func(p *measuredPath) bool { return p.CarriesCommits && isFaulty(p) })
	timeout := max(m.timeouts.Detect/2, 3*minLateness)
	for _, p := range m.paths {
		if !p.watched {
			// The path may be watched from now on, and has no session and no current result yet.
			p.unproven = compares && !p.CarriesCommits
			p.closed = true
			p.comparison = comparison{}
		}
		p.watched = p.CarriesCommits || compares || isFaulty(p)
		if !p.watched {
			continue
		}
		if !p.LogsIn {
			// The path gets only TCP handshakes, so it has no session for exchanges.
			schedule(&p.connections, m.connectIntervalOf(p), Check{p.Path, true, timeout})
			continue
		}
		// A login depends on the load, and so gets as long as the primary's own test commit.
		schedule(&p.connections, m.connectIntervalOf(p), Check{p.Path, true, m.timeouts.Lease})
		schedule(&p.exchanges, m.exchangeIntervalOf(p, now), Check{p.Path, false, timeout})
	}
	return due, wait
}

// exchangeIntervalOf returns the time between two exchanges in the session of a path.
func (m *Meter) exchangeIntervalOf(p *measuredPath, now time.Time) time.Duration {
	fast := m.timeouts.Detect / fastExchanges
	if m.wasLate(p, now) {
		return fast // a rate of loss needs many probes
	}
	for _, current := range m.paths {
		// A successor's path is probed as often as the current one, because it would otherwise lose fewer probes.
		if p.mayReplace(current) && m.wasLate(current, now) {
			return fast
		}
	}
	return m.timeouts.Detect
}

// wasLate reports whether a path has had a delay within cleanPeriod.
func (m *Meter) wasLate(p *measuredPath, now time.Time) bool {
	return now.Sub(p.lateAt) < cleanPeriod*m.timeouts.Detect
}

// connectIntervalOf returns the time between two new connections on a path.
func (m *Meter) connectIntervalOf(p *measuredPath) time.Duration {
	isOfWitness := !p.LogsIn && p.Service == state.ServiceReplication
	switch {
	case m.keepsFailing(p.connections):
		return connectInterval // a host that is down needs only enough attempts to notice its return
	case isOfWitness, p.closed:
		// No session measures the path, so only new connections do.
		return shortInterval
	case p.connections.failures > 0:
		// The margin ensures that minRun attempts span blockedAfter.
		return min(max(m.blockedAfter(), shortInterval)/(minRun-1)+minLateness, connectInterval)
	case p.connections.last.Logged && p.exchanges.failures == 0:
		// The server logs each login, and the open session shows that the path works.
		return loggedInterval
	}
	return connectInterval
}

// Record adds the result of a check to the history of its path, from which the path's quality follows. It ignores a
// path that SetPaths has removed.
func (m *Meter) Record(check Check, probe Probe) {
	p := m.find(check.Path)
	if p == nil {
		return
	}
	s := &p.exchanges
	if check.Connects {
		s = &p.connections
		p.unproven = m.mayHaveRecoveredFirst(p)
		p.closed = false
	}
	s.running = false
	if p.Virtual && m.mayFollowAddress(p, probe) {
		// A fault of the endpoint's virtual address itself must not count against the node that holds the address.
		return
	}
	// failed is set if the network has lost or disturbed the probe. An error of the server does not count here.
	failed := probe.Outcome == Lost
	switch {
	case probe.Outcome == Closed:
		p.closed = true
	case probe.Outcome == Answered, probe.Outcome == Refused: // a refusal has crossed the network in both directions
		// The end of an outage is no sign of a lossy path.
		wasLost := s.last.Outcome == Lost && !m.keepsFailing(*s)
		failed = m.addResponse(p, probe, wasLost)
	case probe.Outcome == Lost && !check.Connects:
		// An exchange without a response counts as a delay, which makes the next exchanges more frequent.
		p.lateAt = probe.Ended
	}
	s.add(probe)
	m.compare(p, probe, failed)
	if m.qualityOf(p).Poor() {
		p.poorAt = probe.Ended
	}
}

// mayHaveRecoveredFirst reports whether the next connection on a path proves nothing, even if it works. If a fault ends on
// all servers at once, the path that carries commits may be the last to show it. The first connection after a failure
// therefore does not count while that path still fails.
func (m *Meter) mayHaveRecoveredFirst(p *measuredPath) bool {
	if !p.cannotConnect() {
		return false
	}
	return slices.ContainsFunc(m.paths, func(current *measuredPath) bool {
		return current != p && current.CarriesCommits && current.connections.failures > 0
	})
}

// addResponse judges the network by a response, and reports whether the network has disturbed it. wasLost is set if the
// previous probe had no response.
func (m *Meter) addResponse(p *measuredPath, probe Probe, wasLost bool) (isDisturbed bool) {
	p.learnRoundTrip(probe)
	// A response is late if it takes minLateness longer than the path's fastest round trip. minLateness is less than a
	// retransmission timeout, so every retransmission makes a response late.
	isLate := wasLost || probe.Ended.Sub(probe.Sent) > p.fastest+minLateness
	if isLate {
		p.lateAt = probe.Ended
	}
	hasLongRoundTrip := probe.RoundTrip > m.roundTripLimit(p)
	if !hasLongRoundTrip {
		p.timelyAt = probe.Ended
	}
	wasLate := m.wasLate(p, probe.Ended)
	// A disturbance takes both a delay and evidence from the kernel. Load causes a delay too, and a harmless reordering of
	// packets looks like a retransmission.
	isDelayed := isLate && hasLongRoundTrip
	awaitedRetransmission := wasLate && probe.Retransmitted
	isDisturbed = wasLost || isDelayed || awaitedRetransmission
	p.disturbed = latest(append(p.disturbed, isDisturbed), lossWindow)
	// In a session, a delay can come from a loss that this host's kernel has not seen. It sees every loss of a handshake,
	// so any other delay there is load, which must not prolong the verdict.
	mayStillLose := wasLate && p.LogsIn
	if !mayStillLose && !slices.Contains(latest(p.disturbed, minRun), true) {
		p.disturbed = nil // the fault has ended
	}
	p.lossy = p.isLossy()
	return isDisturbed
}

// learnRoundTrip updates the path's fastest round trip.
func (p *measuredPath) learnRoundTrip(probe Probe) {
	switch {
	case p.fastest == 0:
		p.fastest = probe.RoundTrip
	case probe.Ended.Sub(p.timelyAt) >= newRouteAfter:
		p.fastest = probe.RoundTrip // the delay has become the usual round trip
	case probe.RoundTrip > 0:
		p.fastest = min(p.fastest, probe.RoundTrip)
	}
}

// isLossy returns the next value of p.lossy, according to the latest responses.
func (p *measuredPath) isLossy() bool {
	count := countTrue(p.disturbed)
	if count >= lossyAt {
		return true
	}
	// At a high rate of loss each response takes long, so fewer suffice if half of all responses are disturbed.
	if count > minRun && 2*count >= len(p.disturbed) {
		return true
	}
	// The lower threshold keeps the verdict from changing with each response.
	return p.lossy && count >= lossyUntil
}

// roundTripLimit returns the longest round trip of a path that does not count as a delay.
func (m *Meter) roundTripLimit(p *measuredPath) time.Duration {
	return p.fastest + max(m.timeouts.Detect/10, minLateness)
}

func countTrue(responses []bool) (count int) {
	for _, is := range responses {
		if is {
			count++
		}
	}
	return count
}

func latest(responses []bool, n int) []bool { return responses[max(0, len(responses)-n):] }

// mayFollowAddress reports whether a probe of the virtual address must be ignored, because its fault may follow the address
// to any holder. A failed probe during a probation begins that probation again.
//
// The virtual address is the endpoint's, and its holder is the node that serves it. The probation is the time for which
// the address must work after it was poor on a previous holder.
func (m *Meter) mayFollowAddress(p *measuredPath, probe Probe) bool {
	failed := probe.Outcome != Answered
	if probe.Sent.Sub(m.virtualPoorAt) < probation {
		// The address was poor on another holder, and counts again only after a whole probation without a failure.
		if failed {
			m.virtualPoorAt = probe.Sent
		}
		return true
	}
	// A firewall may admit only applications to the address, so failures count only once it has accepted a probe.
	return failed && p.timelyAt.IsZero()
}

// cannotConnect reports whether the latest new connection has failed. A refusal does not count, because the server may be
// restarting.
func (p *measuredPath) cannotConnect() bool {
	return p.connections.failures > 0 && p.connections.last.Outcome != Refused
}

// hasFailed reports whether the latest exchange or the latest new connection has failed.
func (p *measuredPath) hasFailed() bool { return p.exchanges.failures > 0 || p.cannotConnect() }

// wasRecentlyDisturbed reports whether disturbed responses keep a path under suspicion.
func (p *measuredPath) wasRecentlyDisturbed() bool {
	count := countTrue(p.disturbed)
	if p.CarriesCommits || count >= minRun {
		return count > 0
	}
	// One stall must not keep a standby from replacing a faulty primary for long, so only its latest responses count.
	return countTrue(latest(p.disturbed, 2*minRun)) > 0
}

// qualityOf returns the quality of a path. The path to a possible successor is good only if it is also better than the
// current one.
func (m *Meter) qualityOf(p *measuredPath) state.PathQuality {
	quality := m.ownQualityOf(p)
	if quality == state.PathGood && m.lacksLead(p) {
		return state.PathSuspect
	}
	return quality
}

// ownQualityOf returns the quality of a path according to its own probes, without the comparison with other paths. The
// path is refused or blocked if its probes keep failing, and lossy if the network disturbs many of them. It is suspect
// after a recent failure, or while it still lacks a result that counts.
func (m *Meter) ownQualityOf(p *measuredPath) state.PathQuality {
	isRefused := p.connections.last.Outcome == Refused
	switch {
	case isRefused && m.keepsFailing(p.connections):
		return state.PathRefused
	case m.keepsFailing(p.connections), m.keepsFailing(p.exchanges):
		return state.PathBlocked
	case p.lossy:
		return state.PathLossy
	case p.unproven, p.hasFailed(), p.wasRecentlyDisturbed():
		return state.PathSuspect
	}
	return state.PathGood
}

// Results returns state.Report.Paths. A link with two paths has the quality of the first that is poor or refused, and is
// otherwise suspect if either is.
func (m *Meter) Results() (results []state.PathResult) {
	for _, p := range m.paths {
		result := state.PathResult{Link: p.Link, Quality: m.qualityOf(p)}
		if m.keepsFailing(p.connections) {
			result.Error = p.connections.last.Error
		}
		i := slices.IndexFunc(results, func(r state.PathResult) bool { return r.Link == p.Link })
		switch {
		case result.Quality == state.PathGood: // a report omits the good paths
		case i < 0:
			results = append(results, result)
		case results[i].Quality == state.PathSuspect:
			results[i] = result
		}
	}
	return results
}
