package backups

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/procfs"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/benchmark"
	"github.com/ramhq/ram/testscripts/cluster"
)

const (
	// benchRounds is the number of measurements of which the median is reported.
	benchRounds = 3
	// benchTimeout limits one command.
	benchTimeout = time.Hour
)

// changePages updates one row in each of a random hundredth of the table's pages.
var changePages = []string{`UPDATE accounts SET abalance = abalance + 1 WHERE ctid = ANY (ARRAY(
	SELECT format('(%s,%s)', page, 1 + floor(random() * 50))::tid
	FROM generate_series(0, pg_relation_size('accounts') / 8192 - 1) AS page WHERE random() < 0.01))`, "CHECKPOINT"}

// loadAccounts returns the statements that create RAM_BENCH_MB megabytes (2048 by default) of rows like pgbench's.
func loadAccounts() []string {
	// COPY FREEZE avoids a VACUUM that would write every page again. It requires that the same transaction has created
	// the table.
	return []string{
		fmt.Sprintf(`CREATE TABLE accounts (aid int NOT NULL, bid int GENERATED ALWAYS AS (aid / 100000) STORED,
				abalance int DEFAULT 0, filler char(84) DEFAULT '') WITH (fillfactor = 95, autovacuum_enabled = off);
			COPY accounts (aid) FROM PROGRAM 'seq %d' (FREEZE)`, benchmark.IntFromEnv("RAM_BENCH_MB", 2048)*6400),
		"ALTER TABLE accounts ADD PRIMARY KEY (aid)", "CHECKPOINT",
	}
}

// BenchmarkBackupCommands measures whole commands on a single node: a full backup, a backup after 1 % of the pages have
// changed, and a restore. If RAM_BENCH_BASELINE names the directory of another build, they alternate with that build's
// full backups and restores. On PostgreSQL 18, which has WAL summaries, the benchmark compares the restore of the
// thirtieth incremental backup with the restore of the full backup.
func BenchmarkBackupCommands(b *testing.B) {
	b.Run("default", benchBackupsWithBaseline)
	b.Run("18", benchBackupsAndRestores)
}

func benchBackupsWithBaseline(b *testing.B) {
	ram := newBenchNode(b, cluster.Spec{}, "", loadAccounts())
	fulls := []*series{{name: "full", measure: func() cost { return ram.backUp("--full") }}}
	incrementals := []*series{{name: "incremental", measure: func() cost { return ram.backUpChanges(changePages) }}}
	restores := []*series{{name: "restore", measure: func() cost { return ram.restore(ram.last) }}}
	if dir := os.Getenv("RAM_BENCH_BASELINE"); dir != "" {
		baseline := newBenchNode(b, cluster.Spec{}, dir, loadAccounts())
		restores = append(restores,
			&series{name: "restore-baseline", measure: func() cost { return baseline.restore(baseline.last) }})
		fulls = append(fulls, &series{name: "full-baseline", measure: func() cost { return baseline.backUp() }})
	}
	alternate(benchRounds, fulls...)
	alternate(benchRounds, incrementals...)
	reportSeries(b, slices.Concat(fulls, incrementals)...)
	alternate(benchRounds, restores...)
	reportSeries(b, restores...)
}

func benchBackupsAndRestores(b *testing.B) {
	ram := newBenchNode(b, cluster.Spec{Version: 18, BinDir: pgtest.BinDirOf(b, 18), Parameters: useSummaries}, "", loadAccounts())
	full := &series{name: "full", measure: func() cost { return ram.backUp("--full") }}
	incremental := &series{name: "incremental", measure: func() cost { return ram.backUpChanges(changePages) }}
	alternate(benchRounds, full)
	first := ram.last
	alternate(30, incremental)
	reportSeries(b, full, incremental)
	restores := []*series{
		{name: "restore-full", measure: func() cost { return ram.restore(first) }},
		{name: "restore-thirtieth", measure: func() cost { return ram.restore(ram.last) }},
	}
	alternate(benchRounds, restores...)
	reportSeries(b, restores...)
}

