package compare

import (
	"encoding/pem"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"syscall"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/s3server"
)

// rareCheckpoints gives all contenders the same WAL. Each checkpoint would add another image of most pages.
var rareCheckpoints = map[string]string{"max_wal_size": "8GB", "checkpoint_timeout": "1h"}

var (
	ramRecovery = &contender{
		name: "ram-recovery", label: "ram, directory", color: 0, nodes: oneNode, archives: true, deploy: deployRamBackup,
		overrides: rareCheckpoints,
		settings:  "One node with the defaults, and a repository on the same file system.",
	}
	earlierRecovery = &contender{
		name: "earlier-recovery", label: "Earlier ram, directory", color: 4, nodes: oneNode, archives: true, earlier: true,
		overrides: rareCheckpoints, deploy: deployRamBackup, settings: "The same with the build in `EARLIER`.",
	}
	pgBackRestRecovery = &contender{
		name: "pgbackrest-recovery", label: "pgBackRest, directory", color: 2, nodes: oneNode, archives: true,
		overrides: rareCheckpoints, deploy: deployPgBackRestRecovery,
		settings: "The settings of **pgBackRest**, with `archive-async` and one process for each core.",
	}
	baseBackupRecovery = &contender{
		name: "postgres-recovery", label: "pg_basebackup and cp", color: 3, nodes: oneNode, archives: true,
		overrides: rareCheckpoints, deploy: deployBaseBackup, settings: "The same as pg_basebackup above.",
	}
	ramRemote = &contender{
		name: "ram-s3", label: "ram, S3", color: 0, nodes: oneNode, archives: true, deploy: deployRamRemote,
		overrides: rareCheckpoints,
		settings: "One node with the defaults. The repository is in versitygw, behind a TLS proxy that delays each " +
			"request by 50 ms.",
	}
	pgBackRestRemote = &contender{
		name: "pgbackrest-s3", label: "pgBackRest, S3", color: 2, nodes: oneNode, archives: true,
		overrides: rareCheckpoints, deploy: deployPgBackRestRemote,
		settings: "The same store, with `archive-async` and eight processes, which is as many segments as ram fetches at a time.",
	}
)

const (
	estimateMetric = "estimate_s"
	verifyMetric   = "verify_s"
	extractMetric  = "extract_s"
	walMetric      = "wal_mb"
	archiveMetric  = "archived_mb_s"
)

var recoverySection = section{
	title: "Archiving and recovery",
	method: "The rate of archiving is an amount of WAL, divided by the time from the first statement until all of it " +
		"is archived. A bulk load inserts two copies of pgbench's largest table, and competes with the archiver for the " +
		"cores. A burst writes as much WAL as logical messages, which cost the server little.\n\nBefore a recovery, half as many scattered updates as the table " +
		"has rows follow a backup. All files are restored, and all WAL is replayed. The time ends when the server " +
		"commits a write, and its data is checked. A restore begins with a running server, and a rebuild with an empty " +
		"host, on which ram also forms a cluster. It replays the same WAL, and any that followed the restore. " +
		"The estimate is that of `ramctrl status` after a verification. That and " +
		"the extraction of a small table replay the same WAL. The servers have `max_wal_size=8GB` and " +
		"`checkpoint_timeout=1h`.",
	contenders: []*contender{
		ramRecovery, earlierRecovery, pgBackRestRecovery, baseBackupRecovery, ramRemote, pgBackRestRemote,
	},
	metrics: []metric{
		{name: elapsedMetric, title: "Duration of a recovery", unit: "s"},
		{name: estimateMetric, title: "Estimated duration", unit: "s"},
		{name: verifyMetric, title: "Duration of a verification", unit: "s"},
		{name: extractMetric, title: "Duration of an extraction", unit: "s"},
		{name: walMetric, title: "Replayed WAL", unit: "MB"},
		{name: archiveMetric, title: "Rate of archiving", unit: "MB/s", moreIsBetter: true},
	},
	rows: []row{
		{"wal-archive", "Bulk load", (*deployment).measureArchiving},
		{"wal-burst", "Burst", (*deployment).measureBurst},
		{"wal-restore", "Restore to the end of the archive", (*deployment).measureRecovery},
		{"wal-rebuild", "Rebuild", (*deployment).measureRebuild}, // last, because ram's new cluster does not archive
	},
}

// storeLatency is the delay of each request to the distant store.
const storeLatency = 50 * time.Millisecond

