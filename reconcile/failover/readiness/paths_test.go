package readiness_test

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/failover/readiness"
	"github.com/ramhq/ram/reconcile/state"
)

var (
	toPrimary = readiness.Path{
		Link: state.Link{To: "a", Service: state.ServiceReplication}, Host: "a", CarriesCommits: true, LogsIn: true,
	}
	toStandby = readiness.Path{Link: state.Link{To: "c", Service: state.ServiceReplication}, Host: "c", LogsIn: true}
)

// measurement is the history of a Meter with default timeouts, whose path to the standby is sound.
type measurement struct {
	qualities []state.PathQuality // of the path to the primary, without repetitions
	poorAt    time.Duration       // when that path first was poor
	probes    map[string]int      // new connections, by node
	// betterAt is when the path to the standby first was good while that to the primary was poor, and betterFor the total
	// time for which it was.
	betterAt, betterFor time.Duration
}

// measure runs a Meter. network returns the round trip to the primary at a time, or zero if a packet is lost.
func measure(duration time.Duration, network func(at time.Duration) time.Duration) measurement {
	return measureApart(duration, network, network)
}

// measureApart is like measure, but established connections have their own network.
func measureApart(duration time.Duration, network, established func(at time.Duration) time.Duration) measurement {
	return measureProbes(duration, over(network, established))
}

// over returns the prober of a path on which new and established connections have the given networks.
func over(network, established func(at time.Duration) time.Duration) prober {
	return func(c readiness.Check, at time.Duration) (readiness.Probe, time.Duration) {
		send := established
		if c.Connects {
			send = network
		}
		const retransmissionTimeout = 200 * time.Millisecond
		for waited := time.Duration(0); waited < c.Timeout; waited = 2*waited + retransmissionTimeout {
			if took := send(at + waited); took > 0 {
				return readiness.Probe{Outcome: readiness.Answered, RoundTrip: took, Retransmitted: waited > 0}, waited + took
			}
		}
		return readiness.Probe{Outcome: readiness.Lost}, c.Timeout
	}
}

// prober returns the result and the duration of a check.
type prober func(c readiness.Check, at time.Duration) (readiness.Probe, time.Duration)

func measureProbes(duration time.Duration, perform prober) measurement {
	return measureBoth(duration, perform, func(readiness.Check, time.Duration) (readiness.Probe, time.Duration) {
		return readiness.Probe{Outcome: readiness.Answered}, time.Millisecond
	})
}

func measureBoth(duration time.Duration, ofPrimary, ofStandby prober) measurement {
	var meter readiness.Meter
	meter.SetPaths([]readiness.Path{toPrimary, toStandby}, state.Timeouts{Detect: time.Second, Lease: 5 * time.Second})
	m := measurement{probes: map[string]int{}}
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	const step = 50 * time.Millisecond
	ending := map[time.Duration][]func(){}
	for at := time.Duration(0); at < duration; at += step {
		due, _ := meter.TakeDue(start.Add(at))
		for _, c := range due {
			if c.Connects {
				m.probes[c.To]++
			}
			perform := ofStandby
			if c.Path == toPrimary {
				perform = ofPrimary
			}
			probe, took := perform(c, at)
			probe.Sent, probe.Ended = start.Add(at), start.Add(at+took)
			end := at + took.Truncate(step)
			ending[end] = append(ending[end], func() { meter.Record(c, probe) })
		}
		for _, record := range ending[at] {
			record()
		}
		report := state.Report{NetworkFacts: state.NetworkFacts{Paths: meter.Results()}}
		quality := report.PathTo("a", state.ServiceReplication)
		if quality.Poor() && report.PathTo("c", state.ServiceReplication) == state.PathGood {
			m.betterAt = cmp.Or(m.betterAt, at)
			m.betterFor += step
		}
		m.qualities = slices.Compact(append(m.qualities, quality))
		if quality.Poor() && m.poorAt == 0 {
			m.poorAt = at
		}
	}
	return m
}

// faultAt is when the faults of these tests begin.
const faultAt = 11 * time.Second

// losing returns a network that loses a share of its packets for a time. A probe needs two packets.
func losing(seed uint64, share float64, duration time.Duration) func(time.Duration) time.Duration {
	random := rand.New(rand.NewPCG(seed, 0))
	return func(at time.Duration) time.Duration {
		lasts := at >= faultAt && at < faultAt+duration
		if lasts && min(random.Float64(), random.Float64()) < share {
			return 0
		}
		return time.Millisecond
	}
}

