package pooling

import (
	"cmp"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// Readers is the routing policy for the clients of a node's read_port.
type Readers struct {
	// Standbys lists the eligible nodes in order of preference.
	Standbys []string `json:"standbys"`
	// Ranks is ignored. Only a ramd of version 0.2 sends it. Without it, a supervisor of that version uses one standby.
	Ranks map[string]int `json:"ranks,omitempty"`
	// MaxLag is the maximum replay lag of a usable standby.
	MaxLag pg.Bytes `json:"max_lag"`
}

// NewReaders returns the Readers for a node's pooler. The local server is preferred, so that clients depend on no
// additional host; then come the nodes in the same zone, and then the others. Each node starts with its successor in
// the spec.
func NewReaders(c *spec.Cluster, node string) Readers {
	r := Readers{MaxLag: c.Pooler.ReadLag()}
	own := max(0, slices.IndexFunc(c.Nodes, func(n spec.Node) bool { return n.Name == node }))
	order := slices.Concat(c.Nodes[own:], c.Nodes[:own])
	order = slices.DeleteFunc(order, func(n spec.Node) bool { return n.Site != c.Nodes[own].Site || !ServesReads(c, n) })
	distance := func(n spec.Node) int {
		switch {
		case n.Name == node:
			return 0
		case n.Zone == c.Nodes[own].Zone:
			return 1
		}
		return 2
	}
	slices.SortStableFunc(order, func(a, b spec.Node) int { return cmp.Compare(distance(a), distance(b)) })
	for _, n := range order {
		r.Standbys = append(r.Standbys, n.Name)
	}
	return r
}

// ServesReads reports whether readers may be sent to a node while it is a standby. As with load balancers, delayed
// standbys and nodes with the tag noloadbalance are excluded.
func ServesReads(c *spec.Cluster, n spec.Node) bool {
	return n.HasData() && n.Tags["noloadbalance"] != "true" && !delayed(c, n)
}

// delayed reports whether a node is a delayed standby.
func delayed(c *spec.Cluster, n spec.Node) bool {
	if n.Delay != 0 {
		return true
	}
	const name = spec.DelayParameter
	delay := c.Parameter(n, name)
	if delay == "" {
		return false
	}
	setting, known := pg.LookupSetting(name, c.Postgres.Version)
	return !known || !setting.Equal(delay, "0")
}

// maxStall is how long a lagging standby may make no progress. Its replication may have stopped, and with few writes
// max_lag alone would allow stale reads for days. It is twice the default of max_standby_streaming_delay.
const maxStall = time.Minute

// Server returns the server for read-only clients: the first standby that is not too far behind, or else the primary.
// While there is no primary, clients leave their current server only if it is unusable and another standby is usable.
// The caller must already have passed seen to p.Add.
func (r Readers) Server(seen []Observation, p Progress, current Server) Server {
	byNode := map[string]Observation{}
	for _, s := range seen {
		byNode[s.Node] = s
	}
	_, found := newestPrimary(seen)
	written := p.written(seen, found)
	usable := func(node string) bool {
		s := byNode[node]
		lag := s.LSN.Behind(written)
		stalled := lag != 0 && p.stalledFor(node) >= maxStall
		inUse := node == current.Node
		return s.isStandby() && r.permits(lag, inUse) && !stalled
	}
	if !found && usable(current.Node) {
		return current
	}
	for _, node := range r.Standbys {
		if usable(node) {
			return byNode[node].Server
		}
	}
	return Fallback(seen, current)
}

// permits reports whether a lag is acceptable. To avoid flapping, a standby that clients are not using yet may have
// only half of MaxLag.
func (r Readers) permits(lag pg.Bytes, inUse bool) bool {
	if inUse {
		return lag <= r.MaxLag
	}
	return lag <= r.MaxLag/2
}

// isStandby reports whether the server responded and is a standby.
func (s Observation) isStandby() bool { return s.Started != 0 && !s.Primary }
