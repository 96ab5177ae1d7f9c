package membership

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// BenchmarkIdle measures the cost per node of an idle three-node cluster: CPU time over 30 s, in percent of a core, and
// anonymous memory, PSS and RSS. A ram node consists of ramd and its guard, and is reported by role. PostgreSQL is not
// counted. If Patroni and etcd are installed, the benchmark also reports the mean of three nodes that run both. For
// reference, it reports one guard alone, the CPU time of a bare Raft store, and that of all nodes with PostgreSQL.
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
		clusterCPU := func() time.Duration { return c.NodeCPU("a") + c.NodeCPU("b") + c.NodeCPU("c") }
		clusterBefore := clusterCPU()
		time.Sleep(interval)
		percent := func(used time.Duration) float64 { return used.Seconds() / interval.Seconds() * 100 }
		b.ReportMetric(percent(clusterCPU()-clusterBefore), "%cpu-cluster-with-postgresql")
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
