package spec

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
)

// FindNode returns the node with the given decimal ID or name.
func (c *Cluster) FindNode(idOrName string) (Node, bool) {
	for _, n := range c.Nodes {
		if n.Name == idOrName || strconv.Itoa(n.ID) == idOrName {
			return n, true
		}
	}
	return Node{}, false
}

// AddNode returns a copy of c with an additional node whose PostgreSQL server is at host and port. Its other ports are
// those of the first node. A zero id selects the next ID, an empty name selects "node" followed by the ID, and a zero
// port selects that of the first node.
//
// If c already has this node, AddNode returns c. It returns an error if a different node has the name or the ID. The
// caller must validate the result.
func (c *Cluster) AddNode(name string, id int, host string, port int) (*Cluster, error) {
	added := NewNode(name, id)
	if len(c.Nodes) > 0 {
		added.Ports = c.Nodes[0].Ports
	}
	added.Host = host
	added.Ports.Postgres = cmp.Or(port, added.Ports.Postgres)
	last := 0
	for _, n := range c.Nodes {
		last = max(last, n.ID)
		sameAddress := n.Host == host && n.Ports.Postgres == added.Ports.Postgres
		nameMatches := name == "" || n.Name == name
		idMatches := id == 0 || n.ID == id
		switch {
		case n.ID != id && n.Name != name: // an unrelated node
		case sameAddress && nameMatches && idMatches:
			// The request is a repetition.
			return c, nil
		default:
			return nil, fmt.Errorf("the spec has another node %s", n.describe(n.ID == id))
		}
	}
	added.ID = cmp.Or(id, last+1)
	added.Name = cmp.Or(name, fmt.Sprintf("node%d", added.ID))
	return c.withNodes(append(slices.Clone(c.Nodes), added)), nil
}

// RemoveNode returns a copy of c without the node with the given ID, and that node's name. It returns an error if there
// is no such node.
func (c *Cluster) RemoveNode(id int) (without *Cluster, name string, err error) {
	i := slices.IndexFunc(c.Nodes, func(n Node) bool { return n.ID == id })
	if i < 0 {
		return nil, "", fmt.Errorf("the spec has no node %d", id)
	}
	return c.withNodes(slices.Delete(slices.Clone(c.Nodes), i, i+1)), c.Nodes[i].Name, nil
}

// withNodes returns a copy of c with the given nodes. A default SyncStandbys is computed again; another value is
// preserved, but capped at the number of promotable standbys.
func (c *Cluster) withNodes(nodes []Node) *Cluster {
	byDefault := *c
	byDefault.SetDefaultSyncStandbys()
	next := *c
	next.Nodes = nodes
	// Sensitive lists the paths of secret values. The paths of a removed node's parameters would fail validation.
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

func (n Node) describe(byID bool) string {
	if byID {
		return fmt.Sprintf("%d: %s, with host = %q and ports.postgres = %d", n.ID, n.Name, n.Host, n.Ports.Postgres)
	}
	return fmt.Sprintf("%s, with id = %d, host = %q and ports.postgres = %d", n.Name, n.ID, n.Host, n.Ports.Postgres)
}
