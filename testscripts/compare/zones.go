package compare

import (
	"fmt"
	"slices"
)

// zones maps the nodes of ramZones to their zones.
var zones = map[string]string{"a": "north", "b": "north", "c": "south", "d": "south", thirdZoneNode: "west"}

// thirdZoneNode votes, and confirms no commits.
const thirdZoneNode = "e"

var ramZones = &contender{
	name: "ram-zones", label: "ram, three zones", color: 0, nodes: []string{"a", "b", "c", "d", thirdZoneNode},
	deploy: deployRamZones,
	settings: "Two nodes in each of two zones, and one with priority 0 in a third. A commit waits for either standby " +
		"of the other zone.",
}

var zoneSection = section{
	title: "Loss of a zone",
	method: "The method is that for faults. Either the primary's host is partitioned, or both hosts of its zone are. " +
		"In the second case, the new primary commits with the standby in its own zone.",
	contenders: []*contender{ramZones},
	metrics: []metric{
		{name: outageMetric, title: "Write outage", unit: "s"},
		{name: lostMetric, title: "Acknowledged writes lost", total: true},
	},
	rows: slices.Concat(
		fault{
			name: "zone-host", label: "One host lost", silent: true,
			inject: func(d *deployment, node string) { d.Net.Cut(node) },
			repair: func(d *deployment, _ string) { d.Net.Heal() },
		}.rows(),
		fault{
			name: "zone-whole", label: "Whole zone lost", silent: true,
			inject: func(d *deployment, node string) {
				d.Net.Cut(slices.DeleteFunc(d.Nodes(), func(other string) bool { return zones[other] != zones[node] })...)
			},
			repair: func(d *deployment, _ string) { d.Net.Heal() },
		}.rows(),
		fault{
			name: "zone-standbys", label: "Zone of the synchronous standbys lost", keepsPrimary: true,
			inject: func(d *deployment, node string) {
				remains := func(other string) bool { return zones[other] == zones[node] || other == thirdZoneNode }
				d.Net.Cut(slices.DeleteFunc(d.Nodes(), remains)...)
			},
			repair: func(d *deployment, _ string) { d.Net.Heal() },
		}.rows(),
	),
}

func deployRamZones(d *deployment) string {
	d.nodeLines = map[string]string{}
	for node, zone := range zones {
		d.nodeLines[node] = fmt.Sprintf("zone = %q", zone)
	}
	d.nodeLines[thirdZoneNode] += "\npriority = 0"
	return deployRam(d)
}
