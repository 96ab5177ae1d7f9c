package maintenance

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// upgradeCase is the content of a cluster that is upgraded.
type upgradeCase struct {
	tables, megabytes int
}

// statements creates tables with a primary key and a TOAST table each. The first one holds the data.
func (u upgradeCase) statements() []string {
	return []string{
		fmt.Sprintf(`DO $$ BEGIN FOR i IN 1..%d LOOP
			EXECUTE format('CREATE TABLE t%%s (i int PRIMARY KEY, t text); INSERT INTO t%%1$s VALUES (0, ''x'')', i);
			IF i %% 100 = 0 THEN COMMIT; END IF;
		END LOOP; END $$`, u.tables),
		// A low fill factor puts each row on a separate page, without much WAL. FREEZE keeps VACUUM from writing the
		// pages again.
		"ALTER TABLE t1 SET (fillfactor = 10), ALTER t SET DEFAULT repeat('x', 400)",
		fmt.Sprintf("TRUNCATE t1; COPY t1 (i) FROM PROGRAM 'seq %d' (FREEZE)", u.megabytes*128),
		"VACUUM ANALYZE",
	}
}

// BenchmarkMajorUpgrade measures how long commits pause during the upgrade of three nodes from PostgreSQL 15 to 18. In
// alternation, it measures pg_upgrade --link alone, on the data of the standby that was kept on 15. It reports:
//   - the medians of RAM_BENCH_RUNS rounds (default 1) and their ratio;
//   - the ratio of the pause to the rehearsal's estimate;
//   - the amount of data that a standby receives.
func BenchmarkMajorUpgrade(b *testing.B) {
	rounds, _ := strconv.Atoi(os.Getenv("RAM_BENCH_RUNS"))
	for _, u := range []upgradeCase{{10, 50}, {5000, 50}, {10, 5000}} {
		b.Run(fmt.Sprintf("tables=%d/MB=%d", u.tables, u.megabytes), func(b *testing.B) {
			for b.Loop() {
				var pauses, estimates, bare []time.Duration
				var received float64
				for range max(rounds, 1) {
					host := cluster.NewManualServer(b)
					pause, estimate, bytes := u.upgradeCluster(b, filepath.Join(host.Dir, "old"))
					pauses, estimates, received = append(pauses, pause), append(estimates, estimate), bytes
					bare = append(bare, upgradeBare(b, host))
				}
				b.Logf("pauses: %v\nestimates: %v\npg_upgrade: %v", pauses, estimates, bare)
				median := func(d []time.Duration) float64 { return slices.Sorted(slices.Values(d))[len(d)/2].Seconds() }
				b.ReportMetric(median(pauses), "s-ram")
				b.ReportMetric(median(bare), "s-pg_upgrade")
				b.ReportMetric(median(pauses)/median(bare), "ratio")
				b.ReportMetric(median(pauses)/median(estimates), "pause/estimate")
				b.ReportMetric(received/1e6, "MB-received")
				b.ReportMetric(0, "ns/op")
			}
		})
	}
}

// scope is a testing.TB whose cleanup functions run at the end of one round.
type scope struct {
	testing.TB
	cleanups []func()
}

func (s *scope) Cleanup(fn func()) { s.cleanups = append(s.cleanups, fn) }

func (s *scope) end() {
	for _, fn := range slices.Backward(s.cleanups) {
		fn()
	}
}

var (
	predictedPause = regexp.MustCompile(`predicts a write pause of ([0-9hms.]+[hms])`)
	bundleSent     = regexp.MustCompile(`"bytes":(\d+).*sent the files of the major upgrade`)
)

// upgradeCluster returns the write pause, its estimate, and the size in bytes of the files from pg_upgrade that the
// primary sends to a standby. One standby stays on the old version; upgradeCluster moves its data directory to the path
// keep.
func (u upgradeCase) upgradeCluster(b *testing.B, keep string) (pause, estimate time.Duration, received float64) {
	round := &scope{TB: b}
	defer round.end()
	on15 := cluster.Spec{Nodes: cluster.ABC, UseDefaults: true}.OnMajor(b, 15)
	on18 := on15.OnMajor(b, 18)
	c := cluster.New(round, on15.String())
	c.Start(cluster.ABC...)
	c.Apply("")
	primary := c.AwaitConverged().Primary
	conn := c.Connect(primary)
	for _, statement := range u.statements() {
		if _, err := conn.Exec(b.Context(), statement); err != nil {
			b.Fatal(err)
		}
	}
	end := c.Query(primary, "SELECT pg_current_wal_lsn()::text")[0]
	for _, node := range cluster.ABC {
		c.UntilFor("node "+node+" has the data", time.Hour, func() bool {
			return node == primary || c.Query(node, "SELECT (pg_last_wal_replay_lsn() >= '"+end+"')::text")[0] == "true"
		})
	}
	syscall.Sync() // otherwise the first checkpoint would have to write all data
	c.AwaitConverged()
	plan := c.Apply(on18.String(), "--detach") // the upgrade begins with another rehearsal
	match := predictedPause.FindStringSubmatch(plan.Stdout + plan.Stderr)
	if match == nil {
		b.Fatalf("the plan has no estimate: %s", plan)
	}
	estimate, _ = time.ParseDuration(match[1])
	pause = commitGap(b, conn.Config(), func() {
		c.UntilFor("the new primary runs", time.Hour, func() bool {
			return strings.Contains(c.Log(primary), "updated the extensions")
		})
	})
	if match := bundleSent.FindStringSubmatch(c.Log(primary)); match != nil {
		received, _ = strconv.ParseFloat(match[1], 64)
	}
	for _, node := range cluster.ABC {
		if strings.TrimSpace(c.ReadData(node, "PG_VERSION")) != "15" {
			continue
		}
		if r := c.StopPostgres(node); r.Code != 0 {
			b.Fatal(r)
		}
		if err := os.Rename(c.DataDir(node), keep); err != nil {
			b.Fatal(err)
		}
	}
	return pause, estimate, received
}

// upgradeBare returns the duration of pg_upgrade --link, without initdb, the shutdown and the start. It first turns the
// standby in the directory "old" into a primary with the default configuration.
func upgradeBare(b *testing.B, old cluster.ManualServer) time.Duration {
	defer os.RemoveAll(old.Dir)
	next := old
	old.Bin, next.Bin = pgtest.BinDirOf(b, 15), pgtest.BinDirOf(b, 18)
	next.Run("initdb", "-D", "new", "--data-checksums", "--encoding=UTF8", "--locale=C.UTF-8", "-A", "trust", "-U",
		"postgres",
		"--wal-segsize=4") // as in ram's data directories
	path := func(name string) string { return filepath.Join(old.Dir, "old", name) }
	config := fmt.Appendf(nil, "listen_addresses = '127.0.0.1'\nunix_socket_directories = ''\nport = %d\n",
		pgtest.FreePort(b))
	err := errors.Join(os.Remove(path("standby.signal")), os.WriteFile(path("postgresql.conf"), config, 0o600),
		os.WriteFile(path("pg_hba.conf"), []byte("local all all trust\n"), 0o600))
	if err != nil {
		b.Fatal(err)
	}
	old.Start("old")
	old.Run("pg_ctl", "-D", path(""), "-w", "-s", "-t", "600", "stop")
	syscall.Sync()
	began := time.Now()
	next.Run("pg_upgrade", "--link", "-U", "postgres", "-b", old.Bin, "-B", next.Bin, "-d", "old", "-D", "new")
	return time.Since(began).Round(time.Millisecond)
}
