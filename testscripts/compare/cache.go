package compare

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// The keys of a sample.
const (
	readRatioMetric = "read_ratio"
	diskRatioMetric = "disk_ratio"
	cpuMetric       = "cpu_ms_per_s"
)

var warmingCostSection = section{
	title: "CPU time with a stable hot set",
	method: "The caches are prepared as for the reads below, with all data hot, and the clients then disconnect. The CPU " +
		"time of all processes on the three hosts is measured for five times `DURATION`. The cost of warming is the " +
		"difference between the rows.",
	contenders: busyContenders,
	metrics:    []metric{{name: cpuMetric, title: "CPU time per second", unit: "ms"}},
	rows: []row{
		{"busy-idle-default", "Default settings", (*deployment).measureIdleCPU},
		{"busy-idle-off", "`prewarm = false`", (*deployment).measureIdleCPUWithoutWarming},
	},
}

var powerCut = fault{
	name: "failover", label: "Power cut",
	inject: func(d *deployment, node string) { d.CutPower(node) },
	repair: func(d *deployment, node string) { d.powerOn(node) },
}

var busyReadSection = section{
	title: "Reads on busy hosts",
	method: "All hosts are restarted with empty caches. The primary scans the hot set, which is all of pgbench's accounts " +
		"or their first third, with their index. 8 clients then run the query of `pgbench -S` on it in periods of " +
		"`DURATION`: at least two, and until the standbys have not used their disks for a whole period. The last period " +
		"is compared with one that begins when the new primary accepts clients. The reads from that node's disk are " +
		"counted from the scan until the end of that period and of the command.",
	contenders: busyContenders,
	metrics: []metric{
		{name: readRatioMetric, title: "Rate of queries, against before", unit: "times"},
		{name: diskRatioMetric, title: "Read from the successor's disk, against the hot set", unit: "times"},
	},
	rows: []row{
		switchover.readRow("all", "all data hot", 1),
		powerCut.readRow("all", "all data hot", 1),
		switchover.readRow("third", "a third of the data hot", 3),
		powerCut.readRow("third", "a third of the data hot", 3),
	},
}

// A hotSet is the rows that the clients have read on the current primary, and on no other node. The zero value means
// that the contents of the caches are unknown.
type hotSet struct {
	accounts int     // the number of rows, from the first one
	rate     float64 // of the clients, in queries per second
	// bytesRead is each node's counter of disk reads from before the first query.
	bytesRead map[string]int64
}

// readRow returns the row for a fault with data that is factor times as large as the hot set.
func (f fault) readRow(name, label string, factor int) row {
	return row{"busy-reads-" + name + "-" + f.name, f.label + ", " + label, func(d *deployment) sample {
		d.prepareHotSet(d.accounts() / factor)
		hot, old := d.hot, d.primary()
		d.hot = hotSet{}
		size, err := cluster.Column[float64](d.Cluster.Cluster, old, "SELECT pg_total_relation_size('pgbench_accounts')::float8")
		d.must(err)

		wait := d.startReads(hot.accounts, d.Others(old)...)
		f.inject(d, old)
		rate := wait()
		successor := d.primaryAmong(d.Others(old))
		fromDisk := float64(d.BytesRead(successor) - hot.bytesRead[successor])
		if f.repair != nil {
			f.repair(d, old)
		}
		return sample{
			throughputMetric: hot.rate,
			readRatioMetric:  rate / hot.rate,
			diskRatioMetric:  fromDisk / (size[0] / float64(factor)),
		}
	}}
}

func (d *deployment) powerOn(node string) {
	d.Net.Repair(node)
	d.manager.start(node)
}

