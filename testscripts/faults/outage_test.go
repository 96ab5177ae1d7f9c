package faults

import (
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// outage is one way in which clients lose their primary.
type outage struct {
	name string
	// withLeader is set if the Raft leader must be on the primary's host.
	withLeader bool
	// silent is set if the client is not notified that its connection is dead.
	silent bool
	// inPlace is set if the same node may remain the primary.
	inPlace bool
	inject  func(c *Cluster, primary string)
}

// pace returns the pace of the client whose outage is measured.
func (o outage) pace() Pace {
	if o.silent {
		return Pace{Timeout: 100 * time.Millisecond}
	}
	return Pace{}
}

// outages lists the measured faults. Each is injected into a healthy cluster, which is repaired afterwards.
var outages = []outage{
	{name: "postmaster killed", inject: (*Cluster).KillPostmaster},
	{name: "host killed", silent: true, inject: (*Cluster).KillHost},
	{name: "host cut off", silent: true, inject: func(c *Cluster, primary string) { c.Net.Cut(primary) }},
	{name: "host with Raft leader cut off", withLeader: true, silent: true, inject: func(c *Cluster, primary string) {
		c.Net.Cut(primary)
	}},
	{name: "switchover", inject: func(c *Cluster, _ string) {
		c.CtlOK("switchover", "--auto-approve")
	}},
}

// BenchmarkOutage measures the write outage of a client that writes every 5 ms through the DSN that ramctrl prints. The
// client's timeout is 100 ms if the primary fails silently, and 500 ms otherwise. The result is the median of
// RAM_BENCH_RUNS runs (default 10), each of which is checked for lost writes.
func BenchmarkOutage(b *testing.B) {
	for _, detect := range []string{"1s", "300ms"} {
		for _, o := range outages {
			b.Run("detect "+detect+"/"+o.name, func(b *testing.B) {
				compareBuilds(b, threeNodes, detectAfter(b, detect), func(c *Cluster) time.Duration { return c.measure(o) })
			})
		}
	}
}

// BenchmarkOutageWithSlot is like BenchmarkOutage for a cluster with a logical slot. Its new primary admits applications
// only once that slot is safe.
func BenchmarkOutageWithSlot(b *testing.B) {
	withSlot := threeNodes
	withSlot.Cluster = "slot \"declared\" {\n plugin = \"test_decoding\"\n database = \"postgres\"\n}\n"
	for _, o := range outages {
		b.Run(o.name, func(b *testing.B) {
			compareBuilds(b, withSlot, detectAfter(b, "1s"), func(c *Cluster) time.Duration {
				c.AwaitSlotCopies(2, "declared")
				return c.measure(o)
			})
		})
	}
}

// compareBuilds calls measure on a new cluster, and reports like reportOutages. If RAM_BENCH_BASELINE names a directory
// with the ramd and ramctrl of another build, it alternates with a cluster of that build, and reports like reportPairs.
func compareBuilds(b *testing.B, s cluster.Spec, timing Timing, measure func(*Cluster) time.Duration) {
	c := New(b, s, timing)
	c.Form()
	dir := os.Getenv("RAM_BENCH_BASELINE")
	if dir == "" {
		reportOutages(b, func() time.Duration { return measure(c) })
		return
	}
	baseline := New(b, s, timing)
	baseline.UsePrograms(dir)
	baseline.Form()
	reportPairs(b, func(current bool) time.Duration {
		if current {
			return measure(c)
		}
		return measure(baseline)
	})
}

// detectAfter returns ram's default timing with another failover.detect.
func detectAfter(b *testing.B, detect string) Timing {
	b.Helper()
	d, err := time.ParseDuration(detect)
	if err != nil {
		b.Fatal(err)
	}
	return Timing{Detect: d}
}

// benchRuns returns the number of measurements: RAM_BENCH_RUNS, or 10.
func benchRuns() int {
	if runs, err := strconv.Atoi(os.Getenv("RAM_BENCH_RUNS")); err == nil && runs > 0 {
		return runs
	}
	return 10
}

// reportPairs alternates between measurements with and without a change, and reports the medians and their ratio.
func reportPairs(b *testing.B, measure func(changed bool) time.Duration) {
	var without, with []time.Duration
	for b.Loop() {
		without, with = nil, nil
		for range benchRuns() {
			without, with = append(without, measure(false)), append(with, measure(true))
		}
	}
	slices.Sort(without)
	slices.Sort(with)
	before, after := quantile(without, 0.5), quantile(with, 0.5)
	b.ReportMetric(float64(after), "ns/op")
	b.ReportMetric(float64(before)/1e6, "without-ms")
	b.ReportMetric(float64(after)/float64(before), "times")
}

// reportOutages calls measure benchRuns times, and reports the median, the 95th percentile and the maximum.
func reportOutages(b *testing.B, measure func() time.Duration) {
	var measured []time.Duration
	for b.Loop() {
		measured = measured[:0]
		for range benchRuns() {
			measured = append(measured, measure())
		}
	}
	slices.Sort(measured)
	b.ReportMetric(float64(quantile(measured, 0.5)), "ns/op")
	b.ReportMetric(float64(quantile(measured, 0.95))/1e6, "p95-ms")
	b.ReportMetric(float64(measured[len(measured)-1])/1e6, "max-ms")
}

// measure returns a client's outage when the fault is injected on the primary.
func (c *Cluster) measure(o outage) time.Duration {
	c.T().Helper()
	l, begin := c.recordOutage(o)
	return l.LongestOutageSince(begin).Length()
}

// recordOutage injects a fault on the primary while a client writes. It returns the client's ledger and the time of the
// fault.
func (c *Cluster) recordOutage(o outage) (l *Ledger, begin time.Time) {
	c.T().Helper()
	w := c.StartWriter(o.pace())
	c.AwaitAcknowledged(w, 100)
	primary := c.AwaitConverged().Primary
	if o.withLeader {
		primary = c.MoveLeaderToPrimary()
	}
	begin = time.Now()
	o.inject(c, primary)
	c.AwaitAcknowledged(w, 100)
	l = w.Stop()
	if !o.inPlace {
		c.AwaitNewPrimary(primary) // only now, because status requests take CPU time from the failover
	}
	c.Repair()
	c.CheckLedger(c.CheckRecovered().Primary, l)
	return l, begin
}

// quantile returns the nearest-rank quantile of the sorted values. share is between 0 and 1.
func quantile(sorted []time.Duration, share float64) time.Duration {
	at := 0
	for float64(at+1) < share*float64(len(sorted)) {
		at++
	}
	return sorted[at]
}

func TestQuantile(t *testing.T) {
	values := []time.Duration{1, 2, 3, 4, 5, 6, 7, 8, 9, 10}
	for share, want := range map[float64]time.Duration{0: 1, 0.5: 5, 0.95: 10, 1: 10} {
		if got := quantile(values, share); got != want {
			t.Errorf("quantile %v of ten values is %d, want %d", share, got, want)
		}
	}
}
