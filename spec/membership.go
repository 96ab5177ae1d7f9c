package spec

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
)

// FindNode returns the node with a number or name.
func (c *Cluster) FindNode(numberOrName string) (Node, bool) {
	for _, n := range c.Nodes {
		if n.Name == numberOrName || strconv.Itoa(n.ID) == numberOrName {
			return n, true
		}
	}
	return Node{}, false
}

// AddNode returns the cluster with one more node, for callers that know little more of it than the address of its PostgreSQL.
// It gets the other ports of the first node. An empty name stands for one with the number, the number zero for the next one,
// and the port zero for that of the first node. If the cluster has exactly this node, the cluster itself is returned. The
// result has to be validated.
func (c *Cluster) AddNode(name string, id int, host string, port int) (*Cluster, error) {
	added := NewNode(name, id)
	if len(c.Nodes) > 0 {
		added.Ports = c.Nodes[0].Ports
	}
	added.Host, added.Ports.Postgres = host, cmp.Or(port, added.Ports.Postgres)
	last := 0
	for _, n := range c.Nodes {
		last = max(last, n.ID)
		switch {
		case n.ID != id && n.Name != name:
		case n.Host == host && n.Ports.Postgres == added.Ports.Postgres && (name == "" || n.Name == name) && (id == 0 || n.ID == id):
			return c, nil
		default:
			return nil, fmt.Errorf("the spec has another node %s", n.describe(n.ID == id))
		}
	}
	added.ID = cmp.Or(id, last+1)
	added.Name = cmp.Or(name, fmt.Sprintf("node%d", added.ID))
	return c.withNodes(append(slices.Clone(c.Nodes), added)), nil
}

// RemoveNode returns the cluster without the node that has a number, and the name of that node.
func (c *Cluster) RemoveNode(id int) (without *Cluster, name string, err error) {
	i := slices.IndexFunc(c.Nodes, func(n Node) bool { return n.ID == id })
	if i < 0 {
		return nil, "", fmt.Errorf("the spec has no node %d", id)
	}
	return c.withNodes(slices.Delete(slices.Clone(c.Nodes), i, i+1)), c.Nodes[i].Name, nil
}

// withNodes returns the cluster with other nodes. SyncStandbys stays as it is if somebody has chosen it, and as far as there
// are standbys for it.
func (c *Cluster) withNodes(nodes []Node) *Cluster {
	byDefault := *c
	byDefault.SetDefaultSyncStandbys()
	next := *c
	next.Nodes = nodes
	values := next.Values()
	next.Sensitive = slices.DeleteFunc(slices.Clone(c.Sensitive), func(path string) bool {
		return !slices.ContainsFunc(values, func(v Value) bool { return v.Path == path })
	})
	if next.Replication.SyncStandbys == byDefault.Replication.SyncStandbys {
		next.SetDefaultSyncStandbys()
	}
	next.Replication.SyncStandbys = min(next.Replication.SyncStandbys, next.MaxSyncStandbys())
	return &next
}

func (n Node) describe(byNumber bool) string {
	if byNumber {
		return fmt.Sprintf("%d: %s, with host = %q and ports.postgres = %d", n.ID, n.Name, n.Host, n.Ports.Postgres)
	}
	return fmt.Sprintf("%s, with id = %d, host = %q and ports.postgres = %d", n.Name, n.ID, n.Host, n.Ports.Postgres)
}