func TestOnlyThePathToThePrimaryIsProbedWhileAllIsWell(t *testing.T) {
	m := measure(time.Minute, losing(1, 0, 0))
	if m.probes["a"] != 8 || m.probes["c"] != 0 {
		t.Errorf("got probes %v in a minute, want 8 of the primary and none of the standby", m.probes)
	}
}

func TestProbesStayBelowTheLimitOfAFirewall(t *testing.T) {
	sound := losing(1, 0, 0)
	for name, c := range map[string]struct {
		probes, established func(time.Duration) time.Duration
	}{
		"the host is down":               {losing(1, 1, time.Hour), losing(1, 1, time.Hour)},
		"it keeps losing packets":        {losing(1, 0.5, time.Hour), losing(1, 0.5, time.Hour)},
		"it returns":                     {losing(1, 1, 25*time.Second), losing(1, 1, 25*time.Second)},
		"it stalls once":                 {losing(1, 1, time.Second), losing(1, 1, time.Second)},
		"other clients use up the limit": {losing(1, 0.3, time.Hour), sound},
		"other connections retransmit":   {sound, losing(1, 0.005, time.Hour)},
	} {
		for duration, limit := range map[time.Duration]int{time.Minute: 22, 10 * time.Minute: 130} {
			for node, got := range measureApart(duration, c.probes, c.established).probes {
				if got > limit {
					t.Errorf("%s: got %d probes of node %s in %s, want at most %d", name, got, node, duration, limit)
				}
			}
		}
	}
}

func TestLastingLossMakesAPathPoor(t *testing.T) {
	for share, within := range map[float64]time.Duration{
		0.05: 90 * time.Second, 0.2: 16 * time.Second, 0.5: 8 * time.Second, 0.8: 12 * time.Second, 1: 4 * time.Second,
	} {
		for seed := range uint64(50) {
			m := measure(faultAt+within, losing(seed, share, time.Hour))
			if m.poorAt == 0 {
				t.Errorf("loss %g, seed %d: the path was only %q for %s", share, seed, m.qualities, within)
			}
			if m.probes["c"] == 0 {
				t.Errorf("loss %g, seed %d: the other path was not checked", share, seed)
			}
		}
	}
}

func TestAPathIsGoodAgainAfterItsFault(t *testing.T) {
	for _, share := range []float64{0.2, 1} {
		m := measure(faultAt+time.Minute+state.PathProbeInterval, losing(1, share, time.Minute))
		if m.poorAt == 0 || m.qualities[len(m.qualities)-1] != state.PathGood {
			t.Errorf("loss %g: the path was %q", share, m.qualities)
		}
	}
}

func TestStallsAndRareLossesDoNotMakeAPathPoor(t *testing.T) {
	for name, network := range map[string]func(time.Duration) time.Duration{
		"one packet in 500": losing(1, 0.002, time.Hour),
		"a stall of 0.8 s every 2.1 s": func(at time.Duration) time.Duration {
			if at%(2100*time.Millisecond) >= 1300*time.Millisecond {
				return 0
			}
			return time.Millisecond
		},
		"a distant host": func(time.Duration) time.Duration { return 200 * time.Millisecond },
	} {
		if m := measure(time.Hour, network); m.poorAt != 0 {
			t.Errorf("%s: the path was poor after %s", name, m.poorAt)
		}
	}
}

func TestANewDelayMakesAPathPoor(t *testing.T) {
	m := measure(faultAt+state.PathProbeInterval+5*time.Second, func(at time.Duration) time.Duration {
		if at >= faultAt {
			return 200 * time.Millisecond
		}
		return time.Millisecond
	})
	if m.poorAt == 0 {
		t.Errorf("the path was only %q", m.qualities)
	}
}

// delaying returns a network whose round trip changes for a minute.
func delaying(usual, during time.Duration) prober {
	network := func(at time.Duration) time.Duration {
		if at >= faultAt && at < faultAt+time.Minute {
			return during
		}
		return usual
	}
	return over(network, network)
}

