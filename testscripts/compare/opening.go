package compare

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"
	"time"

	"github.com/ramhq/ram/pg/backup/ident"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// openLatency is the delay of each request to the store from which a backup is opened.
const openLatency = 30 * time.Millisecond

const pgBackRestCipher = "repo1-cipher-type=aes-256-cbc\nrepo1-cipher-pass=" + peerPassword + "\n"

var (
	ramOpenSmall = &contender{
		name: "ram-open-2gb", label: "ram, encrypted, 2 GB", nodes: oneNode, archives: true, gigabytes: 2,
		deploy: deployRamEncrypted, settings: "One node with an encrypted repository on the same file system.",
	}
	pgBackRestOpenSmall = &contender{
		name: "pgbackrest-open-2gb", label: "pgBackRest, encrypted, 2 GB", color: 2, nodes: oneNode, archives: true,
		gigabytes: 2, deploy: deployPgBackRestEncrypted,
		settings: "With `aes-256-cbc`, `archive-async` and one process for each core.",
	}
	ramOpen = &contender{
		name: "ram-open", label: "ram, encrypted, 20 GB", nodes: oneNode, archives: true, gigabytes: 20,
		deploy: deployRamEncrypted, settings: "The same with more databases.",
	}
	pgBackRestOpen = &contender{
		name: "pgbackrest-open", label: "pgBackRest, encrypted, 20 GB", color: 2, nodes: oneNode, archives: true,
		gigabytes: 20, deploy: deployPgBackRestEncrypted, settings: "The same with more databases.",
	}
	ramOpenRemote = &contender{
		name: "ram-open-s3", label: "ram, encrypted, 20 GB in S3", nodes: oneNode, archives: true, gigabytes: 20,
		settings: "The repository is in versitygw, behind a TLS proxy that delays each request by 30 ms.",
		deploy:   func(d *deployment) string { return deployRamEncryptedAt(d, d.ramStore(openLatency)) },
	}
	pgBackRestOpenRemote = &contender{
		name: "pgbackrest-open-s3", label: "pgBackRest, encrypted, 20 GB in S3", color: 2, nodes: oneNode, archives: true,
		gigabytes: 20, settings: "The same store, with eight processes for WAL.",
		deploy: func(d *deployment) string {
			return deployPgBackRestWith(d, pgBackRestCipher+d.pgBackRestStore(openLatency))
		},
	}
)

const (
	scanMetric       = "scan_s_gb"
	copyMetric       = "copy_s_gb"
	openMemoryMetric = "open_memory_mb"
)

var openingSection = section{
	title: "Reading from a backup",
	method: "100 MB of WAL with scattered updates follow an encrypted backup. ram runs `ramctrl backup open` with a query " +
		"for one row, and the whole command is timed. pgBackRest restores all files and starts the server. In another " +
		"run, ram counts the rows of three tables with 1.3 GB in all. The memory is the peak of ram's process in that " +
		"run, without PostgreSQL. A full copy uses `--keep`, and replays no archived WAL.",
	contenders: []*contender{ramOpenSmall, pgBackRestOpenSmall, ramOpen, pgBackRestOpen, ramOpenRemote, pgBackRestOpenRemote},
	metrics: []metric{
		{name: elapsedMetric, title: "Time to the first row", unit: "s"},
		{name: scanMetric, title: "Reading tables, for each GB", unit: "s"},
		{name: copyMetric, title: "A full copy, for each GB", unit: "s"},
		{name: openMemoryMetric, title: "Memory while reading", unit: "MB"},
	},
	rows: []row{{"open", "The end of the archive", (*deployment).measureOpening}},
}

func deployPgBackRestEncrypted(d *deployment) string {
	return deployPgBackRestWith(d, pgBackRestCipher+d.asynchronous(runtime.GOMAXPROCS(0)))
}

func deployRamEncrypted(d *deployment) string {
	dir := ramCluster{d}.repository()
	d.must(os.MkdirAll(dir, 0o700))
	return deployRamEncryptedAt(d, "file://"+dir)
}

func deployRamEncryptedAt(d *deployment, url string) string {
	r := ramCluster{d}
	d.backups = r
	file := filepath.Join(d.T().TempDir(), "backup.key")
	key, err := ident.GenerateKey()
	d.must(errors.Join(err, os.WriteFile(file, []byte(key), 0o600)))
	return r.form(cluster.EncryptedRepository(url, file) + "archive {\nrepository = \"main\"\n}\n")
}

const firstRow = "SELECT abalance::text FROM pgbench_accounts WHERE aid = 1"

// scanTables prints the nanoseconds in which it has read three tables, their bytes, and the peak memory of its parent
// in kilobytes.
const scanTables = `begun=$(date +%s%N)
for n in 1 2 3; do psql -X -d copy_$n -o /dev/null -c 'SELECT count(filler) FROM pgbench_accounts'; done
echo $(($(date +%s%N) - begun))
psql -XAt -d copy_1 -c "SELECT 3 * pg_relation_size('pgbench_accounts')"
awk '/VmHWM/ { print $2 }' /proc/$PPID/status`

func (d *deployment) measureOpening() sample {
	if d.backedUpAt == 0 {
		d.Exec(backupNode, "ALTER TABLE pgbench_accounts SET (autovacuum_enabled = off)")
		d.drainArchive()
		d.backups.backUp(full)
		for d.backedUpAt = d.walPosition(); d.walPosition() < d.backedUpAt+100; d.changes++ {
			d.Exec(backupNode, scatteredUpdates, d.changes, 32*accountsPerScale)
		}
		d.drainArchive()
	}
	if r, isRam := d.backups.(ramCluster); isRam {
		return r.timeOpening()
	}
	d.backups.destroy()
	syscall.Sync()
	begun := time.Now()
	d.backups.rebuild()
	d.awaitWrites()
	d.Query(backupNode, firstRow)
	return sample{elapsedMetric: time.Since(begun).Seconds()}
}

func (r ramCluster) timeOpening() sample {
	programs, err := cluster.Programs()
	r.must(err)
	open := func(args ...string) (output string, seconds float64) {
		common := []string{"backup", "open", "--data-dir", r.StateDir(backupNode), "--scratch-dir", r.Dir(backupNode)}
		cmd := exec.Command(filepath.Join(programs, "ramctrl"), slices.Concat(common, args)...)
		cmd.Env = cluster.Environment()
		begun := time.Now()
		result := r.Run(backupNode, cmd)
		if result.Code != 0 {
			r.T().Fatalf("%s: %s", cmd, result)
		}
		return result.Stdout, time.Since(begun).Seconds()
	}
	_, elapsed := open("--", "psql", "-Xc", firstRow)
	output, _ := open("--", "sh", "-ec", scanTables)
	var nanoseconds, bytes, kilobytes float64
	_, err = fmt.Sscan(output, &nanoseconds, &bytes, &kilobytes)
	r.must(err)
	measured := sample{elapsedMetric: elapsed, scanMetric: nanoseconds / bytes, openMemoryMetric: kilobytes / 1000}
	// A second copy of the large data may not fit.
	if gigabytes := r.contender.gigabytes; gigabytes <= 2 {
		kept := filepath.Join(r.Dir(backupNode), "kept")
		_, seconds := open("--to-backup-end", "--keep", kept, "--", "true")
		r.must(os.RemoveAll(kept))
		measured[copyMetric] = seconds / float64(gigabytes)
	}
	return measured
}
