package maintenance

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/procfs"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/pgtest/benchmark"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// scaleTimeout limits each wait of the benchmarks in this file.
const scaleTimeout = 20 * time.Minute

// forEachBuild calls measure with a cluster that is not started yet, and reports the figures that it returns, by unit.
// If RAM_BENCH_BASELINE names a directory with the ramd and ramctrl of another build, it then does the same with that
// build, and also reports the ratios.
func forEachBuild(b *testing.B, s cluster.Spec, measure func(*testing.B, *cluster.Cluster) map[string]float64) {
	var current map[string]float64
	run := func(name, programs string) {
		b.Run(name, func(b *testing.B) {
			c := cluster.New(b, s.String())
			if programs != "" {
				c.UsePrograms(programs)
			}
			figures := measure(b, c)
			for unit, value := range figures {
				b.ReportMetric(value, unit)
				if programs != "" && current != nil && value != 0 {
					b.ReportMetric(current[unit]/value, "ratio-"+unit)
				}
			}
			current = figures
			b.ReportMetric(0, "ns/op")
		})
	}
	run("current", "")
	if dir := os.Getenv("RAM_BENCH_BASELINE"); dir != "" {
		run("baseline", dir)
	}
}

// BenchmarkManyFiles measures a clone, and the time from the restart of a crashed primary's ramd until that node streams
// from its successor. The data directory has RAM_BENCH_SCALE additional relation files (100,000 by default), which are
// empty and belong to no table. TMPDIR must be on a disk.
func BenchmarkManyFiles(b *testing.B) {
	s := cluster.Spec{Nodes: cluster.ABC, Witnesses: []string{"c"}, AutoFailover: true, Lease: 20 * time.Second}
	forEachBuild(b, s, func(b *testing.B, c *cluster.Cluster) map[string]float64 {
		c.Start(cluster.ABC...)
		c.Apply("")
		c.AwaitConverged()
		database := filepath.Join(c.DataDir("a"), "base", "1")
		info, err := os.Stat(database)
		for i := 0; err == nil && i < benchmark.IntFromEnv("RAM_BENCH_SCALE", 100_000); i++ {
			file, owner := filepath.Join(database, fmt.Sprint(1_000_000+i)), info.Sys().(*syscall.Stat_t)
			if err = os.WriteFile(file, nil, 0o600); err == nil {
				err = os.Chown(file, int(owner.Uid), int(owner.Gid))
			}
		}
		if err != nil {
			b.Fatal(err)
		}
		streams := func(node string, begin func()) float64 {
			began := time.Now()
			begin()
			c.UntilFor(node+" streams", scaleTimeout, func() bool {
				found, err := cluster.Column[string](c, node, "SELECT status FROM pg_stat_wal_receiver")
				return err == nil && len(found) == 1 && found[0] == "streaming"
			})
			return time.Since(began).Seconds()
		}
		clone := streams("b", func() {
			if r := c.CtlFor(scaleTimeout, "reinit", "b", "--auto-approve"); r.Code != 0 {
				b.Fatal(r)
			}
		})
		c.AwaitFor("the clone is a synchronous standby", scaleTimeout, cluster.Converged)
		c.Write()
		c.KillTree("a")
		c.AwaitNewPrimary("a")
		return map[string]float64{"s-clone": clone, "s-rejoin": streams("a", func() { c.Start("a") })}
	})
}

// BenchmarkManyDatabases measures an idle node with RAM_BENCH_SCALE databases (200 by default), first
// while they are undeclared and then while they are declared. It reports the CPU time of ramd and PostgreSQL without
// autovacuum, the logins, and the duration of a plan.
func BenchmarkManyDatabases(b *testing.B) {
	const period = 75 * time.Second // includes one check of all databases, with its duration
	s := cluster.OneNode
	s.Parameters = "autovacuum = false\nlog_connections = true"
	forEachBuild(b, s, func(b *testing.B, c *cluster.Cluster) map[string]float64 {
		c.Start("a")
		c.Apply("")
		c.AwaitConverged()
		declared := s
		for i := range benchmark.IntFromEnv("RAM_BENCH_SCALE", 200) {
			c.Exec("a", fmt.Sprintf("CREATE DATABASE d%d STRATEGY file_copy", i))
			declared.Cluster += fmt.Sprintf("database \"d%d\" {}\n", i)
		}
		figures := map[string]float64{}
		logins := func() int {
			log, _ := os.ReadFile(instance.LogFileIn(c.StateDir("a")))
			return strings.Count(string(log), "connection authorized")
		}
		idle := func(suffix string) {
			cpu, before := c.NodeCPU("a"), logins()
			time.Sleep(period)
			figures["%cpu-"+suffix] = (c.NodeCPU("a") - cpu).Seconds() / period.Seconds() * 100
			figures["logins/min-"+suffix] = float64(logins()-before) / period.Minutes()
		}
		c.Stop("a")
		c.Start("a") // it checks all databases once
		c.AwaitFor("the databases are checked", scaleTimeout, cluster.Converged)
		for before := -1; before != logins(); time.Sleep(3 * time.Second) {
			before = logins()
		}
		idle("undeclared")
		began := time.Now()
		if r := c.CtlFor(scaleTimeout, "plan", c.ApplyFile(declared.String())); r.Code != 0 {
			b.Log(r)
		}
		figures["s-plan"] = time.Since(began).Seconds()
		if r := c.CtlFor(scaleTimeout, "apply", c.ApplyFile(declared.String()), "--auto-approve"); r.Code != 0 {
			b.Fatal(r)
		}
		time.Sleep(period) // both checks read every database once
		idle("declared")
		return figures
	})
}

