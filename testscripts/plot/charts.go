package main

import "fmt"

// charts lists the charts and their benchmarks. Other products are measured manually; their results are in
// examples/images/measured.txt.
var charts = []chart{
	{
		file: "outages.svg", title: "How long clients cannot write",
		note:        "Three hosts, a client that writes every 5 ms; shorter is better, each step of the scale is ten times the one before",
		logarithmic: true,
		groups: []group{
			outage("PostgreSQL on the primary is killed", "postmaster_killed"),
			outage("The primary's host is killed", "host_killed"),
			outage("The primary's host is cut off from the network", "host_cut_off"),
			outage("Switchover", "switchover"),
		},
	},
	{
		file: "idle.svg", title: "Cost per node of an idle cluster, without PostgreSQL",
		note: "A ram node is ramd and its guard. Measured in the same 30 s on the same machine; shorter is better",
		groups: []group{
			idle("CPU, of one core", "%", "%cpu"),
			idle("Anonymous memory", "MB", "anon-MB"),
			idle("Proportional set size (PSS), with three nodes on one machine", "MB", "pss-MB"),
		},
	},
	{
		file: "plans.svg", title: "How long ram needs to plan a change",
		note:   "One changed parameter, a few nodes that can be promoted",
		groups: []group{{name: "Nodes in the cluster", unit: "ms", per: 1e6, rows: []row{plan(10), plan(100), plan(1000)}}},
	},
}

// outage compares the median outages for one event. The labels show each product's settings.
func outage(name, event string) group {
	of := func(label, benchmark string, color int) row {
		return row{label, []string{benchmark + "/" + event + " ns/op"}, color}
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
func idle(name, unit, metric string) group {
	of := func(label, subject string, color int) row {
		return row{label, []string{"Idle " + metric + "-" + subject}, color}
	}
	return group{name: name, unit: unit, per: 1, rows: []row{
		of("ram, standby", "ram-standby", 0),
		of("ram, primary", "ram-primary", 0),
		of("ram, Raft leader", "ram-leader", 0),
		of("Patroni with etcd", "patroni-etcd", 3),
	}}
}

func plan(nodes int) row {
	return row{fmt.Sprint(nodes), []string{fmt.Sprintf("Diff/nodes=%d/star/changed ns/op", nodes)}, 0}
}