// BenchmarkBackupOfManyFiles measures backups of RAM_BENCH_FILES tables (100,000 by default) with one row each, on
// PostgreSQL 18. One table in a hundred changes before each incremental backup.
func BenchmarkBackupOfManyFiles(b *testing.B) {
	each := func(step int, statement string) []string {
		return []string{fmt.Sprintf(`DO $$ BEGIN FOR i IN 1..%d BY %d LOOP EXECUTE format('%s', i); COMMIT; END LOOP; END $$`,
			benchmark.IntFromEnv("RAM_BENCH_FILES", 100_000), step, statement), "CHECKPOINT"}
	}
	s := cluster.Spec{Version: 18, BinDir: pgtest.BinDirOf(b, 18), Parameters: useSummaries}
	ram := newBenchNode(b, s, "", each(1, "CREATE TABLE t%s AS SELECT 0 AS n"))
	all := []*series{
		{name: "full", measure: func() cost { return ram.backUp("--full") }},
		{name: "incremental", measure: func() cost { return ram.backUpChanges(each(100, "UPDATE t%s SET n = n + 1")) }},
	}
	alternate(benchRounds, all...)
	reportSeries(b, all...)
}

// BenchmarkBackupMemory reports ramd's anonymous memory during a full backup, an incremental backup and a restore, with
// 2 GB and with 20 GB of data. The memory depends on the number of pages and not on their content, so each page has
// only one row, which makes the load fast.
func BenchmarkBackupMemory(b *testing.B) {
	for _, gigabytes := range []int{2, 20} {
		b.Run(fmt.Sprint(gigabytes, " GB"), func(b *testing.B) {
			pages := gigabytes << 17
			ram := newBenchNode(b, cluster.Spec{}, "", []string{fmt.Sprintf(`
				CREATE TABLE accounts (aid int, filler char(400) DEFAULT '') WITH (fillfactor = 10, autovacuum_enabled = off);
				COPY accounts (aid) FROM PROGRAM 'seq %d' (FREEZE)`, pages), "CHECKPOINT"})
			change := []string{
				fmt.Sprintf(`UPDATE accounts SET aid = 0 WHERE ctid = ANY (ARRAY(
				SELECT format('(%%s,1)', page)::tid FROM generate_series(0, %d) AS page WHERE random() < 0.01))`, pages-1),
				"CHECKPOINT",
			}
			all := []*series{
				{name: "full", measure: func() cost { return ram.backUp("--full") }},
				{name: "incremental", measure: func() cost { return ram.backUpChanges(change) }},
				{name: "restore", measure: func() cost { return ram.restore(ram.last) }},
			}
			alternate(1, all...)
			reportSeries(b, all...)
		})
	}
}

// cost is the result of one command. Sizes are in megabytes, and zero if they do not apply.
type cost struct{ seconds, added, anonymous float64 }

// series is the results of one command.
type series struct {
	name    string
	measure func() cost
	results []cost
}

func alternate(rounds int, all ...*series) {
	for range rounds {
		for _, s := range all {
			s.results = append(s.results, s.measure())
		}
	}
}

func (s *series) sorted(value func(cost) float64) []float64 {
	var values []float64
	for _, c := range s.results {
		values = append(values, value(c))
	}
	slices.Sort(values)
	return values
}

// reportSeries reports the median time, the median size and the peak memory of each series. It also reports the time
// and size relative to the first series.
func reportSeries(b *testing.B, all ...*series) {
	seconds := func(s *series) float64 { return s.sorted(func(c cost) float64 { return c.seconds })[len(s.results)/2] }
	added := func(s *series) float64 { return s.sorted(func(c cost) float64 { return c.added })[len(s.results)/2] }
	for _, s := range all {
		b.Run(s.name, func(b *testing.B) {
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(seconds(s), "s")
			b.ReportMetric(seconds(s)/seconds(all[0]), "time/"+all[0].name)
			if added(s) > 0 {
				b.ReportMetric(added(s), "MB-added")
				b.ReportMetric(added(s)/added(all[0]), "bytes/"+all[0].name)
			}
			if peak := slices.Max(s.sorted(func(c cost) float64 { return c.anonymous })); peak > 0 {
				b.ReportMetric(peak, "MB-anonymous")
			}
		})
	}
}

