package faults

import (
	"os"
	"strings"
	"testing"
	"time"
)

// BenchmarkSpuriousFailovers counts spurious failovers in a cluster without faults. For each value of failover.detect
// in RAM_BENCH_DETECT (default 1s), it observes an idle cluster and a cluster under pgbench, which saturates all cores.
// Each observation lasts for RAM_BENCH_DURATION (default 1m).
func BenchmarkSpuriousFailovers(b *testing.B) {
	duration := time.Minute
	if text := os.Getenv("RAM_BENCH_DURATION"); text != "" {
		var err error
		if duration, err = time.ParseDuration(text); err != nil {
			b.Fatal(err)
		}
	}
	detects := strings.Fields(os.Getenv("RAM_BENCH_DETECT"))
	if len(detects) == 0 {
		detects = []string{"1s"}
	}
	for _, detect := range detects {
		for _, load := range []struct {
			name  string
			under func(*Cluster, func())
		}{
			{"idle", func(_ *Cluster, do func()) { do() }},
			{"pgbench", (*Cluster).underPgbench},
		} {
			b.Run("detect "+detect+"/"+load.name, func(b *testing.B) {
				c := New(b, threeNodes, detectAfter(b, detect))
				c.Form()
				for b.Loop() {
					load.under(c, func() { c.observe(b, duration) })
				}
			})
		}
	}
}

// observe observes the cluster, and reports the number of failovers and Raft leader changes, and the longest wait of
// an occasional writer.
func (c *Cluster) observe(b *testing.B, duration time.Duration) {
	before := c.AwaitConverged()
	w := c.StartWriter(Pace{Every: 50 * time.Millisecond, Timeout: 10 * time.Second})
	c.AwaitAcknowledged(w, 1)
	leader, leaderChanges := before.Raft.Leader, 0
	for end := time.Now().Add(duration); time.Now().Before(end); time.Sleep(time.Second) {
		if s, ok := c.Status(); ok && s.Raft.Leader != "" && s.Raft.Leader != leader {
			leader = s.Raft.Leader
			leaderChanges++
		}
	}
	l := w.Stop()
	after := c.AwaitConverged()
	c.CheckLedger(after.Primary, l)
	b.ReportMetric(float64(after.Term-before.Term), "failovers")
	b.ReportMetric(float64(leaderChanges), "leader-changes")
	b.ReportMetric(float64(l.LongestOutage().Length())/1e6, "longest-wait-ms")
}

// underPgbench calls do while pgbench saturates the CPU.
func (c *Cluster) underPgbench(do func()) {
	c.T().Helper()
	c.Pgbench("-i", "-q", "-s", "10")
	defer c.StartPgbench("-c", "16", "-j", "2")()
	do()
}
