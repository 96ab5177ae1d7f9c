package faults

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/ramhq/ram/testscripts/cluster"
)

// Round is a sequence of overlapping faults, determined by a seed, which are all repaired at the end. Each fault
// selects its node by role at the time of injection.
type Round struct {
	Seed   uint64
	Faults []Fault
	// Flood is set if an unauthenticated client floods all nodes during the round.
	Flood bool
}

// Fault is one fault of a Round.
type Fault struct {
	kind        kind
	role        role
	pick        uint64        // selects among several candidates
	delay       time.Duration // delay until the next fault, or the final repair
	repairFirst bool          // whether to repair earlier faults first
}

// String describes the fault.
func (f Fault) String() string {
	text := f.kind.name
	if !f.kind.everywhere {
		text += ", " + f.role.String()
	}
	if f.repairFirst {
		text = "all repaired, then " + text
	}
	return fmt.Sprintf("%s; wait %s", text, f.delay)
}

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

// kind is a type of fault.
type kind struct {
	name string
	// everywhere is set if the fault does not depend on the selected node.
	everywhere bool
	inject     func(c *Cluster, node string, pick uint64)
}

// NewRound generates the round for a seed.
func NewRound(seed uint64) Round {
	random := rand.New(rand.NewPCG(seed, 0x666c74))
	r := Round{Seed: seed}
	for i := range 1 + random.IntN(4) {
		r.Faults = append(r.Faults, Fault{
			kind: kinds[random.IntN(len(kinds))],
			// Favor the primary, where faults have the most impact.
			role:        []role{ofPrimary, ofPrimary, ofPrimary, ofLeader, ofStandby, ofAny}[random.IntN(6)],
			pick:        random.Uint64(),
			delay:       time.Duration(100+random.IntN(5000)) * time.Millisecond,
			repairFirst: i > 0 && random.IntN(3) == 0,
		})
	}
	r.Flood = random.IntN(2) == 0
	return r
}

// String describes the round, with one line per fault.
func (r Round) String() string {
	lines := []string{fmt.Sprintf("seed %d", r.Seed)}
	if r.Flood {
		lines[0] += ", with a flood on all ports"
	}
	for _, f := range r.Faults {
		lines = append(lines, "  "+f.String())
	}
	return strings.Join(lines, "\n")
}

