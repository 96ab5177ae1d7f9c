package spec

import (
	"slices"
	"strconv"
	"strings"
	"time"
)

// pgraft is the name of ram's extension, whose functions query ramd. An older extension of the same name needs a
// preloaded library and configures the cluster through parameters. Configurations written for the older extension are
// accepted.
const pgraft = "pgraft"

// LibrariesParameter is the parameter that lists the libraries loaded at server start.
const LibrariesParameter = "shared_preload_libraries"

// PgraftParameters returns the pgraft.* parameters of a node. They are informational and reflect the spec.
func (c *Cluster) PgraftParameters(n Node) map[string]string {
	timeout := c.Failover.RaftTimeout()
	return map[string]string{
		"pgraft.node_id":            strconv.Itoa(n.ID),
		"pgraft.address":            n.Host,
		"pgraft.port":               strconv.Itoa(n.Ports.Postgres),
		"pgraft.cluster_name":       c.Name,
		"pgraft.cluster_size":       strconv.Itoa(len(c.Nodes)),
		"pgraft.heartbeat_interval": strconv.FormatInt((timeout / 10).Milliseconds(), 10), // as in hashicorp/raft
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

// warnPgraft warns about settings for the older extension, which have no effect.
func (c *Cluster) warnPgraft(p *problems, at, name, value string) {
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

// RaftTimeout returns the Raft election timeout: half of Detect, clamped to between 100 ms and 1 s.
func (f Failover) RaftTimeout() time.Duration {
	return min(max(f.Detect.Std()/2, minRaftTimeout), maxRaftTimeout)
}
