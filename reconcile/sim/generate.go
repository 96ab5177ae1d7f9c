package sim

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"

	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/spec"
)

// Generator generates random specs and random changes to them.
type Generator struct {
	random *rand.Rand
	nodes  int // the number generated so far, which keeps names and addresses unique
}

// NewGenerator returns a Generator whose output is determined by seed.
func NewGenerator(seed uint64) *Generator {
	return &Generator{random: rand.New(rand.NewPCG(seed, 2))}
}

// Spec returns a cluster of n nodes with random parameters, priorities and witnesses.
func (g *Generator) Spec(n int) *spec.Cluster {
	c := spec.NewCluster("sim")
	c.Postgres.Version = major
	for range n {
		g.addNode(c)
	}
	c.Nodes[0].Witness, c.Nodes[0].Priority = false, 100
	for range g.random.IntN(4) {
		g.parameter(c)
	}
	g.replication(c)
	return c
}

func (g *Generator) addNode(c *spec.Cluster) {
	g.nodes++
	n := spec.NewNode(fmt.Sprintf("n%02d", g.nodes), g.nodes)
	n.Host = fmt.Sprintf("10.0.1.%d", g.nodes)
	n.Priority = []int{100, 100, 100, 50, 0}[g.random.IntN(5)]
	if g.random.IntN(8) == 0 {
		n.Witness, n.Priority = true, 100
	}
	if len(c.Nodes) > 0 {
		n.Site = c.Nodes[len(c.Nodes)-1].Site
	}
	c.Nodes = append(c.Nodes, n)
}

// copySpec returns a copy of c whose nodes, parameters and pg_hba.conf lines can be changed.
func copySpec(c *spec.Cluster) spec.Cluster {
	next := *c
	next.Nodes = slices.Clone(c.Nodes)
	next.Postgres.Parameters, next.Postgres.HBA = maps.Clone(c.Postgres.Parameters), slices.Clone(c.Postgres.HBA)
	return next
}

// Change returns a copy of c with a few random changes. The node named keep remains promotable.
func (g *Generator) Change(c *spec.Cluster, keep string) *spec.Cluster {
	next := copySpec(c)
	for range 1 + g.random.IntN(3) {
		g.change(&next, keep)
	}
	limitSyncStandbys(&next)
	return &next
}

func (g *Generator) change(c *spec.Cluster, keep string) {
	i := g.random.IntN(len(c.Nodes))
	n := &c.Nodes[i]
	switch g.random.IntN(10) {
	case 0, 1, 2:
		g.parameter(c)
	case 3:
		if len(c.Nodes) < 12 {
			g.addNode(c)
		}
	case 4:
		if n.Name != keep && len(c.Nodes) > 1 {
			c.Nodes = slices.Delete(c.Nodes, i, i+1)
		}
	case 5:
		g.port(c)
	case 6:
		g.hba(c)
	case 7:
		g.replication(c)
	case 8:
		g.nodeParameter(n, keep)
	case 9:
		g.walDir(c)
	}
}

// walDir sets or removes the wal_dir of the cluster or of one node.
func (g *Generator) walDir(c *spec.Cluster) {
	dir := []string{"", "/mnt/wal", "/mnt/fast"}[g.random.IntN(3)]
	if n := &c.Nodes[g.random.IntN(len(c.Nodes))]; n.HasData() && g.random.IntN(3) == 0 {
		n.WALDir = dir
		return
	}
	c.Postgres.WALDir = dir
}

func (g *Generator) port(c *spec.Cluster) {
	c.Nodes[g.random.IntN(len(c.Nodes))].Ports.Postgres = 5432 + g.random.IntN(3)
}

func (g *Generator) hba(c *spec.Cluster) {
	c.Postgres.HBA = append(c.Postgres.HBA, fmt.Sprintf("host all all 10.%d.0.0/16 scram-sha-256", g.random.IntN(200)))
}

func (g *Generator) nodeParameter(n *spec.Node, keep string) {
	switch {
	case !n.HasData():
	case g.random.IntN(3) == 0 && n.Name != keep:
		n.Priority = 50 * g.random.IntN(3)
	default:
		n.Parameters = maps.Clone(n.Parameters)
		if n.Parameters == nil {
			n.Parameters = map[string]string{}
		}
		name := []string{"work_mem", "shared_buffers"}[g.random.IntN(2)]
		n.Parameters[name] = strconv.Itoa(64<<g.random.IntN(4)) + "MB"
	}
}

func (g *Generator) parameter(c *spec.Cluster) {
	if c.Postgres.Parameters == nil {
		c.Postgres.Parameters = map[string]string{}
	}
	names := append(slices.Clone(pgconf.HotStandbyMinimums), "shared_buffers", "work_mem", "max_connections")
	name := names[g.random.IntN(len(names))]
	if g.random.IntN(5) == 0 {
		delete(c.Postgres.Parameters, name)
		return
	}
	v := strconv.Itoa(64 << g.random.IntN(4))
	if !slices.Contains(pgconf.HotStandbyMinimums, name) {
		v += "MB"
	}
	c.Postgres.Parameters[name] = v
}

func (g *Generator) replication(c *spec.Cluster) {
	c.Replication.Mode = spec.ModeQuorum
	c.Replication.SyncStandbys = 1 + g.random.IntN(3)
	if g.random.IntN(4) == 0 {
		c.Replication.Mode, c.Replication.SyncStandbys = spec.ModeAsync, 0
	}
	limitSyncStandbys(c)
}

// limitSyncStandbys lowers sync_standbys to the number of promotable standbys in the spec.
func limitSyncStandbys(c *spec.Cluster) {
	electable := 0
	for _, n := range c.Nodes {
		if n.Promotable() {
			electable++
		}
	}
	if c.Replication.Mode == spec.ModeQuorum {
		c.Replication.SyncStandbys = min(max(1, c.Replication.SyncStandbys), electable-1)
	}
}
