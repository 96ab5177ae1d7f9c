package main

import "fmt"

// charts lists the charts and their benchmarks. Other products are measured manually; their results are in
// examples/images/measured.txt.
var charts = []chart{
	{
		file: "outages.svg", title: "How long clients cannot write",
		note: "Three hosts, a client that writes every 5 ms; shorter is better, each step of the scale is ten times the one before", logarithmic: true,
		groups: []group{
			outage("PostgreSQL on the primary is killed", "postmaster_killed"),
			outage("The primary's host is killed", "host_killed"),
			outage("The primary's host is cut off from the network", "host_cut_off"),
			outage("Switchover", "switchover"),
		},
	},
	{
		file: "idle.svg", title: "What each node of an idle cluster costs", note: "Measured in the same half minute on the same machine; shorter is better",
		groups: []group{
			idle("Processor, of one core", "%", "%cpu",
				row{"ramd of a standby", []string{"Idle %cpu-ramd-standby"}, 0},
				row{"ramd of the primary", []string{"Idle %cpu-ramd-primary"}, 0},
				row{"ramd with the Raft leader", []string{"Idle %cpu-ramd-leader"}, 0}),
			idle("Memory", "MB", "MB",
				row{"ramd", []string{"Idle MB-ramd", "Idle MB-ramd-standby", "Idle MB-ramd-primary", "Idle MB-ramd-leader"}, 0}),
		},
	},
	{
		file: "plans.svg", title: "How long ram needs to plan a change", note: "One changed parameter, a few nodes that can be promoted",
		groups: []group{{name: "Nodes in the cluster", unit: "ms", per: 1e6, rows: []row{plan(10), plan(100), plan(1000)}}},
	},
}

// outage compares the median outages for one event. The labels show each product's settings.
func outage(name, event string) group {
	of := func(label, benchmark string, colour int) row {
		return row{label, []string{benchmark + "/" + event + " ns/op"}, colour}
	}
	return group{name: name, unit: "s", per: 1e9, rows: []row{
		of("ram", "Outage/detect_1s", 0),
		of(`ram, detect = "300ms"`, "Outage/detect_300ms", 0),
		of("Patroni, lowest settings", "Peer/patroni_lowest", 3),
		of("Patroni", "Peer/patroni", 3),
		of("pg_auto_failover, 0.5 s checks", "Peer/pg_auto_failover_lowest", 4),
		of("pg_auto_failover", "Peer/pg_auto_failover", 4),
	}}
}

// idle compares ram nodes with a node that runs Patroni and etcd.
func idle(name, unit, prefix string, ramd ...row) group {
	patroni := row{"Patroni with etcd", []string{"Idle " + prefix + "-patroni-etcd"}, 3}
	return group{name: name, unit: unit, per: 1, rows: append(ramd, patroni)}
}

func plan(nodes int) row {
	return row{fmt.Sprint(nodes), []string{fmt.Sprintf("Diff/nodes=%d/star/changed ns/op", nodes)}, 0}
}
