package spec

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
)

// Cluster is one PostgreSQL cluster as declared by the operator, with all defaults filled in.
//
// # Changing the types of this file
//
// Every cluster stores its spec as JSON, in the Raft log and in snapshots, and identifies it by
// Digest. Nodes that run different versions of ram must agree on both, so:
//
//   - A new field has the JSON option omitempty, and its zero value means the default, which is
//     ram's behavior before the field existed. Otherwise the digest of every existing spec changes.
//   - A JSON name never changes. It is also the name in the spec language, where a list of blocks
//     has the name of its element type: nodes are node blocks.
//
// The tests of this package and of spec/hclspec fail when a rule is broken or when a new field
// lacks a grammar entry, an example or a comment, and name the file to edit.
//
// The comment of a field is also its entry in examples/guides/reference/spec.md, written for operators.
// The reference takes the first paragraph and the lines that begin with "Allowed:" and "Default:".
// Further paragraphs are for programmers.
type Cluster struct {
	Name        string      `json:"name"`
	Source      *Source     `json:"source,omitempty"`
	Postgres    Postgres    `json:"postgres"`
	Nodes       []Node      `json:"nodes"`
	Replication Replication `json:"replication"`
	Failover    Failover    `json:"failover"`
	API         *API        `json:"api,omitempty"`
	Pooler      *Pooler     `json:"pooler,omitempty"`
	Endpoint    *Endpoint   `json:"endpoint,omitempty"`

	Slots        []Slot       `json:"slots,omitempty"`
	Repositories []Repository `json:"repositories,omitempty"`
	Archive      *Archive     `json:"archive,omitempty"`
	Backups      []Backup     `json:"backups,omitempty"`
	Bootstrap    *Bootstrap   `json:"bootstrap,omitempty"`
	Notify       []Notify     `json:"notify,omitempty"`

	Roles     []Role     `json:"roles,omitempty"`
	Databases []Database `json:"databases,omitempty"`

	MaintenanceWindows []MaintenanceWindow `json:"maintenance_windows,omitempty"`
	Drift              *Drift              `json:"drift,omitempty"`

	// Protect is the list of resources that a plan may destroy only with --allow-destroy: data directories,
	// replication slots and SQL objects ("data"), backups, or both.
	//
	// Allowed: "data", "backups"
	//
	// Nil protects both; an empty list protects nothing.
	Protect []string `json:"protect"`
	// ReleaseTo is the service manager or tool to which ram hands over the PostgreSQL servers. It is set by ramctrl
	// spec release.
	//
	// Allowed: "service", "patroni"
	//
	// Default: none; ram manages the servers
	ReleaseTo string `json:"release_to,omitempty"`

	// Sensitive lists the values that no output may show, by Value.Path, sorted: "postgres.hba[0]",
	// "node.a.parameters.myext.key". It is not an attribute of the spec language, which derives it from variables with
	// sensitive = true. Responses contain such values only encrypted, as "(sensitive:...)"; an admin can send them
	// back.
	Sensitive []string `json:"sensitive,omitempty" spec:"derived"`
}

