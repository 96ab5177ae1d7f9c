package compare

import (
	"fmt"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

var ramSlowStore = &contender{
	name: "ram-slow-store", label: "ram, slow store", nodes: oneNode, archives: true, overrides: rareCheckpoints,
	deploy: deployRamRemote, load: (*deployment).loadRandomData,
	settings: "One node. The repository is in versitygw, behind a TLS proxy that delays each request by 50 ms and " +
		"limits each connection to 5 MB/s.",
}

// slowStoreRate is the bandwidth of each connection to the slow store, in bytes per second.
const slowStoreRate = 5e6

const (
	fewWorkersMetric  = "workers4_mb_s"
	manyWorkersMetric = "workers16_mb_s"
	speedupMetric     = "speedup"
	fewMemoryMetric   = "workers4_memory_mb"
	manyMemoryMetric  = "workers16_memory_mb"
)

var workersSection = section{
	title: "Workers and a slow store",
	method: "The data is incompressible. Each run sets `workers` to 4 and then to 16, without a restart. A backup is the " +
		"whole command, and its rate is the size of the data divided by the time. A backlog is as much WAL, written " +
		"while the store holds all requests. Its time ends when PostgreSQL has archived it, which includes reading it " +
		"back. The memory is measured as in the rows of scaling.",
	contenders: []*contender{ramSlowStore},
	metrics: []metric{
		{name: fewWorkersMetric, title: "Rate with 4 workers", unit: "MB/s"},
		{name: manyWorkersMetric, title: "Rate with 16 workers", unit: "MB/s"},
		{name: speedupMetric, title: "Ratio of the rates", unit: "times"},
		{name: fewMemoryMetric, title: "Peak memory with 4 workers", unit: "MB"},
		{name: manyMemoryMetric, title: "Peak memory with 16 workers", unit: "MB"},
	},
	rows: []row{
		workersRow("backup", "Full backup", (*deployment).rateOfBackup),
		workersRow("archive", "Backlog of WAL", (*deployment).rateOfBacklog),
	},
}

// workersRow returns a row that calls rate, which returns MB/s, with each number of workers.
func workersRow(name, label string, rate func(*deployment) float64) row {
	return row{"workers-" + name, label, func(d *deployment) sample {
		measured := sample{}
		measured[fewWorkersMetric], measured[fewMemoryMetric] = d.withWorkers(4, rate)
		measured[manyWorkersMetric], measured[manyMemoryMetric] = d.withWorkers(16, rate)
		measured[speedupMetric] = measured[manyWorkersMetric] / measured[fewWorkersMetric]
		return measured
	}}
}

// withWorkers returns the result of rate with the slow store, and the peak memory in MB.
func (d *deployment) withWorkers(workers int, rate func(*deployment) float64) (result, memory float64) {
	d.nodeLines = map[string]string{backupNode: fmt.Sprint("workers = ", workers)}
	d.SetSpec(ramCluster{d}.spec(d.blocks))
	d.Apply("")
	d.drainArchive()
	d.link.rate.Store(slowStoreRate)
	defer d.link.rate.Store(0)
	stop := d.watchMemory()
	result = rate(d)
	return result, float64(stop()) / 1e6
}

// randomRows returns 4 MB of incompressible rows that need no TOAST. No frame of a compressor is long enough to contain
// one of them twice.
const randomRows = `SELECT string_agg(sha256(int4send(64 * r + part)), '') AS content
	FROM generate_series(1, 2048) AS r, generate_series(1, 62) AS part GROUP BY r`

// randomPortions returns how many times randomRows fits into the size that Options.BackupScale selects.
func (d *deployment) randomPortions() int { return d.options.BackupScale * 15 / 4 }

// loadRandomData creates enough tables of incompressible rows for every worker.
func (d *deployment) loadRandomData() {
	const tables = 32
	d.SetTimeout(d.dataTimeout())
	session := d.Session(backupNode)
	defer session.Close()
	session.Query("CREATE TEMPORARY TABLE portion AS " + randomRows)
	for i := range d.randomPortions() {
		if i < tables {
			session.Query(fmt.Sprintf("CREATE TABLE random_%d (content bytea)", i))
		}
		session.Query(fmt.Sprintf("INSERT INTO random_%d TABLE portion", i%tables))
	}
	session.Query("VACUUM FREEZE") // autovacuum would write WAL during a measurement
	d.setup.Data = fmt.Sprintf("%d MB, incompressible", 4*d.randomPortions())
}

func (d *deployment) rateOfBackup() float64 {
	begun := time.Now()
	d.backups.backUp(full)
	return float64(d.randomPortions()) * (4 << 20) / 1e6 / time.Since(begun).Seconds()
}

func (d *deployment) rateOfBacklog() float64 {
	before := d.walPosition()
	d.writeBacklog()
	begun := time.Now()
	d.awaitArchiver()
	return (d.walPosition() - before) / time.Since(begun).Seconds()
}

// writeBacklog writes incompressible WAL while the store holds all requests.
func (d *deployment) writeBacklog() {
	const write = `WITH portion AS MATERIALIZED (SELECT string_agg(content, '') AS content FROM (` + randomRows + `) AS r)
		SELECT count(pg_logical_emit_message(false, 'backlog', content))::text FROM portion, generate_series(1, $1::int)`
	session := d.Session(backupNode)
	defer session.Close()
	d.link.gate.Lock()
	defer d.link.gate.Unlock()
	session.Query(write, d.randomPortions())
	session.Query("SELECT pg_switch_wal()::text")
}

// storeLink shapes the traffic to the distant store. Its zero value passes all requests at full speed.
type storeLink struct {
	// gate holds new requests while it is locked.
	gate sync.RWMutex
	// rate limits each request and each response, in bytes per second, unless it is zero. With HTTP/1.1, that is also the
	// limit of a connection.
	rate atomic.Int64
}

func (l *storeLink) awaitGate() {
	l.gate.RLock()
	defer l.gate.RUnlock()
}

// limit returns a body that is read no faster than the current rate.
func (l *storeLink) limit(body io.ReadCloser) io.ReadCloser {
	rate := l.rate.Load()
	if rate == 0 || body == http.NoBody {
		return body
	}
	return &limitedBody{ReadCloser: body, rate: rate, due: time.Now()}
}

type limitedBody struct {
	io.ReadCloser
	rate int64
	due  time.Time // when the bytes that were read may have arrived
}

func (b *limitedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.due = b.due.Add(time.Duration(n) * time.Second / time.Duration(b.rate))
	// A sleep for each read would take much processor time.
	if ahead := time.Until(b.due); ahead > 20*time.Millisecond {
		time.Sleep(ahead)
	}
	return n, err
}
