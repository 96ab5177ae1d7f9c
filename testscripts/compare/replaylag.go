package compare

import (
	"syscall"

	"github.com/ramhq/ram/pg"
)

var replayLagSection = section{
	title: "Failover with replay lag",
	method: "One standby has received WAL without replaying it. Its replay resumes, and the postmaster is killed. " +
		"The outage is measured as for the faults, until all nodes are back.",
	contenders: []*contender{ram},
	metrics: []metric{
		{name: outageMetric, title: "Write outage", unit: "s"},
		{name: lostMetric, title: "Acknowledged writes lost", total: true},
	},
	rows: []row{
		replayLagRow("lag-none", "No lag", 0),
		replayLagRow("lag-500mb", "500 MB of lag", 500*pg.MB),
		replayLagRow("lag-2gb", "2 GB of lag", 2*pg.GB),
	},
}

func replayLagRow(name, label string, lag pg.Bytes) row {
	return row{name, label, func(d *deployment) sample {
		d.settle()
		primary := d.primary()
		resume := d.WriteBacklog(primary, d.dataNodes(primary)[0], lag)
		syscall.Sync()
		result := d.measureFault(fault{inject: func(d *deployment, node string) {
			resume()
			d.KillPostmaster(node)
		}})
		d.Exec(d.primary(), "DROP TABLE backlog")
		return result
	}}
}
