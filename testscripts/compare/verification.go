package compare

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"time"
)

var (
	ramVerify        = withIndexes(*ramBackup)
	pgBackRestVerify = withIndexes(*pgBackRest)
)

// withIndexes returns a variant of c with the data of loadIndexedTables.
func withIndexes(c contender) *contender {
	c.name += "-indexes"
	c.gigabytes = 0
	c.load = (*deployment).loadIndexedTables
	return &c
}

var verificationSection = section{
	title: "Verification",
	method: "The data is six tables with two B-tree indexes each. ram runs `ramctrl backup verify`. pgBackRest restores " +
		"to another directory, where PostgreSQL recovers to the end of the backup. `pg_checksums --check` follows, and " +
		"then `pg_amcheck --all --heapallindexed` with a job for each core. Both times include the removal of the " +
		"directory. No transaction follows the backup.",
	contenders: []*contender{ramVerify, pgBackRestVerify},
	metrics:    []metric{{name: elapsedMetric, title: "Duration of a verification", unit: "s"}},
	rows:       []row{{"verify-indexes", "12 indexes", (*deployment).measureVerification}},
}

// rowsPerScale is the number of rows in each table of loadIndexedTables with which all of them take about 15 MB.
const rowsPerScale = 14000

// loadIndexedTables creates six tables with a sequential and a random index each, of Options.BackupScale in all.
func (d *deployment) loadIndexedTables() {
	d.SetTimeout(d.dataTimeout())
	for n := range 6 {
		table := fmt.Sprint("indexed_", n)
		d.Exec(backupNode, fmt.Sprintf(`CREATE TABLE %s AS
			SELECT n AS id, hashint4(n) AS other, 0 AS balance, (md5(n::text) || ' ' || n)::char(84) AS filler
			FROM (SELECT generate_series(1, %d) AS n) AS numbers`, table, rowsPerScale*d.options.BackupScale))
		d.Exec(backupNode, "ALTER TABLE "+table+" ADD PRIMARY KEY (id)")
		d.Exec(backupNode, "CREATE INDEX ON "+table+" (other)")
	}
	d.Exec(backupNode, "VACUUM (FREEZE, ANALYZE)")
}

// A verifier is a backupTool that can test a backup.
type verifier interface {
	// verify restores the newest backup beside the running server, checks its pages and indexes, and removes it.
	verify()
}

func (d *deployment) measureVerification() sample {
	d.ensureBackup()
	d.drainArchive()
	begun := time.Now()
	d.backups.(verifier).verify()
	return sample{elapsedMetric: time.Since(begun).Seconds()}
}

func (r ramCluster) verify() { r.ctl(delta, "backup", "verify") }

func (p pgBackRestTool) verify() {
	const port = "5499" // only in the name of the socket
	dir, home := p.DataDir(backupNode)+".verify", p.home(backupNode)
	pgCtl := func(args ...string) {
		p.run(backupNode, p.program("pg_ctl"), append(args, "--wait", "--timeout=3600", "--pgdata", dir)...)
	}
	start := func() {
		pgCtl("start", "--log", filepath.Join(home, "verify.log"),
			"--options", "-c listen_addresses= -c fsync=off -c autovacuum=off -k "+home+" -p "+port)
	}
	login := []string{"--host", home, "--port", port, "--username=postgres"}

	p.pgBackRest("restore", "--pg1-path="+dir, "--type=immediate", "--target-action=promote", "--archive-mode=off")
	start()
	p.UntilFor("the restored server is promoted", p.dataTimeout(), func() bool {
		query := p.command(backupNode, p.program("psql"), append(login, "-XAtc", "SELECT pg_is_in_recovery()")...)
		return strings.TrimSpace(p.Run(backupNode, query).Stdout) == "f"
	})
	pgCtl("stop", "--mode=fast")
	p.run(backupNode, p.program("pg_checksums"), "--check", "--pgdata", dir)
	start()
	p.run(backupNode, p.program("pg_amcheck"), append(login, "--all", "--install-missing", "--heapallindexed",
		fmt.Sprint("--jobs=", runtime.GOMAXPROCS(0)))...)
	pgCtl("stop", "--mode=immediate")
	p.must(os.RemoveAll(dir))
}