// startDistantStore returns an S3 server that the node reaches with a latency, and the file with its CA.
func (d *deployment) startDistantStore(latency time.Duration) (store s3server.Server, caFile string) {
	store = s3server.Start(d.T())
	target, err := url.Parse(store.Endpoint)
	d.must(err)
	proxy := httputil.NewSingleHostReverseProxy(target) // it keeps the Host header, which is signed
	proxy.Transport = &http.Transport{MaxIdleConnsPerHost: 64, DisableCompression: true}
	proxy.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }
	proxy.ModifyResponse = func(r *http.Response) error {
		r.Body = d.link.limit(r.Body)
		return nil
	}
	delayed := func(w http.ResponseWriter, r *http.Request) {
		d.link.awaitGate()
		time.Sleep(latency)
		r.Body = d.link.limit(r.Body)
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
	session := d.Session(backupNode)
	defer session.Close()
	session.Query("CREATE TABLE loaded (LIKE pgbench_accounts)")
	defer session.Query("DROP TABLE loaded")
	return d.timeArchiving(func() {
		for range 2 * d.options.BackupScale {
			session.Query("INSERT INTO loaded SELECT * FROM pgbench_accounts WHERE aid <= $1", accountsPerScale)
		}
	})
}

// burst writes the text of 10,000 rows, which is about 1 MB, to the WAL $1 times.
const burst = `WITH payload AS MATERIALIZED (SELECT string_agg(a::text, '') AS rows FROM pgbench_accounts a WHERE aid <= 10000)
	SELECT count(pg_logical_emit_message(false, 'burst', rows))::text FROM payload, generate_series(1, $1::int)`

// measureBurst writes WAL with almost no processor time, so that the archiver limits the rate.
func (d *deployment) measureBurst() sample {
	session := d.Session(backupNode)
	defer session.Close()
	return d.timeArchiving(func() { session.Query(burst, 30*d.options.BackupScale) })
}

// timeArchiving returns the rate at which the WAL of write is produced and archived.
func (d *deployment) timeArchiving(write func()) sample {
	d.drainArchive()
	before := d.walPosition()
	begun := time.Now()
	write()
	d.Query(backupNode, "SELECT pg_switch_wal()::text")
	d.awaitArchiver()
	return sample{archiveMetric: (d.walPosition() - before) / time.Since(begun).Seconds()}
}

// scatteredUpdates updates 1,000 of $2 rows. A hash with the seed $1 selects the same ones for all contenders.
const scatteredUpdates = `UPDATE pgbench_accounts SET abalance = abalance + 1 WHERE aid = ANY (ARRAY(
	SELECT (1 + abs(hashint4extended(n, $1::int) % $2::int))::int FROM generate_series(1, 1000) AS n))`

// prepareRecovery takes a backup and updates rows, unless an earlier row has done so, and archives all WAL. It returns
// the amount of WAL since the backup, and the result of contents.
func (d *deployment) prepareRecovery() (measured sample, want string) {
	if d.backedUpAt == 0 {
		// Autovacuum would give the contenders different amounts of WAL.
		d.Exec(backupNode, "ALTER TABLE pgbench_accounts SET (autovacuum_enabled = off)")
		d.drainArchive()
		d.backups.backUp(full)
		d.backedUpAt = d.walPosition()
		d.updateScatteredRows()
	}
	want = d.contents() // it writes WAL too, for hint bits
	d.drainArchive()
	return sample{walMetric: d.walPosition() - d.backedUpAt}, want
}

func (d *deployment) updateScatteredRows() {
	session := d.Session(backupNode)
	defer session.Close()
	rows := accountsPerScale * d.options.BackupScale
	for range rows / 2 / 1000 {
		d.changes++
		session.Query(scatteredUpdates, d.changes, rows)
	}
}

func (d *deployment) measureRecovery() sample {
	measured, want := d.prepareRecovery()
	maps.Copy(measured, d.backups.rehearse())
	d.drainArchive()
	measured[elapsedMetric] = d.timeRecovery(d.backups.recoverLatest, want)
	return measured
}

func (d *deployment) measureRebuild() sample {
	// The password of ram's own superuser does not survive a rebuild.
	d.Exec(backupNode, "CREATE ROLE survivor SUPERUSER LOGIN PASSWORD '"+peerPassword+"'")
	d.UseSuperuser(cluster.Credentials{User: "survivor", Password: peerPassword})
	measured, want := d.prepareRecovery()
	d.backups.destroy()
	syscall.Sync()
	measured[elapsedMetric] = d.timeRecovery(d.backups.rebuild, want)
	return measured
}

// timeRecovery returns the seconds from the call of start until the server accepts writes. want is the result of
// contents.
func (d *deployment) timeRecovery(start func(), want string) float64 {
	begun := time.Now()
	start()
	d.awaitWrites()
	elapsed := time.Since(begun)

	d.backups.tidy()
	if got := d.contents(); got != want {
		d.T().Fatalf("the restored table has %s, want %s", got, want)
	}
	return elapsed.Seconds()
}