func TestAStandbyIsBetterOnlyIfItsRoundTripIsShorter(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		primary, standby prober
		want             bool
	}{
		"only the primary is slow":          {delaying(ms, 160*ms), delaying(ms, ms), true},
		"both are slow":                     {delaying(ms, 160*ms), delaying(ms, 160*ms), false},
		"both are very slow":                {delaying(ms, 450*ms), delaying(ms, 450*ms), false},
		"the standby is a little less slow": {delaying(ms, 200*ms), delaying(ms, 150*ms), false},
		"the standby is distant":            {delaying(ms, 160*ms), delaying(200*ms, 200*ms), false},
		"it is distant, but faster":         {delaying(ms, 400*ms), delaying(200*ms, 200*ms), true},
	} {
		m := measureBoth(2*time.Minute, c.primary, c.standby)
		if got := m.betterAt != 0; got != c.want || m.poorAt == 0 {
			t.Errorf("%s: the primary was poor after %s, and the standby better after %s; want better: %t",
				name, m.poorAt, m.betterAt, c.want)
		}
	}
}

func TestAStandbyIsBetterOnlyIfItLosesFewerPackets(t *testing.T) {
	lossy := func(seed uint64, share float64) prober {
		network := losing(seed, share, time.Minute)
		return over(network, network)
	}
	for _, share := range []float64{0.05, 0.1, 0.2, 0.5} {
		const seeds = 100
		var byChance time.Duration
		for seed := range uint64(seeds) {
			byChance += measureBoth(2*time.Minute, lossy(seed, share), lossy(seeds+seed, share)).betterFor
			m := measureBoth(2*time.Minute, lossy(seed, share), lossy(0, 0))
			if m.poorAt != 0 && (m.betterAt == 0 || m.betterAt > m.poorAt+10*time.Second) {
				t.Errorf("loss %g, seed %d: poor after %s, but a sound standby was better only after %s",
					share, seed, m.poorAt, m.betterAt)
			}
		}
		// A change of primary needs that chance on two nodes at the same time.
		if limit := seeds * time.Minute / 200; byChance > limit {
			t.Errorf("loss %g on both paths: the standby was better for %s, want at most %s", share, byChance, limit)
		}
	}
}

func TestADelayBecomesNormalAfterAnHour(t *testing.T) {
	m := measure(faultAt+time.Hour+10*time.Second, func(at time.Duration) time.Duration {
		if at >= faultAt {
			return 200 * time.Millisecond
		}
		return time.Millisecond
	})
	if m.poorAt == 0 || m.qualities[len(m.qualities)-1] != state.PathGood {
		t.Errorf("the path was %q", m.qualities)
	}
}

func TestLoadAndReorderingLeaveAPathGood(t *testing.T) {
	for name, c := range map[string]struct {
		probe readiness.Probe
		took  time.Duration
	}{
		"a slow server":     {readiness.Probe{Outcome: readiness.Answered}, 400 * time.Millisecond},
		"a stuck session":   {readiness.Probe{Outcome: readiness.Skipped}, 500 * time.Millisecond},
		"reordered packets": {readiness.Probe{Outcome: readiness.Answered, Retransmitted: true}, time.Millisecond},
	} {
		m := measureProbes(time.Minute, func(readiness.Check, time.Duration) (readiness.Probe, time.Duration) {
			return c.probe, c.took
		})
		if !slices.Equal(m.qualities, []state.PathQuality{state.PathGood}) {
			t.Errorf("%s: the path was %q", name, m.qualities)
		}
	}
}

// A witness has a probe only every three seconds, so its window of responses spans two minutes.
func TestLoadDoesNotKeepThePathOfAWitnessLossy(t *testing.T) {
	path := toPrimary
	path.LogsIn = false
	var meter readiness.Meter
	meter.SetPaths([]readiness.Path{path}, state.Timeouts{Detect: 3 * time.Second, Lease: 9 * time.Second})
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	qualityAfter := func(probes int, took, roundTrip time.Duration) state.PathQuality {
		for range probes {
			due, _ := meter.TakeDue(now)
			meter.Record(due[0], readiness.Probe{Outcome: readiness.Answered, Sent: now, Ended: now.Add(took), RoundTrip: roundTrip})
			now = now.Add(3 * time.Second)
		}
		return state.Report{NetworkFacts: state.NetworkFacts{Paths: meter.Results()}}.PathTo("a", state.ServiceReplication)
	}
	qualityAfter(1, time.Millisecond, time.Millisecond)
	if got := qualityAfter(6, time.Second, time.Second); got != state.PathLossy {
		t.Fatalf("during the delay, the path is %q, want it lossy", got)
	}
	if got := qualityAfter(3, 200*time.Millisecond, time.Millisecond); got != state.PathGood {
		t.Errorf("after three short round trips on a busy host, the path is %q, want it good", got)
	}
}

