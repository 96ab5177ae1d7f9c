package compare

import (
	"slices"
	"strconv"
	"time"

	"github.com/ramhq/ram/testscripts/faults"
)

const wanRoundTrip = 40 * time.Millisecond

var (
	distantNodes = []string{"x", "y", "z"}
	sixNodes     = slices.Concat(threeNodes, distantNodes)
)

var (
	ramSites = &contender{
		name: "ram-sites", label: "ram, passive site", color: 0, nodes: sixNodes,
		deploy:   func(d *deployment) string { return deploySites(d, "") },
		settings: "Two sites of three nodes each. The passive site receives its WAL through a relay.",
	}
	ramSitesArchive = &contender{
		name: "ram-sites-archive", label: "ram, passive site and archive", color: 4, nodes: sixNodes,
		deploy:   func(d *deployment) string { return deploySites(d, ramCluster{d}.createArchive()) },
		settings: "The same with a WAL archive. PostgreSQL then pads its last segment at shutdown, and sends the padding.",
	}
	ramDistant = &contender{
		name: "ram-distant", label: "ram, distant standbys", color: 4, nodes: sixNodes,
		deploy:   func(d *deployment) string { return deployAcrossWAN(d, "", "priority = 0", "") },
		settings: "The same hosts without sites. The three distant nodes have priority 0, and each streams from the primary.",
	}
)

const (
	latencyMetric = "latency_ms"
	wanMetric     = "wan_mb"
)

var siteLatencySection = section{
	title: "Commits with a passive site",
	method: "The switch adds 40 ms to each round trip between the two groups of nodes. One client commits every 5 ms, " +
		"and the median of its latencies is taken. All servers share the processors and the disk of one machine.",
	contenders: []*contender{ram, ramSites},
	metrics:    []metric{{name: latencyMetric, title: "Commit latency", unit: "ms"}},
	rows:       []row{{"site-latency", "One client", (*deployment).measureCommitLatency}},
}

var siteTrafficSection = section{
	title: "Traffic between sites",
	method: "pgbench runs with 8 clients. The switch counts all IP packets between the two groups of nodes, in both " +
		"directions and including those of ramd, until every standby has replayed the WAL.",
	contenders: []*contender{ramSites, ramDistant},
	metrics:    []metric{{name: wanMetric, title: "Traffic per 100 MB of WAL", unit: "MB"}},
	rows:       []row{{"site-traffic", "pgbench", (*deployment).measureWANTraffic}},
}

var siteSwapSection = section{
	title: "Swapping sites",
	method: "The outage is measured as for the faults, with 40 ms of round-trip time between the sites. The client " +
		"reaches both sites without a delay, like an application that runs in both.",
	contenders: []*contender{ramSites, ramSitesArchive},
	metrics: []metric{
		{name: outageMetric, title: "Write outage", unit: "s"},
		{name: lostMetric, title: "Acknowledged writes lost", total: true},
	},
	rows: slices.Concat(
		fault{
			name: "site-local", label: "Switchover within the site",
			inject: func(d *deployment, node string) { d.manager.switchOver(node) },
		}.rows(),
		fault{name: "site-swap", label: "Switchover to the other site", inject: (*deployment).swapSites}.rows(),
	),
}

func deploySites(d *deployment, blocks string) string {
	d.cascaded = len(distantNodes) - 1
	return deployAcrossWAN(d, `site = "near"`, `site = "far"`, blocks)
}

// deployAcrossWAN deploys ram with a WAN before distantNodes. near and far are lines for the node blocks on each side.
// blocks is added to the spec.
func deployAcrossWAN(d *deployment, near, far, blocks string) string {
	d.wan = d.Net.AddWAN(threeNodes, distantNodes, wanRoundTrip)
	d.nodeLines = map[string]string{}
	for i := range threeNodes {
		d.nodeLines[threeNodes[i]], d.nodeLines[distantNodes[i]] = near, far
	}
	d.manager = ramCluster{d}
	return ramCluster{d}.form(blocks)
}

func (d *deployment) swapSites(primary string) {
	passive := "far"
	if slices.Contains(distantNodes, primary) {
		passive = "near"
	}
	d.CtlOK("switchover", "--site", passive, "--auto-approve")
}

func (d *deployment) measureCommitLatency() sample {
	d.settle()
	return sample{latencyMetric: d.commitLatency()}
}

// commitLatency returns the median latency of one client, in milliseconds.
func (d *deployment) commitLatency() float64 {
	w := d.StartWriter(faults.Pace{})
	d.AwaitAcknowledged(w, 1)
	time.Sleep(2 * d.options.Duration)
	var latencies []float64
	for _, write := range w.Stop().Writes {
		if write.Outcome == faults.Acknowledged {
			latencies = append(latencies, 1000*write.Ended.Sub(write.Sent).Seconds())
		}
	}
	slices.Sort(latencies)
	return median(latencies)
}

func (d *deployment) measureWANTraffic() sample {
	counters := func() (sent, written float64) {
		d.settle()
		written, err := strconv.ParseFloat(d.Query(d.primary(), "SELECT (pg_current_wal_flush_lsn() - '0/0')::text")[0], 64)
		d.must(err)
		return float64(d.wan.Bytes()), written
	}
	sentBefore, writtenBefore := counters()
	d.Pgbench(slices.Concat(load, []string{"--no-vacuum", "--time", strconv.Itoa(int(2 * d.options.Duration.Seconds()))})...)
	sent, written := counters()
	return sample{wanMetric: 100 * (sent - sentBefore) / (written - writtenBefore)}
}