// measureCommand runs a command that writes to a repository. If pid is not zero, it samples that process's memory.
func measureCommand(repository string, pid int, command func()) (c cost) {
	before, done := megabytesIn(repository), make(chan struct{})
	peak := make(chan float64)
	go func() {
		tick := time.NewTicker(20 * time.Millisecond)
		defer tick.Stop()
		for highest := 0.0; ; {
			select {
			case <-done:
				peak <- highest
				return
			case <-tick.C:
			}
			if p, err := procfs.NewProc(pid); err == nil {
				status, _ := p.NewStatus()
				highest = max(highest, float64(status.RssAnon)/1e6)
			}
		}
	}()
	begun := time.Now()
	command()
	c.seconds = time.Since(begun).Seconds()
	close(done)
	c.anonymous, c.added = <-peak, megabytesIn(repository)-before
	return c
}

func megabytesIn(dir string) (total float64) {
	_ = filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			if info, err := entry.Info(); err == nil {
				total += float64(info.Size()) / 1e6
			}
		}
		return nil
	})
	return total
}

// benchNode is a cluster of one node with a repository. It does not archive, so the repository contains only backups.
type benchNode struct {
	b          *testing.B
	c          *cluster.Cluster
	repository string
	taken      int    // number of backups
	last       string // ID of the newest backup
}

// newBenchNode starts a node with the ramd in the directory programs, or with this build if programs is empty. It then
// runs the SQL statements in load.
func newBenchNode(b *testing.B, s cluster.Spec, programs string, load []string) *benchNode {
	n := &benchNode{b: b, repository: b.TempDir()}
	s.Nodes, s.UseDefaults = cluster.OneNode.Nodes, true
	s.Cluster = cluster.OneNode.Cluster + cluster.RepositoryAt("file://"+n.repository)
	n.c = cluster.NewIdle(b, s.String())
	if programs != "" {
		n.c.UsePrograms(programs)
	}
	n.c.Start("a")
	n.c.Apply("")
	n.exec(load)
	return n
}

func (n *benchNode) exec(statements []string) {
	conn := n.c.Connect("a")
	defer conn.Close(n.b.Context())
	for _, statement := range statements {
		if _, err := conn.Exec(n.b.Context(), statement); err != nil {
			n.b.Fatal(err)
		}
	}
}

func (n *benchNode) ctl(args ...string) cost {
	return measureCommand(n.repository, n.c.FindProcess("a", "ramd start").PID, func() {
		if r := n.c.CtlFor(benchTimeout, args...); r.Code != 0 {
			n.b.Fatal(r)
		}
	})
}

// BackUp gives each backup its own name, because earlier builds reject two backups with the same name within a second.
func (n *benchNode) backUp(flags ...string) cost {
	n.taken++
	c := n.ctl(append([]string{"backup", "create", "--name", fmt.Sprint("b", n.taken)}, flags...)...)
	list := backups(n.c)
	n.last = list[len(list)-1].ID
	return c
}

func (n *benchNode) backUpChanges(change []string) cost {
	n.exec(change)
	return n.backUp()
}

// restore first drops the table, so that the restore finds nothing to reuse.
func (n *benchNode) restore(id string) cost {
	n.exec([]string{"DROP TABLE accounts", "CHECKPOINT"})
	c := n.ctl("backup", "restore", "--backup", id, "--to-backup-end", "--auto-approve")
	n.c.AwaitConverged()
	c.added = 0
	return c
}
