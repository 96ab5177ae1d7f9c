package compare

import (
	"fmt"
	"syscall"
	"time"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/benchmark"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// backupNode is the only node of a contender that takes backups.
const backupNode = "a"

// extent selects the data that a backup or a restore transfers.
type extent int

const (
	// full is all data.
	full extent = iota
	// delta is the differences from the previous backup, or from the old data directory.
	delta
)

// A backupTool is the software that takes and restores backups. Its methods run the commands that a user would run.
type backupTool interface {
	// repository returns the directory of the backups and the archived WAL.
	repository() string
	// backUp takes a backup. The first one is always full.
	backUp(extent)
	// restore replaces the running server with the newest backup, recovered to the end of that backup.
	restore(extent)
	// recoverLatest replaces the running server with all files of the newest backup, recovered to the end of the archive.
	recoverLatest()
	// rehearse measures the recoveries that leave the server running, and the estimate for recoverLatest. It returns nil
	// if the tool has none.
	rehearse() sample
	// destroy kills the server and deletes its data. rebuild then is like recoverLatest.
	destroy()
	rebuild()
	// tidy does the work that remains once a restored server accepts writes.
	tidy()
}

// realisticAccounts fills pgbench_accounts with 500 MB, including the index that follows. The column that pgbench leaves
// blank gets a token, three words and a number, so that zstd compresses the table 3.6 times instead of 20 times. The
// values repeat in each of the 32 branches, at a distance beyond the window of the compressors.
const realisticAccounts = `DO $$BEGIN
	CREATE TEMPORARY TABLE fillers ON COMMIT DROP AS
	WITH vocabulary AS (
		SELECT array_agg(translate(left(md5(n::text), 3 + n % 6), '0123456789', 'tionshrlum')) AS words
		FROM generate_series(1, 256) AS n)
	SELECT n, concat_ws(' ', md5(n::text), words[1 + (h & 255)], words[1 + (h >> 8 & 255)], words[1 + (h >> 16 & 255)],
		h >> 24 & 255) AS filler
	FROM vocabulary, generate_series(1, 100000) AS n, hashint4(n) AS h;
	FOR branch IN 1..32 LOOP
		INSERT INTO pgbench_accounts SELECT (branch - 1) * 100000 + n, branch, 0, filler FROM fillers;
	END LOOP;
END$$`

// loadRealisticData creates pgbench's tables, and as many other databases with the same accounts as the size requires.
func (d *deployment) loadRealisticData(gigabytes int) {
	d.SetTimeout(d.dataTimeout())
	d.Pgbench("--initialize", "--init-steps=dt")
	d.Exec(backupNode, "INSERT INTO pgbench_branches (bid, bbalance) SELECT generate_series(1, 32), 0")
	d.Exec(backupNode, realisticAccounts)
	d.Pgbench("--initialize", "--init-steps=vp")
	d.createCopies(2*gigabytes-1, realisticAccounts)
}

// createCopies creates databases whose pgbench_accounts is filled by the statement accounts. All but the first are copies
// of files, which need no WAL. No contender stores equal blocks of different files only once.
func (d *deployment) createCopies(count int, accounts string) {
	const template = "copy_1"
	d.Exec(backupNode, "CREATE DATABASE "+template)
	d.execIn(template, "CREATE TABLE pgbench_accounts (aid int NOT NULL, bid int, abalance int, filler char(84))")
	d.execIn(template, accounts)
	d.execIn(template, "ALTER TABLE pgbench_accounts ADD PRIMARY KEY (aid)")
	d.execIn(template, fmt.Sprintf(`DO $$BEGIN FOR n IN 1..%d LOOP
		EXECUTE format('CREATE TABLE small_%%s AS SELECT md5(n::text) FROM generate_series(1, 10) n', n); END LOOP; END$$`,
		d.contender.smallTables))
	d.execIn(template, "VACUUM (FREEZE, ANALYZE)")
	d.copies = []string{template}
	strategy := ""
	if pgtest.Major(d.T()) >= 15 { // it is the only one before
		strategy = " STRATEGY FILE_COPY"
	}
	for number := 2; number <= count; number++ {
		name := fmt.Sprint("copy_", number)
		d.Exec(backupNode, "CREATE DATABASE "+name+" TEMPLATE "+template+strategy)
		d.copies = append(d.copies, name)
	}
}

// execIn runs a statement in a database, and closes its session.
func (d *deployment) execIn(database, sql string, args ...any) {
	ctx := d.T().Context()
	conn := d.ConnectTo(backupNode, database)
	defer conn.Close(ctx)
	_, err := conn.Exec(ctx, sql, args...)
	d.must(err)
}

func (d *deployment) measureFullBackup() sample { return d.measureBackup(full) }

func (d *deployment) measureIncrementalBackup() sample {
	d.drainArchive()
	d.backups.backUp(delta)
	d.changePages()
	return d.measureBackup(delta)
}

func (d *deployment) measureBackup(e extent) sample {
	d.drainArchive()
	before := benchmark.DirSize(d.backups.repository())
	begun := time.Now()
	d.backups.backUp(e)
	elapsed := time.Since(begun)
	d.awaitArchiver()
	added := benchmark.DirSize(d.backups.repository()) - before
	return sample{elapsedMetric: elapsed.Seconds(), storedMetric: float64(added) / 1e6}
}

// contents summarizes a table that changePages changes. If there are copies, it is one that pgbench does not use.
func (d *deployment) contents() (summary string) {
	const query = "SELECT count(*) || ' rows, sum ' || sum(abalance) FROM pgbench_accounts"
	if len(d.copies) == 0 {
		return d.Query(backupNode, query)[0]
	}
	ctx := d.T().Context()
	conn := d.ConnectTo(backupNode, d.copies[len(d.copies)-1])
	defer conn.Close(ctx)
	d.must(conn.QueryRow(ctx, query).Scan(&summary))
	return summary
}

func (d *deployment) awaitWrites() {
	d.UntilFor("the restored server accepts writes", d.dataTimeout(), func() bool {
		_, err := cluster.Column[string](d.Cluster.Cluster, backupNode, "UPDATE pgbench_branches SET bbalance = 0")
		if err != nil {
			time.Sleep(150 * time.Millisecond) // each login takes processor time from the recovery
		}
		return err == nil
	})
}

func (d *deployment) measureRestore(e extent) sample {
	want := d.contents()
	d.drainArchive()
	d.backups.backUp(delta)
	d.changePages()
	d.drainArchive()
	return sample{elapsedMetric: d.timeRecovery(func() { d.backups.restore(e) }, want)}
}

// changeRows updates one row in about a hundredth of the pages of pgbench_accounts. A hash of the page number and $1
// selects the pages, so that they are the same for all contenders.
const changeRows = `UPDATE pgbench_accounts SET abalance = abalance + 1 WHERE ctid = ANY (ARRAY(
	SELECT format('(%s,%s)', page, 1 + $1::int % 50)::tid
	FROM generate_series(0, pg_relation_size('pgbench_accounts') / 8192 - 1) AS page
	WHERE hashint8extended(page, $1::int) % 100 = 0))`

func (d *deployment) changePages() {
	d.changes++
	d.Exec(backupNode, changeRows, d.changes)
	for _, database := range d.copies {
		d.execIn(database, changeRows, d.changes)
	}
}

// drainArchive writes all changes to disk and archives their WAL, so that the next command does not pay for them.
func (d *deployment) drainArchive() {
	d.ExecPrimary("CHECKPOINT; SELECT pg_switch_wal()")
	d.awaitArchiver()
	syscall.Sync()
}

// awaitArchiver waits until all complete WAL segments are archived.
func (d *deployment) awaitArchiver() {
	session := d.Session(backupNode)
	defer session.Close()
	d.UntilFor("all WAL is archived", d.dataTimeout(), func() bool {
		return len(session.Query("SELECT name FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready'")) == 0
	})
}

// dataTimeout limits a wait whose duration depends on the amount of data.
func (d *deployment) dataTimeout() time.Duration {
	return cluster.Timeout + time.Duration(d.options.BackupScale)*5*time.Second +
		time.Duration(d.contender.gigabytes)*time.Minute
}
