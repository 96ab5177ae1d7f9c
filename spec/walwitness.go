package spec

import (
	"cmp"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
)

const (
	defaultWALLimit = 8 * pg.GB
	minWALLimit     = 64 * pg.MB
)

// MaxStoredWAL returns WALLimit or its default.
func (n Node) MaxStoredWAL() pg.Bytes { return cmp.Or(n.WALLimit, defaultWALLimit) }

// WALWitnesses returns the sorted names of the witnesses that store WAL.
func (c *Cluster) WALWitnesses() (names []string) {
	for i := range c.Nodes {
		if n := &c.Nodes[i]; n.IsWALWitness() {
			names = append(names, n.Name)
		}
	}
	slices.Sort(names)
	return names
}

func (c *Cluster) validateWALWitness(p *problems, at string, n Node) {
	switch {
	case n.WALLimit != 0 && !n.WAL:
		p.errorf(at+".wal_limit", "remove it, or add wal = true", "wal_limit applies only to a witness that stores WAL")
	case n.WALLimit != 0 && n.WALLimit < minWALLimit:
		p.errorf(at+".wal_limit", `write "64MB" or more`, "wal_limit %s is too small", n.WALLimit)
	}
	if !n.WAL {
		return
	}
	reject := func(alternative, reason string) {
		p.errorf(at+".wal", "remove it, or "+alternative, "node %q cannot have wal = true: %s", n.Name, reason)
	}
	switch {
	case n.HasData():
		reject("add witness = true", "a data node always stores WAL")
	case c.Replication.Mode == ModeAsync:
		reject(`write mode = "quorum"`, "in async mode no commit waits for it")
	case c.countStandbys(Node.Promotable) == 0:
		reject("add a node that can become the primary", "no standby could use its WAL in a failover")
	case len(c.Sites()) > 1:
		reject("make it a data node", "WAL witnesses are not supported in a cluster with several sites")
	case slices.ContainsFunc(c.Nodes, c.waitsForReplay):
		reject(`write synchronous_commit = "on"`, "it replays no WAL, so it cannot confirm commits with remote_apply")
	}
}

func (c *Cluster) waitsForReplay(n Node) bool {
	_, level := c.locateParameter(n, "synchronous_commit")
	return strings.EqualFold(level, "remote_apply")
}
