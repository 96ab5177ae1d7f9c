package membership

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg/clock"
	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/testscripts/cluster"
)

// BenchmarkApplyThreeEmptyNodes compares the time that "ramctrl apply" takes to converge on three empty nodes with the
// time of a manual setup. The manual setup runs initdb, starts the primary, clones and starts two standbys
// concurrently, and ends when both stream. The benchmark measures three pairs, and reports the medians and their ratio.
func BenchmarkApplyThreeEmptyNodes(b *testing.B) {
	const pairs = 3
	var applied, manual []time.Duration
	for i := range pairs {
		// Use a sub-benchmark, so that its processes exit before the next pair.
		b.Run(fmt.Sprintf("pair=%d", i+1), func(b *testing.B) {
			for b.Loop() {
				manual = append(manual, timeManualSetup(b))
				applied = append(applied, timeApply(b))
				reportPair(b, applied[len(applied)-1], manual[len(manual)-1])
			}
		})
	}
	b.Run("median", func(b *testing.B) {
		if len(applied) == 0 {
			b.Skip("no pair was measured")
		}
		for b.Loop() {
			slices.Sort(applied)
			slices.Sort(manual)
		}
		reportPair(b, applied[len(applied)/2], manual[len(manual)/2])
	})
}

func reportPair(b *testing.B, applied, manual time.Duration) {
	b.ReportMetric(applied.Seconds(), "s-apply")
	b.ReportMetric(manual.Seconds(), "s-manual")
	b.ReportMetric(applied.Seconds()/manual.Seconds(), "ratio")
	b.ReportMetric(0, "ns/op")
}

func timeApply(b *testing.B) time.Duration {
	c := cluster.New(b, cluster.Spec{Nodes: []string{"a", "b", "c"}, UseDefaults: true}.String())
	c.Start("a", "b", "c")
	c.AwaitFormed()
	begun := time.Now()
	c.Apply("")
	c.AwaitConverged()
	return time.Since(begun)
}

