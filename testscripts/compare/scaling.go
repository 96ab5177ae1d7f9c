package compare

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/prometheus/procfs"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

var ramSmall, ramLarge = ramWithData(2), ramWithData(20)

func ramWithData(gigabytes int) *contender {
	return &contender{
		name: fmt.Sprintf("ram-%dgb", gigabytes), label: fmt.Sprintf("ram, %d GB", gigabytes), nodes: threeNodes,
		archives: true, gigabytes: gigabytes, smallTables: 500, once: true,
		deploy: func(d *deployment) string {
			// One node begins alone, so that the disk need not hold more than two copies of the data.
			d.absent = []string{"b", "c"}
			d.witnesses = []string{"c"}
			d.nodeLines = map[string]string{"c": "witness = true\nwal = true"}
			r := ramCluster{d}
			d.manager, d.backups = r, r
			return r.form(r.createArchive() + "replication {\nclone_from = \"backup\"\n}\n")
		},
		settings: "One node with a repository on the same file system. The clone adds a standby and a WAL witness.",
	}
}

const memoryMetric = "memory_mb"

var scalingSection = section{
	title: "Scaling",
	method: "The data is of the same kind as for the backups above. From ram 0.4 on, it has over 5,000 files per GB, " +
		"and the clone is from the repository. pgbench commits 20 transactions per second in one of " +
		"the databases throughout. The incremental backup follows a change of 1 % of the pages. The verification restores " +
		"the last backup and checks it. The restore is of all files, and ends when the server commits a write. The clone " +
		"is the whole `ramctrl apply` that adds a standby. For the rewind, the primary writes WAL that no standby receives, " +
		"20 s after a checkpoint, and is killed; the time ends when it streams again.\n\nThe memory is the highest sum " +
		"of the anonymous memory of ram's processes on one host, in four samples per second. It excludes PostgreSQL's " +
		"programs.",
	contenders: []*contender{ramSmall, ramLarge},
	metrics: []metric{
		{name: elapsedMetric, title: "Duration", unit: "s"},
		{name: memoryMetric, title: "Peak memory", unit: "MB"},
	},
	rows: []row{
		scalingRow("backup", "Full backup", (*deployment).measureFullBackup),
		scalingRow("incremental", "Incremental backup", (*deployment).measureIncrementalBackup),
		scalingRow("verify", "Verification", (*deployment).measureVerification),
		scalingRow("restore", "Restore", (*deployment).measureRestoreAndFreeSpace),
		scalingRow("clone", "Clone", (*deployment).measureClone),
		scalingRow("rewind", "Rewind", (*deployment).measureRewind),
	},
}

// scalingRow returns a row that runs measure under a light load, and adds the peak memory to its sample.
func scalingRow(name, label string, measure func(*deployment) sample) row {
	return row{"scaling-" + name, label, func(d *deployment) sample {
		defer d.StartPgbench("--client=2", "--rate=20")()
		stop := d.watchMemory()
		measured := measure(d)
		measured[memoryMetric] = float64(stop()) / 1e6
		return measured
	}}
}

// watchMemory samples ramMemory on all nodes until stop is called or the test ends. stop returns the highest sample.
func (d *deployment) watchMemory() (stop func() (peak uint64)) {
	ctx, cancel := context.WithCancel(d.T().Context())
	var peak uint64
	var sampling sync.WaitGroup
	sampling.Go(func() {
		for clock.Sleep(ctx, 250*time.Millisecond) {
			for _, node := range d.Nodes() {
				peak = max(peak, ramMemory(d.HostOf(node).PIDs()))
			}
		}
	})
	return func() uint64 {
		cancel()
		sampling.Wait()
		return peak
	}
}

// ramMemory returns the bytes of anonymous memory of those processes that run ramd, such as the guard and the helpers.
func ramMemory(pids []int) (total uint64) {
	for _, pid := range pids {
		process, err := procfs.NewProc(pid)
		if err != nil {
			continue // it has exited
		}
		if program, _ := process.Executable(); filepath.Base(program) != "ramd" {
			continue
		}
		status, _ := process.NewStatus() // zero if it has exited
		total += status.RssAnon
	}
	return total
}

// ensureBackup takes a backup, unless an earlier row has done so.
func (d *deployment) ensureBackup() {
	if d.changes == 0 {
		d.backups.backUp(delta)
	}
}

// measureRestoreAndFreeSpace deletes the old data directory that the restore keeps, to make room for a clone.
func (d *deployment) measureRestoreAndFreeSpace() sample {
	measured := d.measureRestore(full)
	for _, suffix := range d.SiblingDirs(backupNode) {
		d.must(os.RemoveAll(d.DataDir(backupNode) + suffix))
	}
	return measured
}

func (d *deployment) measureClone() sample {
	d.drainArchive()
	begun := time.Now()
	d.addAbsentNodes()
	return sample{elapsedMetric: time.Since(begun).Seconds()}
}

// addAbsentNodes adds the absent nodes to the spec, if there are any, and waits until they stream.
func (d *deployment) addAbsentNodes() {
	added := d.absent
	d.absent = nil
	d.SetSpec(ramCluster{d}.spec(d.blocks))
	d.Start(added...)
	d.Apply("")
	d.awaitStandbys(time.Time{})
}

func (d *deployment) measureRewind() sample {
	d.addAbsentNodes()
	d.settle()
	time.Sleep(20 * time.Second)
	old := d.primary()
	logged := len(d.Log(old))
	d.WriteUnreplicated(old)

	begun := time.Now()
	d.KillPostmaster(old)
	d.AwaitNewPrimary(old)
	d.awaitStandbys(time.Now())
	elapsed := time.Since(begun)

	log := d.Log(old)[logged:]
	if !cluster.ActionPattern("rewind").MatchString(log) || cluster.ActionPattern("clone").MatchString(log) {
		d.T().Fatalf("node %s has not returned by a rewind:\n%s", old, log)
	}
	return sample{elapsedMetric: elapsed.Seconds()}
}
