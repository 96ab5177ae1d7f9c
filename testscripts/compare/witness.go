package compare

import "slices"

var ramWitness = &contender{
	name: "ram-witness", label: "ram, WAL witness", color: 4, nodes: threeNodes,
	deploy: func(d *deployment) string {
		d.witnesses, d.nodeLines = []string{"c"}, map[string]string{"c": "witness = true\nwal = true"}
		return deployRam(d)
	},
	settings: "Two data nodes and a witness with `wal = true`. A commit waits for the standby or the witness.",
}

var witnessSection = section{
	title: "Commits while a standby is down",
	method: "The host of one standby is killed, so that commits wait for the other standby or for the witness. Latency " +
		"is the median for one client that commits every 5 ms. Throughput is that of pgbench with 8 clients.",
	contenders: []*contender{ram, ramWitness},
	metrics: []metric{
		{name: latencyMetric, title: "Commit latency", unit: "ms"},
		{name: throughputMetric, title: "Transactions per second", unit: "tps"},
	},
	rows: []row{{"standby-down", "One standby down", (*deployment).measureWithoutStandby}},
}

var witnessFailoverSection = section{
	title:      "Failover with a WAL witness",
	method:     "The outage is measured as for the faults. It includes any transfer of WAL from the witness.",
	contenders: []*contender{ram, ramWitness},
	metrics: []metric{
		{name: outageMetric, title: "Write outage", unit: "s"},
		{name: lostMetric, title: "Acknowledged writes lost", total: true},
	},
	rows: fault{name: "witness-postmaster", label: "Postmaster killed", inject: (*deployment).KillPostmaster}.rows(),
}

// dataNodes returns the nodes that run PostgreSQL, except the given ones.
func (d *deployment) dataNodes(except ...string) []string {
	return d.Others(slices.Concat(except, d.witnesses, d.absent)...)
}

func (d *deployment) measureWithoutStandby() sample {
	d.settle()
	standby := d.dataNodes(d.primary())[0]
	d.KillHost(standby)
	defer d.manager.start(standby)
	return sample{latencyMetric: d.commitLatency(), throughputMetric: d.throughput()}
}
