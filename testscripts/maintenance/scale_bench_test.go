package maintenance

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/procfs"

	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/pgtest/benchmark"
	"github.com/ramhq/ram/testscripts/cluster"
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
// from its successor. The data directory has RAM_BENCH_FILES additional relation files (100,000 by default), which are
// empty and belong to no table. TMPDIR must be on a disk.
func BenchmarkManyFiles(b *testing.B) {
	s := cluster.Spec{Nodes: cluster.ABC, Witnesses: []string{"c"}, AutoFailover: true, Lease: 20 * time.Second}
	forEachBuild(b, s, func(b *testing.B, c *cluster.Cluster) map[string]float64 {
		c.Start(cluster.ABC...)
		c.Apply("")
		c.AwaitConverged()
		database := filepath.Join(c.DataDir("a"), "base", "1")
		info, err := os.Stat(database)
		for i := 0; err == nil && i < benchmark.IntFromEnv("RAM_BENCH_FILES", 100_000); i++ {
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

// BenchmarkManyDatabases measures an idle node with RAM_BENCH_DATABASES databases (200 by default) for a minute, first
// while they are undeclared and then while they are declared. It reports the CPU time of ramd and PostgreSQL without
// autovacuum, the logins, and the duration of a plan.
func BenchmarkManyDatabases(b *testing.B) {
	s := cluster.OneNode
	s.Parameters = "autovacuum = false\nlog_connections = true"
	forEachBuild(b, s, func(b *testing.B, c *cluster.Cluster) map[string]float64 {
		c.Start("a")
		c.Apply("")
		c.AwaitConverged()
		declared := s
		for i := range benchmark.IntFromEnv("RAM_BENCH_DATABASES", 200) {
			c.Exec("a", fmt.Sprintf("CREATE DATABASE d%d STRATEGY file_copy", i))
			declared.Cluster += fmt.Sprintf("database \"d%d\" {}\n", i)
		}
		figures := map[string]float64{}
		idle := func(suffix string) {
			logins := func() int {
				log, _ := os.ReadFile(instance.LogFileIn(c.StateDir("a")))
				return strings.Count(string(log), "connection authorized")
			}
			cpu, before := nodeCPU(c, "a"), logins()
			time.Sleep(time.Minute)
			figures["%cpu-"+suffix] = (nodeCPU(c, "a") - cpu).Seconds() / 60 * 100
			figures["logins/min-"+suffix] = float64(logins() - before)
		}
		time.Sleep(75 * time.Second) // for the first check of the new databases
		idle("undeclared")
		began := time.Now()
		if r := c.CtlFor(scaleTimeout, "plan", c.ApplyFile(declared.String())); r.Code != 0 {
			b.Log(r)
		}
		figures["s-plan"] = time.Since(began).Seconds()
		if r := c.CtlFor(scaleTimeout, "apply", c.ApplyFile(declared.String()), "--auto-approve"); r.Code != 0 {
			b.Fatal(r)
		}
		time.Sleep(15 * time.Second)
		idle("declared")
		return figures
	})
}

// nodeCPU returns the CPU time of a node's processes and of their children that have exited.
func nodeCPU(c *cluster.Cluster, node string) (used time.Duration) {
	const tick = 10 * time.Millisecond
	for _, p := range c.Processes(node) {
		process, err := procfs.NewProc(p.PID)
		if err != nil {
			continue
		}
		if stat, err := process.Stat(); err == nil {
			used += time.Duration(int(stat.UTime+stat.STime)+stat.CUTime+stat.CSTime) * tick
		}
	}
	return used
}