// Postgres is the PostgreSQL version and the configuration shared by all nodes.
type Postgres struct {
	// Version is the major version of PostgreSQL. A version newer than ram supports is accepted with a warning.
	// Raising it upgrades the cluster in place, with pg_upgrade.
	//
	// Allowed: 13 to 19
	Version int `json:"version"`
	// Locale is the operating system's locale with which a new cluster is created. It determines the order of text, and the
	// formats of numbers and dates, in every database that names no other. It cannot change afterwards, and every data
	// node must have it. Adopted or restored data keeps its own.
	//
	// Allowed: "C", or a locale for UTF-8, such as "en_US.UTF-8"
	//
	// Default: "C.UTF-8", which sorts "Zebra" before "apple"
	Locale string `json:"locale,omitempty" since:"9"`
	// BinDir is the directory that contains the PostgreSQL binaries, such as postgres and initdb.
	//
	// Default: the distribution's directory for this version, then PATH
	BinDir string `json:"bin_dir,omitempty"`
	// WALDir is the absolute path, on every data node, of a directory on the disk for the WAL. It must exist, and
	// PostgreSQL's system user must be able to write to it. ramd creates a subdirectory there, and links pg_wal to it. A
	// change moves the WAL in a rolling restart.
	//
	// Default: none; the WAL is in the data directory, unless you have made pg_wal a symbolic link
	WALDir string `json:"wal_dir,omitempty"`
	// RollbackWindow is how long one standby stays on the old version after a major upgrade, so that ramctrl upgrade
	// rollback can return to it. The other nodes retain WAL for it meanwhile.
	//
	// Default: "1h"
	RollbackWindow Duration `json:"rollback_window,omitempty"`
	// User is the system user that runs PostgreSQL when ramd runs as root.
	User string `json:"user"`
	// TLS controls whether PostgreSQL encrypts connections. With "on", every server has a certificate issued by the
	// cluster CA, and standbys verify the certificate of the server that they connect to. TLS is optional for clients.
	//
	// Allowed: "on", "off"
	//
	// Default: "on", unless parameters sets ssl, ssl_cert_file or ssl_key_file
	TLS string `json:"tls,omitempty"`
	// TLSCAFile is the absolute path, on every host, of the CA certificates for server certificates that you provide.
	// Set the servers' certificate and key with ssl_cert_file and ssl_key_file in parameters. ramd reloads them when
	// they change.
	//
	// Default: none; ramd issues the certificates
	TLSCAFile string `json:"tls_ca_file,omitempty"`
	// Resources are those of every data node that does not state its own.
	Resources Resources `json:"resources,omitzero"`
	// Parameters are settings for postgresql.conf. Parameters that ramd manages, such as port, are rejected unless they
	// have the value that ramd would set.
	//
	// The values are in PostgreSQL's notation: decimal numbers, on and off, no quotes.
	Parameters map[string]string `json:"parameters,omitempty"`
	// HBA are lines for pg_hba.conf, in order. They follow the lines that ramd requires.
	HBA []string `json:"hba,omitempty"`
	// HBAFirst places the HBA lines before ramd's general rules, which require a password on the Unix socket and for
	// superuser connections from other nodes. Only the rules for ramd's own roles precede them. Existing clients of an
	// adopted server need this.
	HBAFirst bool `json:"hba_first,omitempty"`
	// Ident are lines for pg_ident.conf, which HBA lines refer to with map=. Each consists of a map name, a system user
	// or certificate name, and the role that this user may connect as.
	Ident []string `json:"ident,omitempty"`
}

// InitialLocale returns Locale, or its default.
func (p Postgres) InitialLocale() string { return cmp.Or(p.Locale, pg.Locale) }

// RollbackLimit returns RollbackWindow, or its default.
func (p Postgres) RollbackLimit() time.Duration { return cmp.Or(p.RollbackWindow.Std(), time.Hour) }

// WALDirOf returns the wal_dir that applies to a node as a clean path, or an empty string if there is none.
func (c *Cluster) WALDirOf(n Node) string {
	dir := cmp.Or(n.WALDir, c.Postgres.WALDir)
	if dir == "" || !n.HasData() {
		return ""
	}
	return path.Clean(dir)
}

