package compare

import (
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"syscall"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/testscripts/cluster"
	"github.com/ramhq/ram/testscripts/s3server"
)

// This file contains the measurements of archiving, and of recoveries that replay much WAL.

var (
	ramRecovery = &contender{
		name: "ram-recovery", label: "ram, directory", color: 0, nodes: oneNode, archives: true, deploy: deployRamBackup,
		settings: "One node with the defaults, and a repository on the same file system.",
	}
	pgBackRestRecovery = &contender{
		name: "pgbackrest-recovery", label: "pgBackRest, directory", color: 2, nodes: oneNode, archives: true,
		deploy:   deployPgBackRestRecovery,
		settings: "pgBackRest as above, with `archive-async` and one process for each core.",
	}
	ramRemote = &contender{
		name: "ram-s3", label: "ram, S3", color: 0, nodes: oneNode, archives: true, deploy: deployRamRemote,
		settings: "One node with the defaults. The repository is in versitygw, behind a TLS proxy that delays each " +
			"request by 50 ms.",
	}
	pgBackRestRemote = &contender{
		name: "pgbackrest-s3", label: "pgBackRest, S3", color: 2, nodes: oneNode, archives: true,
		deploy:   deployPgBackRestRemote,
		settings: "The same store, with `archive-async` and eight processes, which is as many segments as ram fetches at a time.",
	}
)

const (
	estimateMetric = "estimate_s"
	walMetric      = "wal_mb"
	archiveMetric  = "archived_mb_s"
)

var recoverySection = section{
	title: "Archiving and recovery",
	method: "The rate of archiving is the WAL of two copies of pgbench's largest table, divided by the time from the " +
		"first statement until all of it is archived.\n\nBefore a recovery, half as many scattered updates as the table " +
		"has rows follow a backup. All files are restored, and all WAL is replayed. The time ends when the server " +
		"commits a write, and its data is checked. A restore begins with a running server, and a rebuild with an empty " +
		"host, on which ram also forms a cluster. The estimate is that of `ramctrl status` after a verification.",
	contenders: []*contender{ramRecovery, pgBackRestRecovery, ramRemote, pgBackRestRemote},
	metrics: []metric{
		{name: elapsedMetric, title: "Duration of a recovery", unit: "s"},
		{name: estimateMetric, title: "Estimated duration", unit: "s"},
		{name: walMetric, title: "Replayed WAL", unit: "MB"},
		{name: archiveMetric, title: "Rate of archiving", unit: "MB/s"},
	},
	rows: []row{
		{"wal-archive", "Bulk load", (*deployment).measureArchiving},
		{"wal-restore", "Restore to the end of the archive", (*deployment).measureRecovery},
		{"wal-rebuild", "Rebuild", (*deployment).measureRebuild}, // last, because ram's new cluster does not archive
	},
}

// storeLatency is the delay of each request to the distant store.
const storeLatency = 50 * time.Millisecond

// startDistantStore returns an S3 server that the node reaches with storeLatency, and the file with its CA.
func (d *deployment) startDistantStore() (store s3server.Server, caFile string) {
	store = s3server.Start(d.T())
	target, err := url.Parse(store.Endpoint)
	d.must(err)
	proxy := httputil.NewSingleHostReverseProxy(target) // it keeps the Host header, which is signed
	proxy.Transport = &http.Transport{MaxIdleConnsPerHost: 64, DisableCompression: true}
	proxy.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }
	delayed := func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(storeLatency)
		proxy.ServeHTTP(w, r)
	}
	// On the node's own loopback interface, the switch in user space does not limit the bandwidth.
	listener, err := d.HostOf(backupNode).Listen("127.0.0.1:0")
	d.must(err)
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(delayed)}}
	server.StartTLS()
	d.T().Cleanup(server.Close)
	store.Endpoint = server.URL
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	return store, d.writeFile(backupNode, "store-ca.pem", string(ca))
}

// walPosition returns the end of the WAL in megabytes.
func (d *deployment) walPosition() float64 {
	lsn, err := pg.ParseLSN(d.Query(backupNode, "SELECT pg_current_wal_lsn()::text")[0])
	d.must(err)
	return float64(lsn) / 1e6
}

// accountsPerScale is the number of rows of pgbench_accounts for each unit of the scale factor.
const accountsPerScale = 100_000

func (d *deployment) measureArchiving() sample {
	d.drainArchive()
	session := d.Session(backupNode)
	defer session.Close()
	session.Query("CREATE TABLE loaded (LIKE pgbench_accounts)")
	before := d.walPosition()
	begun := time.Now()
	for range 2 * d.options.BackupScale {
		session.Query("INSERT INTO loaded SELECT * FROM pgbench_accounts WHERE aid <= $1", accountsPerScale)
	}
	session.Query("SELECT pg_switch_wal()::text")
	d.awaitArchiver()
	rate := (d.walPosition() - before) / time.Since(begun).Seconds()
	session.Query("DROP TABLE loaded")
	return sample{archiveMetric: rate}
}

// scatteredUpdates updates 1,000 of $2 rows. A hash with the seed $1 selects the same ones for all contenders.
const scatteredUpdates = `UPDATE pgbench_accounts SET abalance = abalance + 1 WHERE aid = ANY (ARRAY(
	SELECT (1 + abs(hashint4extended(n, $1::int) % $2::int))::int FROM generate_series(1, 1000) AS n))`

// prepareRecovery takes a backup, and archives the WAL of later updates. It returns their amount.
func (d *deployment) prepareRecovery() sample {
	// Autovacuum would give the contenders different amounts of WAL.
	d.Exec(backupNode, "ALTER TABLE pgbench_accounts SET (autovacuum_enabled = off)")
	d.drainArchive()
	d.backups.backUp(full)
	before := d.walPosition()
	session := d.Session(backupNode)
	defer session.Close()
	rows := accountsPerScale * d.options.BackupScale
	for range rows / 2 / 1000 {
		d.changes++
		session.Query(scatteredUpdates, d.changes, rows)
	}
	d.drainArchive()
	return sample{walMetric: d.walPosition() - before}
}

func (d *deployment) measureRecovery() sample {
	measured := d.prepareRecovery()
	want := d.Query(backupNode, contents)[0]
	if estimate := d.backups.estimate(); estimate > 0 {
		measured[estimateMetric] = estimate.Seconds()
	}
	d.drainArchive()
	measured[elapsedMetric] = d.timeRecovery(d.backups.recoverLatest, want)
	return measured
}

func (d *deployment) measureRebuild() sample {
	// The password of ram's own superuser does not survive a rebuild.
	d.Exec(backupNode, "CREATE ROLE survivor SUPERUSER LOGIN PASSWORD '"+peerPassword+"'")
	d.UseSuperuser(cluster.Credentials{User: "survivor", Password: peerPassword})
	measured := d.prepareRecovery()
	want := d.Query(backupNode, contents)[0]
	d.backups.destroy()
	syscall.Sync()
	measured[elapsedMetric] = d.timeRecovery(d.backups.rebuild, want)
	return measured
}

// timeRecovery returns the seconds from the call of start until the server accepts writes. want is the result of the
// query contents.
func (d *deployment) timeRecovery(start func(), want string) float64 {
	begun := time.Now()
	start()
	d.awaitWrites()
	elapsed := time.Since(begun)

	d.backups.tidy()
	if got := d.Query(backupNode, contents)[0]; got != want {
		d.T().Fatalf("the restored table has %s, want %s", got, want)
	}
	return elapsed.Seconds()
}
