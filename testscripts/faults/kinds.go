package faults

import (
	"cmp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// role selects the node that a fault affects.
type role int

const (
	ofPrimary role = iota
	ofLeader
	ofStandby
	ofAny
)

// String describes the role.
func (r role) String() string { return [...]string{"primary", "leader", "a standby", "any node"}[r] }

// kind is a type of fault. inject may ignore node, and pick is a random number.
type kind struct {
	name   string
	inject func(c *Cluster, node string, pick uint64)
}

// find returns the node that has a role according to the best available status, or an arbitrary node if the role is
// unknown.
func (c *Cluster) find(r role, pick uint64) string {
	s, _ := c.Status()
	name := ""
	switch r {
	case ofPrimary:
		name = s.Primary
	case ofLeader:
		name = s.Raft.Leader
	case ofStandby:
		standbys := c.standbys(s.Primary)
		name = standbys[pick%uint64(len(standbys))]
	case ofAny:
	}
	return cmp.Or(name, c.names[pick%uint64(len(c.names))])
}

// kinds lists all types of fault. Reordering it changes the meaning of seeds.
var kinds = []kind{
	{"postmaster killed", func(c *Cluster, n string, _ uint64) { c.signalPostmaster(n, syscall.SIGKILL) }},
	{"postmaster frozen", func(c *Cluster, n string, _ uint64) { c.signalPostmaster(n, syscall.SIGSTOP) }},
	{
		"process of PostgreSQL killed",
		func(c *Cluster, n string, pick uint64) { c.signalOne(n, syscall.SIGKILL, "postgres: ", pick) },
	},
	{
		"process of PostgreSQL frozen",
		func(c *Cluster, n string, pick uint64) { c.signalOne(n, syscall.SIGSTOP, "postgres: ", pick) },
	},
	{"guard killed", func(c *Cluster, n string, _ uint64) { c.HostOf(n).Signal(syscall.SIGKILL, "ramd guard") }},
	{"guard frozen", func(c *Cluster, n string, _ uint64) { c.HostOf(n).Signal(syscall.SIGSTOP, "ramd guard") }},
	{"ramd killed", func(c *Cluster, n string, _ uint64) {
		if c.runs(n) {
			c.Kill9(n)
		}
	}},
	{"ramd frozen", func(c *Cluster, n string, _ uint64) { c.HostOf(n).Signal(syscall.SIGSTOP, "ramd start") }},
	{"ramd killed and started again", func(c *Cluster, n string, _ uint64) {
		if c.runs(n) {
			c.Kill9(n)
		}
		c.Start(n)
	}},
	{"everything killed", func(c *Cluster, n string, _ uint64) { c.KillHost(n) }},
	{"everything killed and started again", func(c *Cluster, n string, _ uint64) { c.KillHost(n); c.Start(n) }},
	{"power lost", func(c *Cluster, n string, _ uint64) { c.Net.Cut(n); c.KillHost(n) }},
	{"everything frozen", func(c *Cluster, n string, _ uint64) { c.HostOf(n).StopAll() }},
	{"cut off", func(c *Cluster, n string, _ uint64) { c.Net.Cut(n) }},
	{"cut off from the others", func(c *Cluster, n string, _ uint64) { c.Net.Split([]string{n}, c.Others(n)) }},
	{"packets to the other nodes dropped", func(c *Cluster, n string, _ uint64) {
		for _, other := range c.Others(n) {
			c.Net.CutOneWay(n, other)
		}
	}},
	{"packets from the other nodes dropped", func(c *Cluster, n string, _ uint64) {
		for _, other := range c.Others(n) {
			c.Net.CutOneWay(other, n)
		}
	}},
	{"packets to one other node dropped", func(c *Cluster, n string, pick uint64) {
		c.Net.CutOneWay(n, c.Others(n)[pick%uint64(len(c.names)-1)])
	}},
	{"20 % of packets lost", func(c *Cluster, n string, _ uint64) { c.Net.Loss(n, 20) }},
	{"300 ms latency", func(c *Cluster, n string, _ uint64) { c.Net.Latency(n, 300*time.Millisecond) }},
	{"300 ms latency everywhere", func(c *Cluster, _ string, _ uint64) {
		for _, name := range c.names {
			c.Net.Latency(name, 300*time.Millisecond)
		}
	}},
	{"all hosts killed", func(c *Cluster, _ string, _ uint64) {
		for _, name := range c.names {
			c.KillHost(name)
		}
	}},
	{"disk of the Raft log full", func(c *Cluster, n string, _ uint64) { c.FillDisk(n, StateDisk) }},
	{"disk of the data full", func(c *Cluster, n string, _ uint64) { c.FillDisk(n, DataDisk) }},
	{"backend killed", ifPossible((*Cluster).killBackend)},
	{"replay paused on a standby", onStandby((*Cluster).pauseReplay)},
	{"WAL damaged on a standby", onStandby((*Cluster).damageWAL)},
	{"WAL damaged on a standby, then the primary's host killed", func(c *Cluster, _ string, pick uint64) {
		onStandby((*Cluster).damageWAL)(c, "", pick)
		c.KillHost(c.find(ofPrimary, pick))
	}},
	{"data page damaged", ifPossible((*Cluster).damagePage)},
	{"reads fail", ifPossible(func(c *Cluster, n string) error { return c.failIO(n, readCalls) })},
	{"writes fail", ifPossible(func(c *Cluster, n string) error { return c.failIO(n, writeCalls) })},
	{"ramd cannot read the data directory", ifPossible((*Cluster).failInspection)},
	{"ramd cannot connect to PostgreSQL", ifPossible((*Cluster).failSessions)},
	{"postmaster killed, and slow to start", ifPossible((*Cluster).slowStart)},
	{"all hosts killed, and the primary's disks rolled back", (*Cluster).rollBackPrimary},
}

// ifPossible adapts a fault that may be impossible after earlier faults. If inject fails, the error is only logged.
func ifPossible(inject func(c *Cluster, node string) error) func(*Cluster, string, uint64) {
	return func(c *Cluster, node string, _ uint64) {
		if err := inject(c, node); err != nil {
			c.T().Logf("not injected on %s: %v", node, err)
		}
	}
}

// onStandby is like ifPossible, but injects the fault on a standby instead of the selected node.
func onStandby(inject func(c *Cluster, node string) error) func(*Cluster, string, uint64) {
	return func(c *Cluster, _ string, pick uint64) {
		standby := c.find(ofStandby, pick)
		c.T().Logf("the standby is %s", standby)
		ifPossible(inject)(c, standby, pick)
	}
}

// signalPostmaster sends a signal to a postmaster if there is one.
func (c *Cluster) signalPostmaster(node string, sig syscall.Signal) {
	if pid := c.Postmaster(node); pid != 0 {
		_ = syscall.Kill(pid, sig)
	}
}

// signalOne sends sig to one of a node's processes whose command line contains text.
func (c *Cluster) signalOne(node string, sig syscall.Signal, text string, pick uint64) {
	found := slices.DeleteFunc(c.HostOf(node).Processes(), func(p cluster.Process) bool {
		return !strings.Contains(p.Command, text)
	})
	if len(found) > 0 {
		_ = syscall.Kill(found[pick%uint64(len(found))].PID, sig)
	}
}

// ctlFor runs ramctrl with a time limit. A failure or timeout is only logged, because the cluster may have no majority.
func (c *Cluster) ctlFor(limit time.Duration, args ...string) {
	c.T().Helper()
	if r := c.CtlFor(limit, args...); r.Code != 0 {
		c.T().Logf("ramctrl %s: %s", args[0], strings.TrimSpace(r.String()))
	}
}
