package main

import (
	"fmt"

	"github.com/ramhq/ram/testscripts/harness/plot/svg"
)

// chart is a bar chart of benchmark results.
type chart struct {
	file, title, note string
	groups            []group
}

type group struct {
	name string
	// unit is printed after each value. Benchmark results are divided by per.
	unit string
	per  float64
	rows []row
}

// row is one bar. Each key is a benchmark name and a unit, separated by a space.
type row struct {
	label string
	keys  []string
	color int
}

// draw returns the chart as SVG, or "" if there are no results for it.
func (c chart) draw(measured results) string {
	drawn := svg.Chart{Title: c.title, Note: c.note}
	for _, g := range c.groups {
		var bars []svg.Bar
		for _, r := range g.rows {
			if lowest, highest, ok := measured.span(r.keys); ok {
				bars = append(bars, svg.Bar{Label: r.label, Lowest: lowest / g.per, Highest: highest / g.per, Color: r.color})
			}
		}
		drawn.Groups = append(drawn.Groups, svg.Group{Name: g.name, Unit: g.unit, Bars: bars})
	}
	return drawn.Draw()
}

// charts lists the charts and their benchmarks. Package compare draws the charts of "make compare".
var charts = []chart{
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