// Node is one host of the cluster. The label is its name.
type Node struct {
	Name string `json:"name"`
	// ID is the node number, for clients that address nodes by number. The five nodes with the lowest IDs are Raft
	// voters, unless that would give one zone half of the votes.
	//
	// Allowed: 1 or more, unique in the cluster
	//
	// Default: the position among the node blocks, starting at 1; it changes if an earlier node is removed
	ID int `json:"id"`
	// Host is the IP address or host name at which other nodes and clients reach this node.
	Host string `json:"host"`
	// Zone is the failure domain of the host, such as a data center; see survive in the replication block. Among
	// otherwise equal failover candidates, a standby in the zone of the failed primary is preferred.
	Zone string `json:"zone,omitempty"`
	// Site is the region of the host. The site of the primary is active. The other sites are passive copies for
	// disaster recovery: their nodes do not vote, confirm no commits, and are promoted only on request. A new cluster
	// starts in the site of the node with the lowest ID.
	//
	// Allowed: a name, on every node or on none
	Site string `json:"site,omitempty"`
	// Priority breaks ties between standbys at the same WAL position: the one with the highest priority is promoted. A
	// node with priority 0 is never promoted and is never a synchronous standby.
	//
	// Allowed: 0 or more
	Priority int `json:"priority"`
	// Upstream is the node from which this node receives WAL as a cascading standby. It must be in the same site. While
	// it is down, this node replicates as if it had no upstream. A cascading standby confirms commits only while too few
	// other standbys are available.
	//
	// Default: the primary or, in a passive site, the site's relay
	Upstream string `json:"upstream,omitempty"`
	// Delay makes the node a delayed standby, which replays each commit this long after the primary has made it. It
	// implies priority 0. The node serves no pooled or load-balanced reads, no backups and no other standbys.
	//
	// Allowed: from "1s" to 24 days
	//
	// Default: no delay
	Delay Duration `json:"delay,omitempty"`
	// DataDir is the absolute path of the PostgreSQL data directory.
	//
	// Default: the subdirectory postgres of ramd's --data-dir
	DataDir string `json:"data_dir,omitempty"`
	// WALDir replaces wal_dir of the postgres block for this node.
	//
	// Default: wal_dir of the postgres block
	WALDir string `json:"wal_dir,omitempty"`
	// MinFreeSpace is the low disk space threshold. If any disk of the node has less free space, status and health
	// checks show a warning and an event is recorded.
	//
	// Default: 15% of the disk, but at most "20GB"
	MinFreeSpace pg.Bytes `json:"min_free_space,omitempty"`
	// Workers sets the parallelism of the node's backups, verifications, restores and archiving. Each of these needs up
	// to 32 MB of memory for each worker. Raise it for a distant object store. A running job keeps its value.
	//
	// Allowed: 1 to 128
	//
	// Default: the number of processors, from 2 to 32
	Workers int `json:"workers,omitempty"`
	// Witness makes the node a Raft voter that runs no PostgreSQL server and has no data files.
	Witness bool `json:"witness,omitempty"`
	// WAL makes a witness store the primary's recent WAL and confirm commits, so that they continue while a standby is
	// down. That WAL contains user data.
	WAL bool `json:"wal,omitempty"`
	// WALLimit is the most WAL that a witness keeps for a standby that is down. At the limit it stops confirming
	// commits, unless the archive or another standby has the oldest WAL.
	//
	// Allowed: "64MB" or more
	//
	// Default: "8GB"
	WALLimit pg.Bytes `json:"wal_limit,omitempty"`
	Ports    Ports    `json:"ports"`
	// Resources override those in the postgres block, attribute by attribute.
	Resources Resources `json:"resources,omitzero"`
	// Parameters are settings for postgresql.conf on this node only. They override those in the postgres block.
	Parameters map[string]string `json:"parameters,omitempty"`
	// Tags are arbitrary key-value labels. They appear in status, and health checks can select nodes by tag.
	Tags map[string]string `json:"tags,omitempty"`
}

// Ports are the TCP ports that the node listens on.
type Ports struct {
	// Postgres is the PostgreSQL port.
	//
	// Allowed: 1 to 65535
	Postgres int `json:"postgres"`
	// API is the port of ramd's HTTP API, which ramctrl and health checks use.
	//
	// Allowed: 1 to 65535
	API int `json:"api"`
	// Raft is the port for Raft traffic between nodes.
	//
	// Allowed: 1 to 65535
	Raft int `json:"raft"`
	// Metrics is the port on which ramd serves Prometheus metrics.
	//
	// Allowed: 1 to 65535
	Metrics int `json:"metrics"`
	// Health is an additional HTTP port, for load balancers that still probe Patroni's port (usually 8008) after ram
	// has adopted the cluster.
	//
	// Allowed: 1 to 65535
	//
	// Default: none
	Health int `json:"health,omitempty"`
}

// Mode determines when a commit is acknowledged to the client.
type Mode string

const (
	// ModeQuorum acknowledges a commit once SyncStandbys standbys have flushed it, so that no automatic action can lose
	// it.
	ModeQuorum Mode = "quorum"
	// ModeAsync acknowledges a commit without waiting for standbys.
	ModeAsync Mode = "async"
)

// OnStandbyLoss determines the behavior of commits in quorum mode while fewer than SyncStandbys standbys are available.
type OnStandbyLoss string

const (
	// OnStandbyLossWait blocks commits until enough standbys are available.
	OnStandbyLossWait OnStandbyLoss = "wait"
	// OnStandbyLossDegrade makes commits wait only for the remaining standbys.
	OnStandbyLossDegrade OnStandbyLoss = "degrade"
)

