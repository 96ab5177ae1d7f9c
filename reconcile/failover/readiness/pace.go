package readiness

import (
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// pace is how often a path is probed. Each probe is a new connection, of which a firewall may admit only 30 a minute.
// Unless packets keep being lost, a path gets at most 22 in any minute, and 12 a minute in the long run.
type pace int

const (
	paceNone pace = iota
	// paceRegular is once per state.PathProbeInterval.
	paceRegular
	// paceAlert adds spare probes while established connections retransmit, which is the first sign of most faults. That
	// may concern any other host, so it leaves the reservedProbes.
	paceAlert
	// paceDoubt adds spare probes until a failed one has led to a verdict.
	paceDoubt
	// paceFast measures the rate of loss. It requires that established connections lose packets too, which no limit on
	// new connections can cause.
	paceFast
)

const (
	// A path has up to spareProbes besides its regular ones, and regains one per state.PathProbeInterval. reservedProbes
	// suffice to find it blocked.
	spareProbes, reservedProbes = 10, minRun + 1
	// fastProbesPerDetect is the rate of paceFast.
	fastProbesPerDetect = 20
	// A sample is heavy if the host has retransmitted heavyShare of its segments. It loses packets if lossySamples of the
	// latest keptSamples are heavy. A peer that is down causes fewer, because TCP backs off.
	heavyShare                = 0.005
	lossySamples, keptSamples = 10, 20
	// One stall is no reason for paceFast. That needs a second loss within repeatedWithin, or lastingSamples heavy ones in
	// a row.
	repeatedWithin = time.Minute
	lastingSamples = 3
)

// RecordSegments records how many segments the established TCP connections of this host have sent since the previous call,
// and how many needed a retransmission in either direction. It must be called about once a second.
func (m *Meter) RecordSegments(now time.Time, sent, retransmitted float64) {
	if retransmitted > 0 {
		m.retransmittedAt = now
	}
	copy(m.heavy[1:], m.heavy[:])
	m.heavy[0] = retransmitted > heavyShare*sent
}

// heavyAmong returns how many of the latest n samples are heavy.
func (m *Meter) heavyAmong(n int) (count int) {
	for _, isHeavy := range m.heavy[:n] {
		if isHeavy {
			count++
		}
	}
	return count
}

// losesPackets reports whether the established connections of this host keep losing packets. Spare probes are then
// unlimited, because a low rate of loss needs many to find its path.
func (m *Meter) losesPackets() bool { return m.heavyAmong(keptSamples) >= lossySamples }

// Retry makes the paths to a node due at once, unless they are good.
func (m *Meter) Retry(node string) {
	for _, p := range m.paths {
		if p.To == node && p.quality != state.PathGood {
			p.lastSent = time.Time{}
		}
	}
}

// TakeDue returns the paths to probe now, and the time after which it must be called again, unless the paths or their
// quality change earlier. A new path is due at once, which determines its usual round trip.
//
// While a path that carries commits is not good, all paths have at least its pace, so that the leader can compare them.
func (m *Meter) TakeDue(now time.Time) (due []Path, wait time.Duration) {
	shared := paceNone
	for _, p := range m.paths {
		if p.CarriesCommits && p.quality != state.PathGood {
			shared = max(shared, m.paceOf(p, now))
		}
	}
	beginsRound := now.Sub(m.roundAt) >= state.PathProbeInterval
	if beginsRound {
		m.roundAt = now
	}
	wait = state.PathProbeInterval - now.Sub(m.roundAt)
	for _, p := range m.paths {
		current := max(shared, m.paceOf(p, now))
		interval := m.extraInterval(p, current, now)
		isRegular := p.lastSent.IsZero() || beginsRound && current != paceNone
		isExtra := !isRegular && interval > 0 && now.Sub(p.lastSent) >= interval
		if isExtra && current != paceFast && !m.losesPackets() {
			p.replenishedAt = now.Add(p.untilReplenished(now) + state.PathProbeInterval)
		}
		if isRegular || isExtra {
			due = append(due, p.Path)
			p.lastSent = now
		}
		if interval > 0 {
			wait = min(wait, interval-now.Sub(p.lastSent))
		}
	}
	return due, wait
}

// paceOf returns the pace that a path needs for itself.
func (m *Meter) paceOf(p *measuredPath, now time.Time) pace {
	if p.quality == state.PathBlocked || p.quality == state.PathRefused {
		return paceRegular // a host that is down needs only enough probes to notice its return
	}
	wasRefused := len(p.probes) > 0 && p.probes[len(p.probes)-1].Refused
	switch {
	case p.quality != state.PathGood && m.keepsLosing(p, now):
		return paceFast
	case p.quality != state.PathGood, p.CarriesCommits && wasRefused:
		return paceDoubt
	case !p.CarriesCommits && p.lastSent.Sub(p.poorAt) >= probation:
		return paceNone
	case now.Sub(m.retransmittedAt) <= m.spareInterval():
		return paceAlert
	}
	return paceRegular
}

// keepsLosing reports whether a path that has lost a probe appears to lose some of its packets, but not all.
func (m *Meter) keepsLosing(p *measuredPath, now time.Time) bool {
	isSilent := p.timelyAt.Before(p.lossAt) && now.Sub(p.lossAt) > m.timeouts.Detect+m.Timeout()
	retransmits := now.Sub(m.retransmittedAt) < lossWindow*m.timeouts.Detect
	lasts := now.Sub(p.previousLossAt) < repeatedWithin || m.heavyAmong(lastingSamples) == lastingSamples
	return !isSilent && retransmits && lasts
}

// extraInterval returns the time between the probes that a path gets besides its regular ones, or zero if it gets none.
func (m *Meter) extraInterval(p *measuredPath, current pace, now time.Time) time.Duration {
	spare := int((spareProbes*state.PathProbeInterval - p.untilReplenished(now)) / state.PathProbeInterval)
	switch {
	case current == paceFast:
		return m.timeouts.Detect / fastProbesPerDetect
	case current >= paceAlert && m.losesPackets():
		return m.spareInterval()
	case current == paceDoubt && spare > 0, current == paceAlert && spare > reservedProbes:
		return m.spareInterval()
	}
	return 0
}

// spareInterval returns the time between spare probes, of which minRun then span blockedAfter.
func (m *Meter) spareInterval() time.Duration { return m.blockedAfter() / minRun }

func (p *measuredPath) untilReplenished(now time.Time) time.Duration {
	return max(0, p.replenishedAt.Sub(now))
}