// BenchmarkManyRevisions measures the memory of ramd with 2,000 roles, after one revision and after 77 that each add a
// role. The figures are the lowest of 15 s, so that they depend little on the garbage collector's cycle.
func BenchmarkManyRevisions(b *testing.B) {
	forEachBuild(b, cluster.OneNode, func(b *testing.B, c *cluster.Cluster) map[string]float64 {
		c.Start("a")
		c.Apply("")
		s, figures := cluster.OneNode, map[string]float64{}
		for i := range 2000 + 77 {
			s.Cluster += fmt.Sprintf("role \"role_%04d\" {\n  login = true\n  connection_limit = 10\n}\n", i)
			if i < 2000 {
				continue
			}
			if r := c.CtlFor(scaleTimeout, "apply", c.ApplyFile(s.String()), "--auto-approve"); r.Code != 0 {
				b.Fatal(r)
			}
			if revisions := i - 1999; revisions == 1 || revisions == 77 {
				anonymous, resident := math.Inf(1), math.Inf(1)
				for range 15 {
					time.Sleep(time.Second)
					status := ramdStatus(b, c)
					anonymous, resident = min(anonymous, float64(status.RssAnon)/1e6), min(resident, float64(status.VmRSS)/1e6)
				}
				figures[fmt.Sprint("anon-MB-", revisions)], figures[fmt.Sprint("rss-MB-", revisions)] = anonymous, resident
			}
		}
		return figures
	})
}

func ramdStatus(b *testing.B, c *cluster.Cluster) procfs.ProcStatus {
	process, err := procfs.NewProc(c.FindProcess("a", "ramd", "start").PID)
	if err != nil {
		b.Fatal(err)
	}
	status, err := process.NewStatus()
	if err != nil {
		b.Fatal(err)
	}
	return status
}

// BenchmarkManySegments measures ramctrl backup show with 1,000 archived segments after the backup and with
// RAM_BENCH_SCALE (a million by default), and ramd's peak memory for the plan of a restore. The segments are hard
// links to empty files, in a repository on a file system.
func BenchmarkManySegments(b *testing.B) {
	dir, url := cluster.EmptyRepository(b)
	forEachBuild(b, cluster.OneNode, func(b *testing.B, c *cluster.Cluster) map[string]float64 {
		c.Start("a")
		c.Apply(cluster.OneNode.WithBackups(cluster.RepositoryAt(url)).String())
		c.AwaitConverged()
		id := c.BackUp()
		c.ArchiveWAL()
		size, _ := strconv.ParseInt(c.Query("a", "SELECT setting FROM pg_settings WHERE name = 'wal_segment_size'")[0], 10, 64)
		figures, added := map[string]float64{}, 0
		show := func() float64 {
			began := time.Now()
			for range 3 { // the first listing may exceed the client's timeout
				r := c.CtlFor(scaleTimeout, "backup", "show", id)
				if r.Code == 0 {
					return time.Since(began).Seconds()
				}
				b.Log(r)
			}
			return math.Inf(1)
		}
		for i, count := range []int{1000, benchmark.IntFromEnv("RAM_BENCH_SCALE", 1_000_000)} {
			c.Stop("a")
			for ; added < count; added++ {
				addSegment(b, dir, uint64(added+1), size)
			}
			c.Start("a")
			c.AwaitConverged()
			suffix := []string{"-few", "-many"}[i]
			b.Log(c.CtlFor(scaleTimeout, "backup", "restore", "--to-backup-end")) // it ends for lack of an approval
			figures["peak-MB"+suffix] = float64(ramdStatus(b, c).VmHWM) / 1e6
			c.Stop("a") // to discard cached listings
			c.Start("a")
			c.AwaitConverged()
			first := show()
			figures["s-first-show"+suffix], figures["s-show"+suffix] = first, first
			for n := 0; n < 5 && !math.IsInf(first, 1); n++ {
				figures["s-show"+suffix] = min(figures["s-show"+suffix], show())
			}
		}
		c.KillTree("a")
		if err := errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o700)); err != nil {
			b.Fatal(err)
		}
		return figures
	})
}

// addSegment puts an empty object for a segment of timeline 1 into a repository, unless it exists.
func addSegment(b *testing.B, repository string, number uint64, size int64) {
	name, _ := backup.WALName(pg.SegmentName(1, number, size))
	path, empty := filepath.Join(repository, name+".zst"), filepath.Join(repository, fmt.Sprint(".empty", number/50_000))
	err := os.Link(empty, path)
	if errors.Is(err, fs.ErrNotExist) {
		err = errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(empty, nil, 0o600), os.Link(empty, path))
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		b.Fatal(err)
	}
}
