package compare

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"
)

const (
	throughputLossMetric = "tps_loss_percent"
	latencyBeforeMetric  = "p99_before_ms"
	latencyDuringMetric  = "p99_during_ms"
)

var interferenceSection = section{
	title: "Cost of backups for the application",
	method: "pgbench runs its script `simple-update` with one client for each core and no rate limit. Its log of " +
		"transactions during the command is compared with that of the `DURATION` before it. The memory is measured as " +
		"in the rows of scaling.",
	contenders: []*contender{ramText},
	metrics: []metric{
		{name: throughputMetric, title: "Transactions per second before", unit: "tps"},
		{name: throughputLossMetric, title: "Loss of throughput", unit: "%"},
		{name: latencyBeforeMetric, title: "99th percentile of the latency before", unit: "ms"},
		{name: latencyDuringMetric, title: "99th percentile of the latency during the command", unit: "ms"},
		{name: elapsedMetric, title: "Duration of the command", unit: "s"},
		{name: memoryMetric, title: "Peak memory", unit: "MB"},
	},
	rows: []row{
		{"cost-backup", "Full backup", func(d *deployment) sample {
			return d.measureInterference(func() { d.backups.backUp(full) })
		}},
		{"cost-verify", "Verification", func(d *deployment) sample {
			d.backups.backUp(delta) // so that the WAL of earlier rows is not replayed
			return d.measureInterference(func() { ramCluster{d}.ctl(delta, "backup", "verify") })
		}},
	},
}

// measureInterference compares pgbench's transactions during a command with those before it.
func (d *deployment) measureInterference(command func()) sample {
	d.drainArchive()
	prefix := filepath.Join(d.T().TempDir(), "pgbench")
	stopLoad := d.StartPgbench("--builtin=simple-update", fmt.Sprint("--client=", runtime.NumCPU()),
		"--log", "--log-prefix="+prefix)
	defer stopLoad()
	time.Sleep(2 * time.Second) // the first change of each page after the checkpoint writes its image
	warm := time.Now()
	time.Sleep(d.options.Duration)
	stopWatching := d.watchMemory()
	begun := time.Now()
	command()
	ended := time.Now()
	memory := stopWatching()
	time.Sleep(time.Second) // pgbench is killed, and loses the buffered end of its log
	stopLoad()

	log := d.readTransactions(prefix)
	rateBefore, latencyBefore := d.summarizeTransactions(log, warm, begun)
	rateDuring, latencyDuring := d.summarizeTransactions(log, begun, ended)
	return sample{
		throughputMetric: rateBefore, throughputLossMetric: 100 * (1 - rateDuring/rateBefore),
		latencyBeforeMetric: 1000 * latencyBefore.Seconds(), latencyDuringMetric: 1000 * latencyDuring.Seconds(),
		elapsedMetric: ended.Sub(begun).Seconds(), memoryMetric: float64(memory) / 1e6,
	}
}

// A transaction is a line of pgbench's log.
type transaction struct {
	ended   time.Time
	latency time.Duration
}

// readTransactions reads the log of a pgbench with one thread.
//
// See https://www.postgresql.org/docs/current/pgbench.html.
func (d *deployment) readTransactions(prefix string) (log []transaction) {
	paths, err := filepath.Glob(prefix + ".*")
	d.must(err)
	if len(paths) != 1 {
		d.T().Fatalf("pgbench has written %d logs, so it has not run without an interruption", len(paths))
	}
	text, err := os.ReadFile(paths[0])
	d.must(err)
	lines := strings.Split(string(text), "\n")
	for _, line := range lines[:len(lines)-1] { // the last one is incomplete
		var ignored, latency, seconds, microseconds int64
		_, err := fmt.Sscanf(line, "%d %d %d %d %d %d", &ignored, &ignored, &latency, &ignored, &seconds, &microseconds)
		d.must(err)
		log = append(log, transaction{time.Unix(seconds, 1000*microseconds), time.Duration(latency) * time.Microsecond})
	}
	return log
}

// summarizeTransactions returns the number per second and the 99th percentile of those that ended in a period.
func (d *deployment) summarizeTransactions(log []transaction, from, to time.Time) (rate float64, p99 time.Duration) {
	var latencies []time.Duration
	for _, t := range log {
		if t.ended.After(from) && t.ended.Before(to) {
			latencies = append(latencies, t.latency)
		}
	}
	if len(latencies) == 0 {
		d.T().Fatalf("pgbench has committed nothing from %s to %s", from, to)
	}
	slices.Sort(latencies)
	return float64(len(latencies)) / to.Sub(from).Seconds(), latencies[len(latencies)*99/100]
}
