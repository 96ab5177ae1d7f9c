package adoption

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// BenchmarkAdoption compares a client's write pause during the adoption of a primary and a standby with that of a
// manual restart of the same servers. It also reports the data size and the network traffic
// during the adoption.
func BenchmarkAdoption(b *testing.B) {
	const pairs = 7
	two := cluster.Spec{Nodes: []string{"a", "b"}, Cluster: "  replication {\n    mode = \"async\"\n  }\n"}
	results := map[string][]float64{}
	for i := range pairs {
		// Use a sub-benchmark, so that its processes exit before the next pair.
		b.Run(fmt.Sprintf("pair=%d", i+1), func(b *testing.B) {
			for b.Loop() {
				adoptOnce(b, two, func(unit string, value float64) {
					results[unit] = append(results[unit], value)
					b.ReportMetric(value, unit)
				})
			}
			b.ReportMetric(0, "ns/op")
		})
	}
	b.Run("median", func(b *testing.B) {
		for b.Loop() {
			for unit, values := range results {
				slices.Sort(values)
				b.ReportMetric(values[len(values)/2], unit)
			}
		}
		b.ReportMetric(0, "ns/op")
	})
}

func adoptOnce(b *testing.B, s cluster.Spec, report func(unit string, value float64)) {
	c := cluster.New(b, s.String())
	c.InitUnmanaged("a")
	c.SQLUnmanaged("a", "postgres",
		"CREATE TABLE filler AS SELECT i, repeat('x', 1000) AS text FROM generate_series(1, 200000) i")
	c.CloneUnmanaged("a", "b")
	spec := existing(c, s, "a")
	c.SetSpec(spec)
	c.Start(s.Nodes...)
	c.AwaitFormed()
	writer := workload.StartWriter(b, c, s.Nodes...)
	c.SQLUnmanaged("a", "postgres", "CHECKPOINT")
	c.PgCtl("a", "restart", "-w", "-m", "fast")
	c.SQLUnmanaged("a", "postgres", "SELECT pg_sleep(1)") // the client writes again
	writer.End()
	manual := writer.LongestPause.Seconds()

	writer.Start(b, "SELECT")
	before := networkMegabytes(b)
	c.Apply(spec)
	c.AwaitConverged()
	report("network-MB", networkMegabytes(b)-before)
	writer.End()
	report("data-MB", databaseMegabytes(b, c))
	report("s", writer.LongestPause.Seconds())
	report("s-manual", manual)
	report("ratio", writer.LongestPause.Seconds()/manual)
}

// networkMegabytes returns the total traffic on the loopback interface, which connects all hosts of the cluster.
func networkMegabytes(b *testing.B) float64 {
	text, err := os.ReadFile("/sys/class/net/lo/statistics/rx_bytes")
	return megabytes(b, strings.TrimSpace(string(text)), err)
}

// databaseMegabytes returns the size of the adopted databases.
func databaseMegabytes(b *testing.B, c *cluster.Cluster) float64 {
	return megabytes(b, c.Query("a", "SELECT sum(pg_database_size(oid))::text FROM pg_database")[0], nil)
}

func megabytes(b *testing.B, text string, err error) float64 {
	if err == nil {
		var n float64
		if n, err = strconv.ParseFloat(text, 64); err == nil {
			return n / 1e6
		}
	}
	b.Fatal(err)
	return 0
}
