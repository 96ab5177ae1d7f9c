package compare

import (
	"math/rand/v2"
	"slices"
	"syscall"
	"time"

	"github.com/prometheus/procfs"

	"github.com/ramhq/ram/testscripts/faults"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

var (
	ramPooled = &contender{
		name: "ram-pooled", label: "ram, pooled endpoint", color: 0, nodes: threeNodes, bridged: true,
		port: faults.PoolerPort, deploy: deployPooled,
		settings: "Three nodes with the default `failover` and `replication` blocks, a `pooler` block, and an `endpoint` " +
			"block with an `address`.",
	}
	earlierPooled = &contender{
		name: "earlier-pooled", label: "Earlier ram, pooled endpoint", color: 4, nodes: threeNodes, bridged: true,
		port: faults.PoolerPort, earlier: true, deploy: deployPooled, settings: "The same with the build in `EARLIER`.",
	}
	patroniAddress = &contender{
		name: "patroni-address", label: "Patroni, virtual address", color: 3, nodes: threeNodes, bridged: true,
		port: faults.PostgresPort, deploy: patroniKeepalived.deploy,
		settings: "Patroni's default timing, without `failsafe_mode`. keepalived holds a virtual address on the primary. " +
			"There is no pooler.",
	}
	endpointContenders = []*contender{ramPooled, earlierPooled, patroniAddress}
)

var deployPooled = deployRamWith("pooler {\n}\nendpoint {\naddress = \""+faults.VirtualAddress+"\"\n}\n", nil)

// The keys of a sample.
const (
	shareMetric    = "share"
	changesMetric  = "primary_changes"
	stallsMetric   = "stalls"
	restartsMetric = "primary_restarts"
	idleMetric     = "idle_cpu_ms_per_s"
)

// settlingTime is the beginning of a lasting fault, whose commits do not count for shareMetric.
const settlingTime = 20 * time.Second

var idleSection = section{
	title: "Idle CPU time",
	method: "The CPU time of all processes on the three hosts, including PostgreSQL, is measured for 30 s, and " +
		"divided by three. That begins 70 s after the last write.",
	// keepalived starts curl every second, so the comparison needs Patroni without an address too.
	contenders: slices.Concat([]*contender{ram, earlierRam, patroniDefault}, endpointContenders),
	metrics:    []metric{{name: idleMetric, title: "CPU time of an idle host", unit: "ms/s"}},
	rows:       []row{{"idle-cpu", "No clients", (*deployment).measureIdle}},
}

var lastingSection = section{
	title: "Faults that last",
	method: "A client commits every 5 ms through the virtual address, with a timeout of 500 ms. The fault is not repaired " +
		"for `LASTING`, so **a pause of that length means that commits did not resume**. The share compares the commits " +
		"from the 20th second on with those before the fault. The holder is the host with the virtual address; with ram " +
		"it is a standby, and with Patroni the primary. A restart counts as a change of the primary.",
	contenders: endpointContenders,
	metrics: []metric{
		{name: outageMetric, title: "Longest pause of commits while the fault lasts", unit: "s"},
		{name: shareMetric, title: "Share of the normal commits", unit: "%"},
		{name: changesMetric, title: "Changes of the primary while the fault lasts", total: true},
		{name: lostMetric, title: "Acknowledged writes lost", total: true},
	},
	rows: []row{
		lastingRow("host", "The primary's host is cut off", (*deployment).primary, faults.Drop{}),
		lastingRow("port", "The primary's PostgreSQL port is blocked", (*deployment).primary,
			faults.Drop{Ports: []uint16{faults.PostgresPort}}),
		lastingRow("loss-primary", "The primary loses 20 % of its packets", (*deployment).primary, faults.Drop{Percent: 20}),
		lastingRow("loss-holder", "The holder loses 20 % of its packets", (*deployment).holder, faults.Drop{Percent: 20}),
	},
}

var stallSection = section{
	title: "Short stalls",
	method: "pgbench runs without a rate limit for six times `LASTING`. Every two to four seconds, the primary's host " +
		"stalls for 0.4 to 0.8 s, alternately its network and its processes.",
	contenders: endpointContenders,
	metrics: []metric{
		{name: changesMetric, title: "Failovers for stalls below 0.8 s", total: true},
		{name: stallsMetric, title: "Stalls", total: true},
	},
	rows: []row{{"stalls", "Stalls of the primary's host", (*deployment).measureStalls}},
}

var quorumSection = section{
	title: "Without a quorum",
	method: "A client commits through the virtual address. Either ramd or etcd is frozen on both standbys, whose PostgreSQL " +
		"keeps confirming commits, or all packets between the hosts are dropped. The primary's server counts as stopped " +
		"if it has been restarted or demoted when the cluster is healthy again.",
	contenders: endpointContenders,
	metrics: []metric{
		{name: restartsMetric, title: "Runs in which the primary's server was stopped", total: true},
		{name: outageMetric, title: "Longest pause of commits", unit: "s"},
		{name: lostMetric, title: "Acknowledged writes lost", total: true},
	},
	rows: []row{
		quorumRow("voters", "Two voters frozen for 16 s", func(d *deployment, primary string) {
			for _, node := range d.Others(primary) {
				if d.HostOf(node).Signal(syscall.SIGSTOP, d.manager.voter()) == 0 {
					d.T().Fatalf("node %s runs no %s", node, d.manager.voter())
				}
				defer d.HostOf(node).ContAll()
			}
			time.Sleep(16 * time.Second)
		}),
		quorumRow("network", "The whole network stalls for 7 s", func(d *deployment, _ string) {
			d.Net.Cut(d.Nodes()...)
			defer d.Net.Heal()
			time.Sleep(7 * time.Second)
		}),
	},
}

// holder returns the node with the virtual address. With poolers it is a standby, after a switchover if necessary.
func (d *deployment) holder() string {
	var holders []string
	awaitHolder := func() {
		d.Until("one host has the virtual address", func() bool {
			holders = d.HostsWith(faults.VirtualAddress)
			return len(holders) == 1
		})
	}
	awaitHolder()
	if d.contender.port == faults.PoolerPort && holders[0] == d.primary() {
		d.manager.switchOver(holders[0])
		d.settle()
		awaitHolder()
	}
	return holders[0]
}

// startApplication starts a writer that uses the virtual address, and waits until it commits.
func (d *deployment) startApplication() *faults.Writer {
	d.ExecPrimary(`DO $$BEGIN CREATE ROLE app LOGIN PASSWORD 'app'; EXCEPTION WHEN duplicate_object THEN END$$`)
	config := d.Superuser()
	config.Host, config.Port, config.Fallbacks = faults.VirtualAddress, d.contender.port, nil
	config.User, config.Password = "app", "app"
	w := d.StartWriterAs(config, faults.Pace{})
	d.AwaitAcknowledged(w, 50)
	return w
}

// countLost waits until the cluster is healthy, and returns the number of acknowledged writes that it lacks.
func (d *deployment) countLost(ledger *faults.Ledger) float64 {
	d.awaitStandbys(time.Now())
	d.settle()
	present, err := cluster.Column[int64](d.Cluster.Cluster, d.primary(), "SELECT number FROM "+ledger.Table)
	d.must(err)
	return float64(countMissing(ledger.Acknowledged(), present))
}

// lastingRow returns the row for a fault of the node that victim returns.
func lastingRow(name, label string, victim func(*deployment) string, rule faults.Drop) row {
	return row{"lasting-" + name, label, func(d *deployment) sample {
		d.settle()
		rule.Host = victim(d)
		w := d.startApplication()
		commitRate := func(period time.Duration) float64 {
			before := w.Acknowledged()
			time.Sleep(period)
			return float64(w.Acknowledged()-before) / period.Seconds()
		}
		normal := commitRate(d.options.Duration + rand.N(d.manager.cycle()))

		begun := time.Now()
		d.Net.Drop(rule)
		time.Sleep(settlingTime)
		degraded := commitRate(d.options.Lasting - settlingTime)
		ledger := w.Stop()
		d.Net.Heal()
		return sample{
			outageMetric:  ledger.LongestOutageSince(begun).Length().Seconds(),
			shareMetric:   100 * degraded / normal,
			changesMetric: float64(ledger.PrimaryChanges()),
			lostMetric:    d.countLost(ledger),
		}
	}}
}

// quorumRow returns the row for a fault that has ended when inflict returns.
func quorumRow(name, label string, inflict func(d *deployment, primary string)) row {
	return row{"quorum-" + name, label, func(d *deployment) sample {
		d.settleAtRandomPhase()
		primary := d.primary()
		const identity = "SELECT pg_postmaster_start_time() || ' ' || pg_is_in_recovery()"
		before := d.Query(primary, identity)[0]
		w := d.startApplication()
		begun := time.Now()
		inflict(d, primary)
		d.AwaitAcknowledged(w, 50)
		d.awaitStandbys(time.Now())
		d.AwaitAcknowledged(w, 1) // a pause that is still in progress must be measured to its end
		ledger := w.Stop()
		measured := sample{
			outageMetric:   ledger.LongestOutageSince(begun).Length().Seconds(),
			lostMetric:     d.countLost(ledger),
			restartsMetric: 0,
		}
		if d.Query(primary, identity)[0] != before {
			measured[restartsMetric] = 1
		}
		return measured
	}}
}

func (d *deployment) measureStalls() sample {
	d.settle()
	defer d.startLoad()()
	w := d.startApplication()
	stalls := 0
	for end := time.Now().Add(6 * d.options.Lasting); time.Now().Before(end); stalls++ {
		primary := d.primary()
		length := 400*time.Millisecond + rand.N(400*time.Millisecond)
		if stalls%2 == 0 {
			d.Net.Cut(primary)
			time.Sleep(length)
			d.Net.Heal()
		} else {
			// A search for the processes would prolong the stall, so the same ones are resumed.
			pids := d.HostOf(primary).PIDs()
			signalAll(pids, syscall.SIGSTOP)
			time.Sleep(length)
			signalAll(pids, syscall.SIGCONT)
		}
		time.Sleep(2*time.Second + rand.N(2*time.Second))
		d.AwaitAcknowledged(w, 1)
	}
	return sample{changesMetric: float64(w.Stop().PrimaryChanges()), stallsMetric: float64(stalls)}
}

func signalAll(pids []int, signal syscall.Signal) {
	for _, pid := range pids {
		_ = syscall.Kill(pid, signal) // it may have exited
	}
}

func (d *deployment) measureIdle() sample {
	d.settle()
	// Autovacuum and ram's test commits continue for a minute after the last write.
	time.Sleep(70 * time.Second)
	before := d.cpuTime()
	const sampled = 30 * time.Second
	time.Sleep(sampled)
	perHost := (d.cpuTime() - before) / time.Duration(len(d.Nodes()))
	return sample{idleMetric: float64(perHost.Milliseconds()) / sampled.Seconds()}
}

// cpuTime returns the CPU time of the processes on all nodes, and of their children that have exited.
func (d *deployment) cpuTime() (total time.Duration) {
	const clockTick = 10 * time.Millisecond // USER_HZ; see proc_pid_stat(5)
	for _, node := range d.Nodes() {
		for _, pid := range d.HostOf(node).PIDs() {
			process, err := procfs.NewProc(pid)
			if err != nil {
				continue // it has exited
			}
			stat, err := process.Stat()
			if err != nil {
				continue
			}
			total += clockTick * time.Duration(int(stat.UTime+stat.STime)+stat.CUTime+stat.CSTime)
		}
	}
	return total
}