// Play injects the faults of r, repairs them all, and checks the cluster. It requires MountDisks. It returns the ledger
// of a client that wrote throughout.
func (c *Cluster) Play(r Round) *Ledger {
	c.T().Helper()
	c.walDamaged = false
	c.ExecPrimary(createDamageable)
	watch := c.Watch(Pace{})
	c.AwaitAcknowledged(watch.Writer, 20)
	if r.Flood {
		defer c.StartFlood()()
	}
	for _, f := range r.Faults {
		if f.repairFirst {
			c.Repair()
		}
		node := c.find(f.role, f.pick)
		c.T().Logf("%s  %s (%s)", time.Now().Format("15:04:05.000"), f, node)
		f.kind.inject(c, node, f.pick)
		time.Sleep(f.delay)
	}
	c.Repair()
	c.AwaitAcknowledged(watch.Writer, 20)
	return watch.Check()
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
	{"postmaster killed", false, func(c *Cluster, n string, _ uint64) { c.signalPostmaster(n, syscall.SIGKILL) }},
	{"postmaster frozen", false, func(c *Cluster, n string, _ uint64) { c.signalPostmaster(n, syscall.SIGSTOP) }},
	{
		"process of PostgreSQL killed", false,
		func(c *Cluster, n string, pick uint64) { c.signalOne(n, syscall.SIGKILL, "postgres: ", pick) },
	},
	{
		"process of PostgreSQL frozen", false,
		func(c *Cluster, n string, pick uint64) { c.signalOne(n, syscall.SIGSTOP, "postgres: ", pick) },
	},
	{"guard killed", false, func(c *Cluster, n string, _ uint64) { c.HostOf(n).Signal(syscall.SIGKILL, "ramd guard") }},
	{"guard frozen", false, func(c *Cluster, n string, _ uint64) { c.HostOf(n).Signal(syscall.SIGSTOP, "ramd guard") }},
	{"ramd killed", false, func(c *Cluster, n string, _ uint64) {
		if c.runs(n) {
			c.Kill9(n)
		}
	}},
	{"ramd frozen", false, func(c *Cluster, n string, _ uint64) { c.HostOf(n).Signal(syscall.SIGSTOP, "ramd start") }},
	{"ramd killed and started again", false, func(c *Cluster, n string, _ uint64) {
		if c.runs(n) {
			c.Kill9(n)
		}
		c.Start(n)
	}},
	{"everything killed", false, func(c *Cluster, n string, _ uint64) { c.KillHost(n) }},
	{"everything killed and started again", false, func(c *Cluster, n string, _ uint64) { c.KillHost(n); c.Start(n) }},
	{"power lost", false, func(c *Cluster, n string, _ uint64) { c.Net.Cut(n); c.KillHost(n) }},
	{"everything frozen", false, func(c *Cluster, n string, _ uint64) { c.HostOf(n).StopAll() }},
	{"cut off", false, func(c *Cluster, n string, _ uint64) { c.Net.Cut(n) }},
	{"cut off from the others", false, func(c *Cluster, n string, _ uint64) { c.Net.Split([]string{n}, c.Others(n)) }},
	{"packets to the other nodes dropped", false, func(c *Cluster, n string, _ uint64) {
		for _, other := range c.Others(n) {
			c.Net.CutOneWay(n, other)
		}
	}},
	{"packets from the other nodes dropped", false, func(c *Cluster, n string, _ uint64) {
		for _, other := range c.Others(n) {
			c.Net.CutOneWay(other, n)
		}
	}},
	{"packets to one other node dropped", false, func(c *Cluster, n string, pick uint64) {
		c.Net.CutOneWay(n, c.Others(n)[pick%uint64(len(c.names)-1)])
	}},
	{"20 % of packets lost", false, func(c *Cluster, n string, _ uint64) { c.Net.Loss(n, 20) }},
	{"300 ms latency", false, func(c *Cluster, n string, _ uint64) { c.Net.Latency(n, 300*time.Millisecond) }},
	{"300 ms latency everywhere", true, func(c *Cluster, _ string, _ uint64) {
		for _, name := range c.names {
			c.Net.Latency(name, 300*time.Millisecond)
		}
	}},
	{"all hosts killed", true, func(c *Cluster, _ string, _ uint64) {
		for _, name := range c.names {
			c.KillHost(name)
		}
	}},
	{"switchover", true, func(c *Cluster, _ string, _ uint64) { c.ctlFor(10*time.Second, "switchover", "--auto-approve") }},
	{"rolling restart", true, func(c *Cluster, _ string, _ uint64) { c.ctlFor(10*time.Second, "restart", "--auto-approve") }},
	{"spec changed", true, func(c *Cluster, _ string, pick uint64) {
		s := c.base
		s.Parameters += fmt.Sprintf("      work_mem = \"%dMB\"\n      max_connections = %d\n", 4+pick%8, 201+pick%5)
		superuser := c.superuser // UseSpec clears this cache, but later faults may need it while ramctrl dsn fails
		c.UseSpec(s)
		c.superuser = superuser
		c.ctlFor(10*time.Second, "apply", c.ApplyFile(""), "--auto-approve")
	}},
	{"disk of the Raft log full", false, func(c *Cluster, n string, _ uint64) { c.FillDisk(n, StateDisk) }},
	{"disk of the data full", false, func(c *Cluster, n string, _ uint64) { c.FillDisk(n, DataDisk) }},
	{"backend killed", false, ifPossible((*Cluster).killBackend)},
	{"replay paused on a standby", true, onStandby((*Cluster).pauseReplay)},
	{"WAL damaged on a standby", true, onStandby((*Cluster).damageWAL)},
	{"WAL damaged on a standby, then the primary's host killed", true, func(c *Cluster, _ string, pick uint64) {
		onStandby((*Cluster).damageWAL)(c, "", pick)
		c.KillHost(c.find(ofPrimary, pick))
	}},
	{"data page damaged", false, ifPossible((*Cluster).damagePage)},
	{"reads fail", false, ifPossible(func(c *Cluster, n string) error { return c.failIO(n, readCalls) })},
	{"writes fail", false, ifPossible(func(c *Cluster, n string) error { return c.failIO(n, writeCalls) })},
	{"ramd cannot read the data directory", false, ifPossible((*Cluster).failInspection)},
	{"ramd cannot connect to PostgreSQL", false, ifPossible((*Cluster).failSessions)},
	{"postmaster killed, and slow to start", false, ifPossible((*Cluster).slowStart)},
	{"all hosts killed, and the primary's disks rolled back", true, (*Cluster).rollBackPrimary},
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