func TestFailingLoginsMakeAPathPoorAlthoughItsSessionWorks(t *testing.T) {
	m := measureProbes(time.Minute, func(c readiness.Check, at time.Duration) (readiness.Probe, time.Duration) {
		if c.Connects && at > 0 {
			return readiness.Probe{Outcome: readiness.Failed, Error: "out of memory"}, time.Millisecond
		}
		return readiness.Probe{Outcome: readiness.Answered}, time.Millisecond
	})
	if m.poorAt == 0 || m.poorAt > 11*time.Second || m.probes["a"] > 10 {
		t.Errorf("poor after %s, with %d connections; want at most 11s and 10", m.poorAt, m.probes["a"])
	}
}

func handshake(meter *readiness.Meter, path readiness.Path, at time.Time, isLost bool) {
	probe := readiness.Probe{Outcome: readiness.Answered, Sent: at, Ended: at}
	if isLost {
		probe.Outcome = readiness.Lost
	}
	meter.Record(readiness.Check{Path: path, Connects: true}, probe)
}

func TestTheVirtualAddressCountsOnceItHasAcceptedAProbe(t *testing.T) {
	link := state.Link{To: "a", Service: state.ServicePooler}
	own := readiness.Path{Link: link, Host: "a", CarriesCommits: true}
	virtual := readiness.Path{Link: link, Host: "10.0.0.100", CarriesCommits: true, Virtual: true}
	for blockedFrom, want := range map[time.Duration]state.PathQuality{0: state.PathGood, faultAt: state.PathBlocked} {
		var meter readiness.Meter
		meter.SetPaths([]readiness.Path{own, virtual}, state.Timeouts{Detect: time.Second, Lease: 5 * time.Second})
		start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
		for at := time.Duration(0); at < 2*faultAt; at += time.Second {
			handshake(&meter, own, start.Add(at), false)
			handshake(&meter, virtual, start.Add(at), at >= blockedFrom)
		}
		if got := (state.Report{
			NetworkFacts: state.NetworkFacts{Paths: meter.Results()},
		}).PathTo("a", state.ServicePooler); got != want {
			t.Errorf("with the address blocked from %s on, the path is %q, want %q", blockedFrom, got, want)
		}
	}
}

func TestAFaultThatFollowsTheVirtualAddressMovesItOnce(t *testing.T) {
	var meter readiness.Meter
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	// becomesPoor probes a new holder. Every other probe is lost if isLossy is set.
	becomesPoor := func(holder string, isLossy bool, duration time.Duration) bool {
		path := readiness.Path{Link: state.Link{To: holder, Service: state.ServicePooler}, Host: "10.0.0.100", Virtual: true}
		meter.SetPaths([]readiness.Path{path}, state.Timeouts{Detect: time.Second, Lease: 5 * time.Second})
		const interval = 100 * time.Millisecond
		for i := range duration / interval {
			now = now.Add(interval)
			handshake(&meter, path, now, isLossy && i%2 == 1)
		}
		return state.Report{
			NetworkFacts: state.NetworkFacts{Paths: meter.Results()},
		}.PathTo(holder, state.ServicePooler).Poor()
	}
	got := []bool{
		becomesPoor("a", true, time.Minute), becomesPoor("b", true, time.Hour),
		becomesPoor("b", false, time.Hour), becomesPoor("b", true, time.Minute),
	}
	if want := []bool{true, false, false, true}; !slices.Equal(got, want) {
		t.Errorf("the path was poor: %v, want %v", got, want)
	}
}

func TestAHostIsSaturatedOnlyNearItsPeakOrWithFullQueues(t *testing.T) {
	const mb = 1 << 20
	var traffic readiness.Traffic
	sample := readiness.TrafficSample{At: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), Bytes: 900 * mb}
	traffic.Add(sample)
	for i, second := range []struct {
		bytes, overflows uint64
		want             bool
	}{
		{mb / 2, 0, false},
		{100 * mb, 0, true},
		{80 * mb, 0, true},
		// The paths need time to become good again.
		{5 * mb, 0, true},
		{5 * mb, 0, true},
		{5 * mb, 0, true},
		{5 * mb, 0, true},
		{5 * mb, 0, false},
		{5 * mb, 1, true},
	} {
		sample.At = sample.At.Add(time.Second)
		sample.Bytes += second.bytes
		sample.Overflows += second.overflows
		traffic.Add(sample)
		if got := traffic.Saturated(sample.At, time.Second); got != second.want {
			t.Errorf("second %d: %t, want %t", i, got, second.want)
		}
	}
}
