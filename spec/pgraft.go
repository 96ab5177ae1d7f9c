package spec

import (
	"slices"
	"strconv"
	"strings"
	"time"
)

// pgraft is the name of an extension whose functions ask ramd. Under this name there is also another extension, with a
// library that has to be preloaded and parameters that configure a cluster. What was written for that one works here.
const pgraft = "pgraft"

// LibrariesParameter names the libraries that PostgreSQL loads when it starts.
const LibrariesParameter = "shared_preload_libraries"

// PgraftParameters returns the parameters pgraft.* of a node. They have no effect, and show what the spec says.
func (c *Cluster) PgraftParameters(n Node) map[string]string {
	timeout := c.Failover.RaftTimeout()
	return map[string]string{
		"pgraft.node_id":            strconv.Itoa(n.ID),
		"pgraft.address":            n.Host,
		"pgraft.port":               strconv.Itoa(n.Ports.Postgres),
		"pgraft.cluster_name":       c.Name,
		"pgraft.cluster_size":       strconv.Itoa(len(c.Nodes)),
		"pgraft.heartbeat_interval": strconv.FormatInt((timeout / 10).Milliseconds(), 10), // as hashicorp/raft has it
		"pgraft.election_timeout":   strconv.FormatInt(timeout.Milliseconds(), 10),
	}
}

// WithoutPgraft returns the value of shared_preload_libraries without pgraft, which has no library.
func WithoutPgraft(libraries string) string {
	names := strings.Split(libraries, ",")
	others := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return strings.Trim(name, ` "`) == pgraft })
	if len(others) == len(names) {
		return libraries
	}
	return strings.TrimSpace(strings.Join(others, ","))
}

// markPgraft warns of parameters that were written for the other extension, and do nothing here.
func (c *Cluster) markPgraft(p *problems, at, name, value string) {
	if name == LibrariesParameter && WithoutPgraft(value) != value {
		p.warnf(at, "you can remove the name; ramd does not pass it to PostgreSQL", "the extension pgraft needs no preloading")
	}
	if _, shown := c.PgraftParameters(Node{})[name]; shown {
		p.warnf(at, "remove it", "%s has no effect: ramd derives it from other attributes of the spec", name)
	}
}

const (
	minRaftTimeout = 100 * time.Millisecond
	maxRaftTimeout = time.Second
)

// RaftTimeout returns how long the Raft group waits for its leader before it elects another one: half of the time after
// which a silent primary is considered failed.
func (f Failover) RaftTimeout() time.Duration {
	return min(max(f.Detect.Std()/2, minRaftTimeout), maxRaftTimeout)
}
