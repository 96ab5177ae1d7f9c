package compare

import (
	"os"
	"time"
)

// newNode is the node that newNodeSection adds.
const newNode = "b"

// baseBackupMetric is the part of elapsedMetric that the peer spends in pg_basebackup.
const baseBackupMetric = "pg_basebackup_s"

var (
	ramNewNode = &contender{
		name: "ram-new-node", label: "ram, a second node", nodes: []string{backupNode, newNode}, gigabytes: 8,
		deploy: func(d *deployment) string {
			d.absent = []string{newNode}
			return deployRam(d)
		},
		settings: "One node without an archive. `ramctrl apply` adds the second.",
	}
	manualNewNode = &contender{
		name: "postgres-new-node", label: "pg_basebackup and pg_ctl", color: 3, nodes: []string{backupNode, newNode},
		gigabytes: 8,
		deploy: func(d *deployment) string {
			d.absent = []string{newNode}
			d.initdb(backupNode, nil)
			d.startServer(backupNode)
			return peerPassword
		},
		settings: "One server without an archive. `pg_basebackup` copies it, and `pg_ctl` starts the copy.",
	}
)

var newNodeSection = section{
	title: "A new node",
	method: "An idle server gets a standby on another host. The time ends when that standby streams. Both copies begin " +
		"with a fast checkpoint, stream their WAL, and are flushed. Neither has TLS, compression or a manifest.",
	contenders: []*contender{ramNewNode, manualNewNode},
	metrics: []metric{
		{name: elapsedMetric, title: "Duration", unit: "s"},
		{name: baseBackupMetric, title: "Duration of pg_basebackup alone", unit: "s"},
	},
	rows: []row{{"new-node", "New node", (*deployment).measureNewNode}},
}

func (d *deployment) measureNewNode() sample {
	if len(d.absent) == 0 {
		d.removeNewNode() // that of the previous run
	}
	d.settle()
	begun := time.Now()
	if d.manager != nil {
		d.addAbsentNodes()
		return sample{elapsedMetric: time.Since(begun).Seconds()}
	}
	d.absent = nil
	d.CreateHomes(newNode)
	d.run(newNode, d.program("pg_basebackup"), "--pgdata", d.DataDir(newNode), "--checkpoint=fast", "--no-manifest",
		"--write-recovery-conf", "--dbname", "user=postgres host="+d.Host(backupNode))
	copied := time.Since(begun)
	d.startServer(newNode)
	d.awaitStandbys(time.Time{})
	return sample{elapsedMetric: time.Since(begun).Seconds(), baseBackupMetric: copied.Seconds()}
}

// removeNewNode removes the standby, and leaves its host without processes and data.
func (d *deployment) removeNewNode() {
	d.absent = []string{newNode}
	if d.manager == nil {
		d.pgCtl(newNode, "stop", "--mode=fast")
		d.must(os.RemoveAll(d.DataDir(newNode)))
		return
	}
	d.Apply(ramCluster{d}.spec(d.blocks), "--allow-destroy")
	d.CheckRemoved(newNode)
	d.KillTree(newNode)
	d.must(os.RemoveAll(d.StateDir(newNode)))
}