// Replication controls when a commit is acknowledged and how much data a failover may lose.
type Replication struct {
	// Mode selects synchronous or asynchronous replication. With "quorum", a commit waits for SyncStandbys standbys, so
	// a failover loses no acknowledged write. With "async", it does not wait for standbys.
	//
	// Allowed: "quorum", "async"
	Mode Mode `json:"mode"`
	// SyncStandbys is the number of standbys that every commit waits for in quorum mode.
	//
	// Allowed: 1 or more, at most the number of promotable standbys
	//
	// Default: 1; 0 in async mode or if no standby is promotable
	SyncStandbys int `json:"sync_standbys"`
	// Survive is the failure domain whose loss costs no acknowledged write. With "zone", every commit is stored in at
	// least two zones, and no zone has half of the votes. That needs quorum mode, a zone on every node, three zones,
	// and promotable nodes in two of them. If only one zone with data remains, commits continue within it.
	//
	// Allowed: "node", "zone"
	//
	// Default: "zone" if the nodes allow it, otherwise "node"
	Survive Survive `json:"survive,omitempty"`
	// OnStandbyLoss is the behavior in quorum mode while fewer than SyncStandbys standbys are available: "wait" blocks
	// commits; "degrade" continues with fewer standbys, in which case a failover may lose acknowledged writes.
	//
	// Allowed: "wait", "degrade"
	OnStandbyLoss OnStandbyLoss `json:"on_standby_loss"`
	// MaxLag is the maximum replication lag at which a standby is promoted automatically in async mode. It bounds the
	// data loss of a failover; "0" permits no loss.
	MaxLag pg.Bytes `json:"max_lag"`
	// DropUndeclaredSlots drops inactive replication slots on standbys if no slot block declares them. A previous
	// primary often has such slots, which retain WAL until the disk is full. If false, ramctrl status warns about them.
	DropUndeclaredSlots bool `json:"drop_undeclared_slots,omitempty"`
	// CloneFrom is the source of a new standby, and of one that cannot be rewound or catch up. With "server", it is
	// copied from its upstream by pg_basebackup. Use "backup" for a large database: the latest backup in the archive's
	// repository is restored, if there is one, which reuses existing blocks and continues after an interruption.
	//
	// Allowed: "server", "backup"
	//
	// Default: "server"
	CloneFrom CloneSource `json:"clone_from,omitempty" since:"8"`
	// CloneMaxRate is the maximum amount of data that each clone from a server transfers per second, apart from WAL.
	//
	// Allowed: "32kB" to "1GB"
	//
	// Default: no limit
	CloneMaxRate pg.Bytes `json:"clone_max_rate,omitempty" since:"8"`
}

// CloneSource is a value of Replication.CloneFrom. Empty means CloneFromServer.
type CloneSource string

// The sources of a clone.
const (
	CloneFromServer CloneSource = "server"
	CloneFromBackup CloneSource = "backup"
)

// Failover controls failure detection and the automatic promotion of a standby.
type Failover struct {
	// Automatic promotes a standby when the primary fails. If false, a standby is promoted only by ramctrl failover.
	Automatic bool `json:"automatic"`
	// Detect is how long the primary may be unresponsive before it is considered failed. If it is too short, a busy
	// host can be mistaken for a failed one.
	//
	// Allowed: "100ms" or more
	Detect Duration `json:"detect"`
	// Lease is the time within which a primary stops itself if it is partitioned from the other nodes. While every commit
	// waits for standbys, a grace period follows. A typical value is three to five times Detect.
	//
	// Allowed: "500ms" or more, and longer than Detect
	Lease Duration `json:"lease"`
	// RestartTimeout is the time limit for the shutdown, and again for the startup, in a planned restart of the
	// primary. When it expires, the primary is considered failed. A host failure is still detected after Detect.
	//
	// Allowed: Lease or more
	//
	// Default: "5m"
	RestartTimeout Duration `json:"restart_timeout,omitempty"`
	// Prewarm makes the standbys that can be promoted keep the primary's hot blocks in memory, so that queries are fast
	// immediately after a failover or a switchover.
	//
	// Default: true
	Prewarm *bool `json:"prewarm,omitempty"`
}

// Prewarms returns Prewarm, or its default.
func (f Failover) Prewarms() bool { return f.Prewarm == nil || *f.Prewarm }

// RestartLimit returns RestartTimeout, or its default.
func (f Failover) RestartLimit() time.Duration {
	return cmp.Or(f.RestartTimeout.Std(), max(5*time.Minute, f.Lease.Std()))
}

