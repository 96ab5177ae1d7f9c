package spec

import (
	"time"

	"github.com/ramhq/ram/pg"
)

// DefaultUser is the system user that runs PostgreSQL when ramd runs as root.
const DefaultUser = "postgres"

// DefaultPriority is the default of Node.Priority.
const DefaultPriority = 100

// NewCluster returns a cluster with all defaults except that of SyncStandbys, which depends on the nodes.
//
// A parser starts from the defaults of NewCluster, NewNode and the like, and overwrites those that the spec sets. This
// distinguishes an explicit zero from a missing attribute.
func NewCluster(name string) *Cluster {
	return &Cluster{
		Name:     name,
		Postgres: Postgres{User: DefaultUser},
		Replication: Replication{
			Mode:          ModeQuorum,
			OnStandbyLoss: OnStandbyLossWait,
			MaxLag:        16 * pg.MB,
		},
		Failover: DefaultFailover(),
		Protect:  []string{ProtectData, ProtectBackups},
	}
}

// DefaultFailover returns the defaults of the failover block.
func DefaultFailover() Failover {
	return Failover{
		Automatic: true,
		Detect:    Duration(time.Second),
		Lease:     Duration(5 * time.Second),
	}
}

// NewNode returns a node with all defaults. Its ID is position, the one-based index of the node in the spec.
func NewNode(name string, position int) Node {
	return Node{
		Name:     name,
		ID:       position,
		Priority: DefaultPriority,
		Ports:    Ports{Postgres: 5432, API: 8080, Raft: 7400, Metrics: 9090},
	}
}

// SpreadPorts offsets ramd's ports by the number of other nodes on the same host, so that they do not collide.
func (n *Node) SpreadPorts(others int) {
	n.Ports.API += others
	n.Ports.Metrics += others
	n.Ports.Raft += others
}

// NewRepository returns a repository with all defaults.
func NewRepository(name string) Repository {
	return Repository{Name: name, Compression: CompressionZstd}
}

// NewBackup returns a backup with all defaults.
func NewBackup(name string) Backup {
	return Backup{
		Name:     name,
		Timezone: "UTC",
		From:     FromStandby,
		Keep:     Keep{Last: 7},
	}
}

// NewRestore returns a restore with all defaults: the latest backup and all WAL that follows it.
func NewRestore() Restore { return Restore{Backup: "latest"} }

// NewExisting returns the defaults of the existing block.
func NewExisting() Existing { return Existing{Superuser: pg.Superuser} }

// SetDefaultSyncStandbys sets SyncStandbys to its default: 1 in quorum mode if there is a promotable standby, otherwise
// 0. A parser calls it if the spec does not set sync_standbys.
func (c *Cluster) SetDefaultSyncStandbys() {
	c.Replication.SyncStandbys = 0
	if c.Replication.Mode == ModeQuorum {
		c.Replication.SyncStandbys = min(1, c.MaxSyncStandbys())
	}
}

// Standbys returns the number of standbys and WAL witnesses when all nodes are up.
func (c *Cluster) Standbys() int { return c.countStandbys(Node.StoresWAL) }

// MaxSyncStandbys returns the upper bound of SyncStandbys: the number of promotable standbys. Commits do not wait for
// standbys that cannot be promoted, because a write that only such standbys had received would be lost in a failover.
// With sites, it is the number in the site that has the most. WAL witnesses do not count, because their copies are
// temporary.
func (c *Cluster) MaxSyncStandbys() (most int) {
	for _, site := range append(c.Sites(), "") {
		most = max(most, c.countStandbys(c.Topology().InSite(site).MayPromote))
	}
	return most
}

// countStandbys returns the number of matching nodes, less one for the primary.
func (c *Cluster) countStandbys(matches func(Node) bool) int {
	count := 0
	for _, n := range c.Nodes {
		if matches(n) {
			count++
		}
	}
	return max(0, count-1)
}

// The values of Cluster.ReleaseTo. Released servers are managed by a system service on their hosts, or by Patroni.
const (
	ReleaseToService = "service"
	ReleaseToPatroni = "patroni"
)

// The values of Cluster.Protect.
const (
	ProtectData    = "data"
	ProtectBackups = "backups"
)

// The values of Repository.Compression.
const (
	CompressionNone = "none"
	CompressionLZ4  = "lz4"
	CompressionZstd = "zstd"
)

// The values of Backup.From other than node names.
const (
	FromStandby = "standby"
	FromPrimary = "primary"
)
