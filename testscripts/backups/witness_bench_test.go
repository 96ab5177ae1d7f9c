package backups

import (
	"slices"
	"testing"

	"github.com/prometheus/procfs"

	"github.com/ramhq/ram/testscripts/cluster"
)

// BenchmarkWitnessMemory reports the anonymous memory of a WAL witness while the standby is down, so that it retains all
// WAL. Each iteration writes 64 MB. The metrics are the peaks within the first and the last iteration, and of all.
func BenchmarkWitnessMemory(b *testing.B) {
	c := cluster.NewHealthy(b, cluster.Spec{
		Nodes: []string{"a", "b", "w"}, Witnesses: []string{"w"}, Node: map[string]string{"w": "wal = true"},
	})
	primary := c.Primary()
	c.KillTree(cluster.Except([]string{"a", "b"}, primary)...)
	ramd, err := procfs.NewProc(c.FindProcess("w", "ramd", "start").PID)
	if err != nil {
		b.Fatal(err)
	}
	var peaks []float64
	for b.Loop() {
		var peak uint64
		for range 8 {
			c.Exec(primary, "SELECT count(pg_logical_emit_message(true, 'p', repeat('x', 8192)))::text FROM generate_series(1, 1024)")
			status, err := ramd.NewStatus()
			if err != nil {
				b.Fatal(err)
			}
			peak = max(peak, status.RssAnon)
		}
		peaks = append(peaks, float64(peak)/1e6)
	}
	c.Barrier("w")
	s, _ := c.Status()
	wal := cluster.NodeStatus(s, "w").WALStore.WAL
	b.ReportMetric(float64(wal.Start.Behind(wal.End))/1e6, "stored-MB")
	b.ReportMetric(peaks[0], "anon-MB-first")
	b.ReportMetric(peaks[len(peaks)-1], "anon-MB-last")
	b.ReportMetric(slices.Max(peaks), "anon-MB-peak")
}