// timeManualSetup measures the lower bound: the manual setup with no delay between commands.
func timeManualSetup(b *testing.B) time.Duration {
	h := cluster.NewManualServer(b)
	ports := cluster.FreePorts(b, 3)
	settings := func(port int) string {
		return fmt.Sprintf("listen_addresses = '127.0.0.1'\nport = %d\nunix_socket_directories = ''\n", port)
	}
	conninfo := func(name string) string {
		return fmt.Sprintf("host=127.0.0.1 port=%d user=postgres dbname=postgres application_name=%s", ports[0], name)
	}
	defer func() {
		for _, name := range []string{"b", "c", "a"} {
			h.Run("pg_ctl", "-D", filepath.Join(h.Dir, name), "-m", "immediate", "-w", "-s", "stop")
		}
	}()
	begun := time.Now()
	h.Run("initdb", "-D", filepath.Join(h.Dir, "a"), "--data-checksums", "-A", "trust", "-U", "postgres",
		"--no-instructions")
	h.Configure("a", settings(ports[0]))
	h.Start("a")
	var group errgroup.Group
	for i, name := range []string{"b", "c"} {
		group.Go(func() error {
			h.Run("pg_basebackup", "-D", filepath.Join(h.Dir, name), "-X", "stream", "-c", "fast", "-R", "-d",
				conninfo(name), "-C", "-S", "slot_"+name)
			h.Configure(name, settings(ports[i+1]))
			h.Start(name)
			return nil
		})
	}
	_ = group.Wait()
	for {
		out, err := exec.Command(filepath.Join(h.Bin, "psql"), "-XAtd", conninfo("bench"), "-c",
			"select count(*) from pg_stat_replication where state = 'streaming'").Output()
		if err == nil && strings.TrimSpace(string(out)) == "2" {
			return time.Since(begun)
		}
		if time.Since(begun) > cluster.Timeout {
			b.Fatal("the standbys do not stream")
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// BenchmarkIdle measures the cost per node of an idle three-node cluster: CPU time over 30 s, in percent of a core, and
// anonymous memory, PSS and RSS. A ram node consists of ramd and its guard, and is reported by role. PostgreSQL is not
// counted. If Patroni and etcd are installed, the benchmark also reports the mean of three nodes that run both. For
// reference, it reports one guard alone, and the CPU time of a bare Raft store.
//
// The nodes share one machine, so the PSS of each node includes a third of the binaries' pages.
func BenchmarkIdle(b *testing.B) {
	const interval = 30 * time.Second
	for b.Loop() {
		c := cluster.New(b, cluster.Spec{Nodes: cluster.ABC, UseDefaults: true}.String())
		c.Start(cluster.ABC...)
		c.Apply("")
		c.AwaitConverged()
		patroni := startPatroni(b)
		time.Sleep(10 * time.Second)
		type subject struct {
			pids  []int
			nodes float64
		}
		guardOf := func(node string) int { return c.FindProcess(node, "ramd", "guard").PID }
		subjects := map[string]subject{"guard": {[]int{guardOf(c.AwaitConverged().Primary)}, 1}}
		for role, node := range nodesByRole(c) {
			subjects["ram-"+role] = subject{[]int{c.FindProcess(node, "ramd", "start").PID, guardOf(node)}, 1}
		}
		if patroni != nil {
			subjects["patroni-etcd"] = subject{patroni, 3}
		}
		raftUsed := bareRaft(b)
		before := map[string]time.Duration{}
		for name, s := range subjects {
			before[name] = sum(b, s.pids, cluster.CPUTime)
		}
		time.Sleep(interval)
		percent := func(used time.Duration) float64 { return used.Seconds() / interval.Seconds() * 100 }
		b.ReportMetric(percent(raftUsed())/3, "%cpu-raft-alone")
		for name, s := range subjects {
			b.ReportMetric(percent(sum(b, s.pids, cluster.CPUTime)-before[name])/s.nodes, "%cpu-"+name)
		}
		for name, s := range subjects {
			for unit, field := range map[string]string{"anon-MB-": "Anonymous", "pss-MB-": "Pss", "rss-MB-": "Rss"} {
				b.ReportMetric(sum(b, s.pids, memoryMB(field))/s.nodes, unit+name)
			}
		}
		b.ReportMetric(0, "ns/op")
	}
}

// nodesByRole returns the names of the three nodes by role: leader, primary and standby.
func nodesByRole(c *cluster.Cluster) map[string]string {
	leader, primary, nodes := c.Leader(), c.AwaitConverged().Primary, map[string]string{}
	for _, node := range cluster.ABC {
		role := "standby"
		switch node {
		case leader: // leadership has moved off the primary's host by now
			role = "leader"
		case primary:
			role = "primary"
		}
		nodes[role] = node
	}
	return nodes
}

// ramdsOf returns the PIDs of the three ramds by role.
func ramdsOf(c *cluster.Cluster) map[string]int {
	pids := map[string]int{}
	for role, node := range nodesByRole(c) {
		pids["ramd-"+role] = c.FindProcess(node, "ramd", "start").PID
	}
	return pids
}

// BenchmarkScrape measures the additional CPU use of each idle ramd, in percent of a core, when its metrics are scraped
// every second. Intervals with and without scraping alternate.
func BenchmarkScrape(b *testing.B) {
	const rounds, interval = 10, 10 * time.Second
	for b.Loop() {
		c := cluster.New(b, cluster.Spec{Nodes: cluster.ABC, UseDefaults: true}.String())
		c.Start(cluster.ABC...)
		c.Apply("")
		c.AwaitConverged()
		time.Sleep(10 * time.Second)
		pids, extra := ramdsOf(c), map[string]time.Duration{}
		for i := range 2 * rounds {
			sign, stop := time.Duration(-1), func() {}
			if i%2 == 1 {
				sign, stop = 1, scrapeEverySecond(b, c)
			}
			for name, pid := range pids {
				extra[name] -= sign * cluster.CPUTime(b, pid)
			}
			time.Sleep(interval)
			for name, pid := range pids {
				extra[name] += sign * cluster.CPUTime(b, pid)
			}
			stop()
		}
		for name, used := range extra {
			b.ReportMetric(used.Seconds()/(rounds*interval).Seconds()*100, "%cpu-"+name)
		}
		b.ReportMetric(0, "ns/op")
	}
}

// scrapeEverySecond reads the metrics of all nodes until the returned function is called.
func scrapeEverySecond(b *testing.B, c *cluster.Cluster) (stop func()) {
	ctx, cancel := context.WithCancel(b.Context())
	var group errgroup.Group
	for _, node := range cluster.ABC {
		group.Go(func() error {
			for clock.Sleep(ctx, time.Second) {
				response, err := http.Get("http://" + c.Host(node) + ":9090/metrics")
				if err != nil {
					return err
				}
				_, err = io.Copy(io.Discard, response.Body)
				response.Body.Close()
				if err != nil {
					return err
				}
			}
			return nil
		})
	}
	return func() {
		cancel()
		if err := group.Wait(); err != nil {
			b.Error(err)
		}
	}
}

// sum adds up a measurement over several processes.
func sum[T time.Duration | float64](b *testing.B, pids []int, of func(*testing.B, int) T) (all T) {
	for _, pid := range pids {
		all += of(b, pid)
	}
	return all
}

// memoryMB returns a function that reads one field of a process's smaps_rollup, in MB.
//
// See https://docs.kernel.org/filesystems/proc.html.
func memoryMB(field string) func(*testing.B, int) float64 {
	return func(b *testing.B, pid int) float64 {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/smaps_rollup", pid))
		if err != nil {
			b.Fatal(err)
		}
		_, after, _ := strings.Cut(string(text), "\n"+field+":")
		var kb float64
		if _, err := fmt.Sscan(after, &kb); err != nil {
			b.Fatalf("reading %s of process %d: %v", field, pid, err)
		}
		return kb / 1024
	}
}

// noopMachine is a Raft state machine that does nothing.
type noopMachine struct{}

func (noopMachine) Apply(uint64, []byte) (any, error) { return nil, nil }

func (noopMachine) Snapshot() ([]byte, error) { return []byte("{}"), nil }

func (noopMachine) Restore([]byte) error { return nil }

// bareRaft runs three Raft stores in this process. The returned function reports the CPU time used since then.
func bareRaft(b *testing.B) func() time.Duration {
	var members []raftstore.Member
	var stores []*raftstore.Store
	for _, name := range []string{"x", "y", "z"} {
		s, err := raftstore.Open(raftstore.Config{
			Dir: filepath.Join(b.TempDir(), name), Cluster: "bench", Name: name, Bind: "127.0.0.1:0",
			Machine: noopMachine{}, Secret: func() []byte { return []byte("0123456789abcdef0123456789abcdef") },
			Logger: zerolog.Nop(),
			Listen: func(addr string) (net.Listener, error) { return net.Listen("tcp", addr) },
			Dial: func(ctx context.Context, addr, _ string) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, "tcp", addr)
			},
		})
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { s.Close() })
		m := s.Self()
		m.Voter = true
		members, stores = append(members, m), append(stores, s)
	}
	if err := stores[0].Bootstrap(b.Context(), members); err != nil {
		b.Fatal(err)
	}
	for {
		if _, _, known := stores[2].Leader(); known {
			break
		}
		time.Sleep(50 * time.Millisecond)
	}
	before := cluster.CPUTime(b, os.Getpid())
	return func() time.Duration { return cluster.CPUTime(b, os.Getpid()) - before }
}
