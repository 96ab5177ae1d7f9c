package compare

import (
	"time"

	"github.com/ramhq/ram/testscripts/faults"
)

var (
	ramStaged = &contender{
		name: "ram-staged", label: "ram, with an archive", color: 0, nodes: threeNodes, deploy: deployRamArchiving,
		settings: "Three nodes with the defaults, and a repository on the same file system.",
	}
	earlierStaged = &contender{
		name: "earlier-staged", label: "Earlier ram, with an archive", color: 4, nodes: threeNodes, earlier: true,
		deploy: deployRamArchiving, settings: "The same with the build in `EARLIER`.",
	}
)

var stagedSection = section{
	title: "Restore of a cluster that serves",
	method: "The database also has a table with five million rows of two integers. A backup and a restore point precede " +
		"an update of 1 % of them. The three nodes are then restored to that point, while a client commits every 5 ms. " +
		"The pause is measured like the outage of a fault.",
	contenders: []*contender{ramStaged, earlierStaged},
	metrics: []metric{
		{name: outageMetric, title: "Pause of commits", unit: "s"},
		{name: elapsedMetric, title: "Duration of the command", unit: "s"},
	},
	rows: []row{{"restore-staged", "Restore to a point", (*deployment).measureStagedRestore}},
}

func deployRamArchiving(d *deployment) string {
	r := ramCluster{d}
	d.manager = r
	return r.form(r.createArchive())
}

func (d *deployment) measureStagedRestore() sample {
	r := ramCluster{d}
	d.ExecPrimary("CREATE TABLE staged AS SELECT n, 0 AS changed FROM generate_series(1, 5000000) AS n")
	d.ExecPrimary("VACUUM (FREEZE) staged")
	d.settle()
	w := d.StartWriter(faults.Pace{})
	d.AwaitAcknowledged(w, 50)
	r.backUp(full)
	d.CtlOK("backup", "point", "before")
	d.ExecPrimary("UPDATE staged SET changed = 1 WHERE n <= 50000")
	d.settle()

	begun := time.Now()
	r.ctl(delta, "backup", "restore", "--to-point", "before", "--auto-approve")
	elapsed := time.Since(begun)
	d.AwaitAcknowledged(w, 50)
	pause := w.Stop().LongestOutageSince(begun).Length()

	d.CheckValue("SELECT count(*)::text FROM staged WHERE changed = 0", "5000000")
	return sample{outageMetric: pause.Seconds(), elapsedMetric: elapsed.Seconds()}
}