// Repository is a storage location for backups and archived WAL. The label is its name.
type Repository struct {
	Name string `json:"name"`
	// URL is the directory or bucket. It must not contain credentials; ramd obtains them from its environment or from
	// the platform.
	//
	// Allowed: "file:///DIRECTORY", "s3://BUCKET/PREFIX?region=REGION", "gs://BUCKET/PREFIX",
	// "azblob://CONTAINER/PREFIX"
	URL string `json:"url"`
	// Compression is the compression method for new backups and WAL.
	//
	// Allowed: "zstd", "lz4", "none"
	Compression string `json:"compression"`
	// StorageClass is the object store's storage class or access tier for the data of new backups.
	//
	// Allowed: on S3 a class that can be read without a prior restore, such as "STANDARD_IA" or "GLACIER_IR"; on Google
	// Cloud Storage "STANDARD", "NEARLINE", "COLDLINE", "ARCHIVE"; on Azure "Hot", "Cool", "Cold"
	//
	// Default: the bucket's default
	StorageClass string `json:"storage_class,omitempty"`
	// WALStorageClass is like StorageClass, for archived WAL.
	//
	// Default: the bucket's default
	WALStorageClass string `json:"wal_storage_class,omitempty"`
	// AsOf reads a versioned S3 bucket as it was at an earlier time, for restoring backups that were deleted or
	// overwritten since. The repository is then read-only, and may have the same URL as another repository.
	//
	// Allowed: a timestamp with a time zone, such as "2026-11-20 12:00:00+00"
	//
	// Default: the present
	AsOf       string      `json:"as_of,omitempty"`
	Encryption *Encryption `json:"encryption,omitempty"`
	ObjectLock *ObjectLock `json:"object_lock,omitempty"`
}

// ObjectLock locks every object of an S3 repository against deletion, so that the repository can be read as it was
// before an attack or a mistake. The bucket must have S3 Object Lock enabled.
type ObjectLock struct {
	// Mode is the retention mode. In governance mode, users with a special permission can remove a lock. In compliance
	// mode no user can, so the storage is billed until the lock expires.
	//
	// Allowed: "governance", "compliance"
	Mode string `json:"mode"`
	// Days is the minimum number of days for which an object stays locked. The period begins when the object is
	// written, and restarts with each backup while the object is still in the repository.
	//
	// Allowed: 1 to 36500
	Days int `json:"days"`
}

// The values of ObjectLock.Mode.
const (
	LockGovernance = "governance"
	LockCompliance = "compliance"
)

// Encryption enables client-side encryption of backups and WAL. Without this block they are stored unencrypted.
type Encryption struct {
	// KeyFile is the absolute path of the key file, which must exist on every node. Create it with ramctrl backup
	// keygen. Keep a copy elsewhere: backups cannot be restored without the key.
	KeyFile string `json:"key_file"`
	// AllowUnauthenticated permits restoring an unauthenticated backup that is selected explicitly: one taken before
	// the repository had a key, or before ram authenticated backups. Remove it after the restore, because anyone with
	// write access to the repository can forge such a backup.
	AllowUnauthenticated bool `json:"allow_unauthenticated,omitempty"`
}

// Archive enables continuous WAL archiving, which point-in-time recovery requires.
type Archive struct {
	// Repository is the name of the repository that receives the WAL. A server keeps its WAL until it is there.
	Repository string `json:"repository"`
	// CopyTo are the names of further repositories, which receive the WAL from the first one. So does an
	// `archive_command` in parameters. A server does not keep WAL for either.
	//
	// Default: none
	CopyTo []string `json:"copy_to,omitempty"`
}

// Backup is a scheduled base backup. The label is its name.
type Backup struct {
	Name string `json:"name"`
	// Repository is the name of the repository that receives the backup.
	Repository string `json:"repository"`
	// Schedule is a cron expression: minute, hour, day of month, month, day of week.
	Schedule string `json:"schedule"`
	// Timezone is the time zone of the schedules and of the calendar in keep.
	//
	// Allowed: an IANA time zone name, such as "Europe/Stockholm"
	Timezone string `json:"timezone"`
	// From is the node from which the backup is taken. "standby" selects the standby with the least replay lag, or the
	// primary if no standby is available.
	//
	// Allowed: "standby", "primary", a node name
	From string `json:"from"`
	// MaxRate is the maximum amount of data read from the server per second.
	//
	// Allowed: "32kB" to "1GB"
	//
	// Default: no limit
	MaxRate pg.Bytes `json:"max_rate,omitempty"`
	Keep    Keep     `json:"keep"`
	Verify  *Verify  `json:"verify,omitempty"`
}

