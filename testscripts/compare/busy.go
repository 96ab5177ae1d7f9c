package compare

import (
	"maps"
	"os"
	"syscall"
	"time"

	"github.com/ramhq/ram/testscripts/faults"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

var (
	ramBusy = &contender{
		name: "ram-busy", label: "ram, busy hosts", color: 0, nodes: threeNodes, busy: true, deploy: deployRam,
		settings: "Three nodes with the default `failover` and `replication` blocks, `checkpoint_timeout=15min`, no " +
			"`wal_keep_size` and no archive. Each node's files, including the Raft log, are on its own loop device, " +
			"whose reads and writes are limited to 3,000 requests and 125 MB per second each.",
	}
	earlierBusy = &contender{
		name: "earlier-busy", label: "Earlier ram, busy hosts", color: 4, nodes: threeNodes, busy: true, earlier: true,
		deploy: deployRam, settings: "The same with the build in `EARLIER`.",
	}
	patroniBusy = &contender{
		name: "patroni-busy", label: "Patroni, busy hosts", color: 3, nodes: threeNodes, busy: true,
		deploy: func(d *deployment) string {
			maps.Copy(d.parameters, parameters) // for wal_keep_size
			for _, node := range d.Nodes() {
				d.must(os.Symlink(d.DiskDir(node, faults.DataDisk), d.Home(node)))
				d.CreateHomes(node)
			}
			return patroniFastest.deploy(d)
		},
		settings: "Patroni's fastest timing on the same disks, which also hold etcd's data, with " +
			"`checkpoint_timeout=15min`. It keeps `wal_keep_size`.",
	}
	busyContenders = []*contender{ramBusy, earlierBusy, patroniBusy}
)

// The keys of a sample.
const (
	followMetric = "follow_s"
	clonesMetric = "clones"
)

var busyWriteSection = section{
	title: "Writes on busy hosts",
	method: "After a checkpoint, pgbench updates 1,000 random rows per second, in transactions of 50 rows. The event " +
		"follows after three times `DURATION`, and the load continues until all nodes are back. The pause is measured " +
		"like the outage of a fault, and includes the preparation of a switchover. The time until the old primary " +
		"streams ends no earlier than the command. The promotion is the new primary's first commit. Clones are counted " +
		"in the managers' logs, and are the total of all runs.",
	contenders: busyContenders,
	metrics: []metric{
		{name: outageMetric, title: "Longest pause of commits", unit: "s"},
		{name: rejoinMetric, title: "From the event until the old primary streams", unit: "s"},
		{name: followMetric, title: "From the promotion until the old primary streams", unit: "s"},
		{name: clonesMetric, title: "Clones", total: true},
		{name: lostMetric, title: "Acknowledged writes lost", total: true},
	},
	rows: []row{
		switchover.writeRow(),
		fault{name: "crash", label: "Postmaster killed", inject: (*deployment).KillPostmaster}.writeRow(),
		fault{
			name: "diverged", label: "Postmaster killed, with WAL that no standby has",
			inject: (*deployment).killDiverged,
		}.writeRow(),
		fault{
			name: "checkpoint", label: "CHECKPOINT alone", keepsPrimary: true,
			inject: func(d *deployment, node string) { d.Exec(node, "CHECKPOINT") },
		}.writeRow(),
	},
}

// writeRow returns the row for a fault under the load of busy hosts.
func (f fault) writeRow() row {
	return row{"busy-writes-" + f.name, f.label, func(d *deployment) sample {
		d.hot = hotSet{}
		d.settleAtRandomPhase()
		d.scanAccounts(d.accounts()) // the primary may be cold after an earlier row
		defer d.StartUpdates(d.options.BusyScale, d.Superuser())()
		time.Sleep(3 * d.options.Duration)
		before := d.manager.clones()
		result := d.measureFault(f)
		result[clonesMetric] = float64(d.manager.clones() - before)
		return result
	}}
}

// killDiverged kills the postmaster of the primary after it has written WAL that no standby has.
func (d *deployment) killDiverged(node string) {
	senders, err := cluster.Column[int](d.Cluster.Cluster, node, "SELECT pid FROM pg_stat_replication")
	d.must(err)
	d.WriteUnreplicated(node)
	d.KillPostmaster(node)
	// The senders are suspended, so they cannot exit with their postmaster.
	for _, pid := range senders {
		_ = syscall.Kill(pid, syscall.SIGKILL) // the manager may have been faster
	}
}

// accounts returns the number of rows in pgbench_accounts on busy hosts.
func (d *deployment) accounts() int { return d.options.BusyScale * faults.AccountsPerScale }