// prepareHotSet makes the first accounts the hot set, unless the previous row has left them so.
func (d *deployment) prepareHotSet(accounts int) {
	if d.hot.accounts == accounts {
		return
	}
	// The standbys have cached the data while they replayed its creation. In production, that was long ago.
	d.settle()
	d.CutPower(d.Nodes()...)
	for _, node := range d.Nodes() {
		d.powerOn(node)
	}
	d.settle()

	d.hot = hotSet{accounts: accounts, bytesRead: map[string]int64{}}
	for _, node := range d.Nodes() {
		d.hot.bytesRead[node] = d.BytesRead(node)
	}
	primary := d.primary()
	readByStandbys := func() (total int64) {
		for _, node := range d.Others(primary) {
			total += d.BytesRead(node)
		}
		return total
	}
	d.scanAccounts(accounts)
	d.startReads(accounts, primary)()
	d.Until("the standbys do not read from their disks", func() bool {
		const negligible = 4 << 20
		before := readByStandbys()
		d.hot.rate = d.startReads(accounts, primary)()
		return readByStandbys()-before < negligible
	})
}

// scanAccounts loads the first accounts and their index entries into the primary's shared buffers. A sequential scan
// would use only a small ring of buffers.
func (d *deployment) scanAccounts(accounts int) {
	d.ExecPrimary(fmt.Sprint("SET enable_seqscan = off; SET enable_bitmapscan = off; SET jit = off; ",
		"SET max_parallel_workers_per_gather = 0; SELECT sum(abalance) FROM pgbench_accounts WHERE aid <= ", accounts))
}

// startReads runs pgbench on the first accounts for Options.Duration, as soon as one of the nodes is the primary. wait
// returns its queries per second.
func (d *deployment) startReads(accounts int, nodes ...string) (wait func() float64) {
	script := filepath.Join(d.T().TempDir(), "reads.sql")
	const text = "\\set aid random(1, %d)\nSELECT abalance FROM pgbench_accounts WHERE aid = :aid\n"
	d.must(os.WriteFile(script, fmt.Appendf(nil, text, accounts), 0o644))
	seconds := strconv.Itoa(int(d.options.Duration.Seconds()))
	command := d.PgbenchOn(nodes, append([]string{"--no-vacuum", "--file", script, "--time", seconds}, load...)...)

	ctx, cancel := context.WithTimeout(d.T().Context(), cluster.Timeout+d.options.Duration)
	var output bytes.Buffer
	attempt := func() error {
		output.Reset()
		cmd := command(ctx)
		cmd.Stdout, cmd.Stderr = &output, &output
		if err := d.Client.Start(cmd); err != nil {
			return err
		}
		return cmd.Wait()
	}
	done := make(chan error, 1)
	go func() {
		defer cancel()
		err := attempt()
		// A run that has begun is not repeated, because it has warmed the cache.
		for err != nil && !reportedThroughput.Match(output.Bytes()) && clock.Sleep(ctx, 100*time.Millisecond) {
			err = attempt()
		}
		done <- err
	}()
	return func() float64 {
		if err := <-done; err != nil {
			d.T().Fatalf("pgbench: %v\n%s", err, &output)
		}
		return d.parseThroughput(output.String())
	}
}

func (d *deployment) measureIdleCPU() sample {
	d.prepareHotSet(d.accounts())
	if d.contender == ramBusy { // the cluster is not idle while it makes up for the power cut in prepareHotSet
		d.Until("ram has analyzed the tables", func() bool {
			return d.Query(d.primary(), `SELECT (coalesce(last_analyze, last_autoanalyze) IS NOT NULL)::text
				FROM pg_stat_user_tables WHERE relname = 'pgbench_accounts'`)[0] == "true"
		})
	}
	used := func() (total time.Duration) {
		for _, node := range d.Nodes() {
			total += d.NodeCPU(node)
		}
		return total
	}
	time.Sleep(time.Second) // NodeCPU omits a backend that has exited until it has been reaped
	before, began := used(), time.Now()
	time.Sleep(5 * d.options.Duration)
	return sample{cpuMetric: 1000 * (used() - before).Seconds() / time.Since(began).Seconds()}
}

// measureIdleCPUWithoutWarming returns an empty sample for the contenders that may lack the attribute.
func (d *deployment) measureIdleCPUWithoutWarming() sample {
	if d.contender != ramBusy {
		return sample{}
	}
	d.prepareHotSet(d.accounts())
	r := ramCluster{d}
	r.Apply(r.spec("failover {\nprewarm = false\n}\n"))
	result := d.measureIdleCPU()
	r.Apply(r.spec(""))
	return result
}