// Keep is the retention policy. A backup is deleted when no attribute retains it. The attributes `last` and `days`
// also retain the archived WAL, and so determine how far back point-in-time recovery reaches. A backup that is retained
// only by the other attributes can be restored only to the time at which it finished. Calendar periods use the time
// zone of the backup block.
type Keep struct {
	// Last is the number of most recent backups to retain. The first backup in each of that many periods of the schedule
	// is retained too, so that backups on request do not shorten the recovery window.
	//
	// Allowed: 1 or more
	Last int `json:"last"`
	// Days is the minimum number of days for which each backup is retained.
	//
	// Allowed: 0 or more
	Days int `json:"days"`
	// Daily is the number of daily backups to retain: the last backup of each day. A day without a backup is skipped.
	//
	// Allowed: 0 or more
	Daily int `json:"daily,omitempty"`
	// Weekly is the number of weekly backups to retain: the last backup of each week. A week begins on Monday.
	//
	// Allowed: 0 or more
	Weekly int `json:"weekly,omitempty"`
	// Monthly is the number of monthly backups to retain: the last backup of each month.
	//
	// Allowed: 0 or more
	Monthly int `json:"monthly,omitempty"`
	// Yearly is the number of yearly backups to retain: the last backup of each year.
	//
	// Allowed: 0 or more
	Yearly int `json:"yearly,omitempty"`
}

// KeepAttribute is one attribute of a Keep, with its lowest allowed value.
type KeepAttribute struct {
	Name  string
	Value *int
	Min   int
}

// Attributes returns the attributes of k, in the order of its fields.
func (k *Keep) Attributes() []KeepAttribute {
	return []KeepAttribute{
		{"last", &k.Last, 1},
		{"days", &k.Days, 0},
		{"daily", &k.Daily, 0},
		{"weekly", &k.Weekly, 0},
		{"monthly", &k.Monthly, 0},
		{"yearly", &k.Yearly, 0},
	}
}

// Verify schedules a test restore of the latest backup. Without this block, backups are verified only by ramctrl backup
// verify.
type Verify struct {
	// Schedule is the cron expression for the test restore.
	Schedule string `json:"schedule"`
}

// Node returns the node with the given name.
func (c *Cluster) Node(name string) (Node, bool) {
	i := slices.IndexFunc(c.Nodes, func(n Node) bool { return n.Name == name })
	if i < 0 {
		return Node{}, false
	}
	return c.Nodes[i], true
}

// Parameter returns the value that the spec sets for a PostgreSQL parameter on node n, or "" if it sets none. The name
// is case-insensitive, as in PostgreSQL.
func (c *Cluster) Parameter(n Node, name string) string {
	_, value := c.locateParameter(n, name)
	return value
}

// locateParameter is like Parameter, and also returns the path of the parameter.
func (c *Cluster) locateParameter(n Node, name string) (at, value string) {
	if key := findKeyFold(n.Parameters, name); key != "" {
		return "node." + n.Name + ".parameters." + key, n.Parameters[key]
	}
	if key := findKeyFold(c.Postgres.Parameters, name); key != "" {
		return ParametersPath + key, c.Postgres.Parameters[key]
	}
	return "", ""
}

// findKeyFold returns the key of parameters that equals name ignoring case, or "".
func findKeyFold(parameters map[string]string, name string) string {
	for key := range parameters {
		if strings.EqualFold(key, name) {
			return key
		}
	}
	return ""
}

// Protects reports whether destroying a kind of resource, ProtectData or ProtectBackups, requires --allow-destroy.
func (c *Cluster) Protects(kind string) bool {
	return c.Protect == nil || slices.Contains(c.Protect, kind)
}

// NodesByID returns a copy of nodes sorted by ID, which is the order used by every plan. Unless the spec sets IDs, this
// is their order in the file.
func NodesByID(nodes []Node) []Node {
	return slices.SortedFunc(slices.Values(nodes), func(a, b Node) int {
		return cmp.Or(cmp.Compare(a.ID, b.ID), strings.Compare(a.Name, b.Name))
	})
}

// Digest returns a hash of the spec's content, as "sha256:" and 64 hexadecimal digits. It does not depend on comments,
// formatting, the number of files or the order of Nodes.
func (c *Cluster) Digest() string {
	canonical := *c
	canonical.Nodes = NodesByID(c.Nodes)
	b, err := json.Marshal(canonical)
	if err != nil {
		panic("spec: encode cluster: " + err.Error())
	}
	sum := sha256.Sum256(b)
	return "sha256:" + hex.EncodeToString(sum[:])
}
