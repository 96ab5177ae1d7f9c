package spec

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
)

// Cluster is one PostgreSQL cluster as the operator wants it, with all defaults filled in.
//
// # Changing the types of this file
//
// Every cluster keeps its spec as JSON, in the Raft log and in snapshots, and identifies it by
// Digest. Members of different versions of ram have to agree on both, therefore:
//
//   - A new field has the JSON option omitempty, and its zero value means the default, which is
//     what ram did before the field existed. Otherwise the digest of every existing spec changes.
//   - A JSON name never changes. It is also the name in the spec language, where a list of blocks
//     has the name of its element type: nodes are node blocks.
//
// The tests of this package and of spec/hclspec fail when a rule is broken or when a new field
// lacks its reader, its writer, an example or a comment, and say which file to edit.
//
// The comment of a field is also its entry in examples/guides/reference.md, written for operators.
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

	// Protect is what a plan must not destroy unless it is applied with --allow-destroy: data
	// directories, replication slots and SQL objects ("data"), backups, or both.
	//
	// Allowed: "data", "backups"
	//
	// Nil protects both, an empty list protects nothing.
	Protect []string `json:"protect"`
	// ReleaseTo says who runs the PostgreSQL servers from now on, instead of ram. The command ramctrl release sets it.
	//
	// Allowed: "service", "patroni"
	//
	// Default: ram runs them
	ReleaseTo string `json:"release_to,omitempty"`

	// Sensitive lists the values that no output may show, by Value.Path, sorted: "postgres.hba[0]",
	// "node.a.parameters.myext.key". It is not an attribute of the spec language, which derives it from variables with
	// sensitive = true. Responses contain such values only encrypted, as "(sensitive:...)"; an admin can send them back.
	Sensitive []string `json:"sensitive,omitempty" spec:"derived"`
}

// Postgres is the PostgreSQL version and the configuration that all nodes share.
type Postgres struct {
	// Version is the major version of PostgreSQL. One that is newer than ram can be tried, with a warning.
	//
	// Allowed: 13 to 19
	Version int `json:"version"`
	// BinDir is the directory of PostgreSQL's programs, such as postgres and initdb.
	//
	// Default: where distributions install this version, then PATH
	BinDir string `json:"bin_dir,omitempty"`
	// User is the system user that runs PostgreSQL when ramd runs as root.
	User string `json:"user"`
	// TLS says whether PostgreSQL encrypts its connections. With "on", every server gets a certificate of the cluster, and
	// standbys connect only to a server that proves who it is. Clients may use TLS, and need not.
	//
	// Allowed: "on", "off"
	//
	// Default: "on", unless parameters has ssl, ssl_cert_file or ssl_key_file
	TLS string `json:"tls,omitempty"`
	// TLSCAFile is a file on every host with the authorities of certificates of your own. Name the certificate and the key of
	// the servers as ssl_cert_file and ssl_key_file in parameters. ramd loads them again when they change.
	//
	// Default: ramd makes the certificates
	TLSCAFile string `json:"tls_ca_file,omitempty"`
	// Parameters are settings of postgresql.conf. Those that ramd manages itself, such as port,
	// are refused with a hint, unless they have the value that ramd sets.
	//
	// The values are in PostgreSQL's own notation: decimal numbers, on and off, no quotes.
	Parameters map[string]string `json:"parameters,omitempty"`
	// HBA are lines of pg_hba.conf, in order. They come after the lines that ramd needs for itself.
	HBA []string `json:"hba,omitempty"`
	// HBAFirst puts the lines of HBA before ramd's general ones, which ask for a password on the Unix socket and from the superuser
	// on other nodes. Only the lines for ramd's own roles come earlier. Clients of a server that ram took over need it.
	HBAFirst bool `json:"hba_first,omitempty"`
	// Ident are lines of pg_ident.conf, which lines of HBA refer to with map=. Each has the name of a map, a system user or the
	// name in a certificate, and the role as which that user may log in.
	Ident []string `json:"ident,omitempty"`
}

// Node is one host of the cluster. The label is its name.
type Node struct {
	Name string `json:"name"`
	// ID is a number for clients that address nodes by number. The first five nodes by ID vote in Raft.
	//
	// Allowed: 1 or more, unique in the cluster
	//
	// Default: the position among the node blocks, from 1, which changes when a node before it is removed
	ID int `json:"id"`
	// Host is the address or host name at which the other nodes and the clients reach this node.
	Host string `json:"host"`
	// Zone is the failure domain of the host, such as a data centre. If several standbys could
	// replace a failed primary equally well, one in the same zone is preferred.
	Zone string `json:"zone,omitempty"`
	// Priority decides between standbys that have the same WAL: the one with the highest is promoted.
	// A node with priority 0 is never promoted, and commits do not wait for it.
	//
	// Allowed: 0 or more
	Priority int `json:"priority"`
	// DataDir is PostgreSQL's data directory, as an absolute path.
	//
	// Default: postgres, inside the --data-dir of ramd
	DataDir string `json:"data_dir,omitempty"`
	// MinFreeSpace is the free space on each disk of the node below which status, health and an event warn.
	//
	// Default: 15 % of the disk, but at most "20GB"
	MinFreeSpace pg.Bytes `json:"min_free_space,omitempty"`
	// Witness makes the node a voter without PostgreSQL and without data.
	Witness bool  `json:"witness,omitempty"`
	Ports   Ports `json:"ports"`
	// Parameters are settings of postgresql.conf for this node only. They override those of the
	// postgres block.
	Parameters map[string]string `json:"parameters,omitempty"`
	// Tags are labels of your choice. Status shows them, and health checks can select nodes by them.
	Tags map[string]string `json:"tags,omitempty"`
}

// Ports are the TCP ports that the node listens on.
type Ports struct {
	// Postgres is the port of PostgreSQL.
	//
	// Allowed: 1 to 65535
	Postgres int `json:"postgres"`
	// API is the port of ramd's HTTP API, which ramctrl and health checks use.
	//
	// Allowed: 1 to 65535
	API int `json:"api"`
	// Raft is the port for Raft between the ramds.
	//
	// Allowed: 1 to 65535
	Raft int `json:"raft"`
	// Metrics is the port at which ramd serves metrics to Prometheus.
	//
	// Allowed: 1 to 65535
	Metrics int `json:"metrics"`
	// SQL is a port at which ramd answers SQL clients, such as psql, that log in with a token as the password. Without it, ramd
	// answers them only on a Unix socket.
	//
	// Allowed: 1 to 65535
	//
	// Default: none
	SQL int `json:"sql,omitempty"`
	// Health is a second port at which ramd answers HTTP requests. It is for load balancers that ask the port of a Patroni from
	// which ram has taken the cluster over, mostly 8008. ramd listens there as soon as Patroni has ended.
	//
	// Allowed: 1 to 65535
	//
	// Default: none
	Health int `json:"health,omitempty"`
}

// Mode says when a commit is acknowledged to the client.
type Mode string

const (
	// ModeQuorum acknowledges a commit when SyncStandbys standbys have it, so
	// that no automatic action loses it.
	ModeQuorum Mode = "quorum"
	// ModeAsync acknowledges a commit when the primary has it.
	ModeAsync Mode = "async"
)

// WhenShort says what happens to commits in quorum mode while fewer than SyncStandbys standbys
// are available.
type WhenShort string

const (
	// WhenShortWait blocks commits until enough standbys are back.
	WhenShortWait WhenShort = "wait"
	// WhenShortDegrade lets commits wait only for the standbys that are left.
	WhenShortDegrade WhenShort = "degrade"
)

// Replication decides when a commit is acknowledged and how much data a failover may lose.
type Replication struct {
	// Mode decides when a commit is acknowledged: with "quorum" when SyncStandbys standbys have it
	// too, so that a failover loses no acknowledged write, with "async" when the primary has it.
	//
	// Allowed: "quorum", "async"
	Mode Mode `json:"mode"`
	// SyncStandbys is the number of standbys that every commit waits for in quorum mode.
	//
	// Allowed: 1 or more, at most the number of other nodes that can become primary
	//
	// Default: 1, or 0 in async mode and without such a node
	SyncStandbys int `json:"sync_standbys"`
	// WhenShort is what happens in quorum mode while fewer than SyncStandbys standbys are
	// available: "wait" blocks commits, "degrade" continues with fewer standbys, and then a
	// failover may lose acknowledged writes.
	//
	// Allowed: "wait", "degrade"
	WhenShort WhenShort `json:"on_standby_loss"`
	// MaxLag is how much WAL a standby may lack and still be promoted automatically in async mode.
	// This is the most that a failover loses; "0" permits no loss.
	MaxLag pg.Bytes `json:"max_lag"`
	// DropUndeclaredSlots drops replication slots that no slot block declares from standbys, as soon as no
	// program uses them. A former primary often has such slots, and they hold WAL there until the disk is
	// full. If it is false, ramctrl status warns of them.
	DropUndeclaredSlots bool `json:"drop_undeclared_slots,omitempty"`
}

// Failover decides how soon a primary counts as failed, and whether a standby replaces it automatically.
type Failover struct {
	// Automatic promotes a standby when the primary fails. If it is false, only the command
	// ramctrl failover does.
	Automatic bool `json:"automatic"`
	// Detect is how long the primary may be silent before it counts as failed. A value that is
	// too short takes a busy host for a failed one.
	//
	// Allowed: "100ms" or more
	Detect Duration `json:"detect"`
	// Lease is the time within which a primary that is cut off from the other nodes stops itself.
	// Three to five times Detect is usual.
	//
	// Allowed: "500ms" or more, and longer than Detect
	Lease Duration `json:"lease"`
	// RestartTimeout is how long the shutdown, and then the startup, may take in a planned restart of the primary before
	// it counts as failed. The loss of its host is still detected after Detect.
	//
	// Allowed: Lease or more
	//
	// Default: "5m"
	RestartTimeout Duration `json:"restart_timeout,omitempty"`
}

// RestartLimit returns RestartTimeout, or its default.
func (f Failover) RestartLimit() time.Duration {
	if f.RestartTimeout == 0 {
		return max(5*time.Minute, f.Lease.Std())
	}
	return f.RestartTimeout.Std()
}

// Repository is a place for backups and archived WAL. The label is its name.
type Repository struct {
	Name string `json:"name"`
	// URL is a directory or a bucket. It holds no credentials: they come from the environment of
	// ramd or from the platform.
	//
	// Allowed: "file:///DIRECTORY", "s3://BUCKET/PREFIX?region=REGION", "gs://BUCKET/PREFIX", "azblob://CONTAINER/PREFIX"
	URL string `json:"url"`
	// Compression is the method for new backups and WAL.
	//
	// Allowed: "zstd", "lz4", "gzip", "none"
	Compression string      `json:"compression"`
	Encryption  *Encryption `json:"encryption,omitempty"`
}

// Encryption is the key for backups and WAL, which are encrypted before they leave the node. Without
// this block they are stored as they are.
type Encryption struct {
	// KeyFile is the absolute path of the key file, which every node needs. The command
	// ramctrl backup keygen makes one. Keep a copy elsewhere: without the key no backup can be restored.
	KeyFile string `json:"key_file"`
	// AllowUnauthenticated permits restores from backups that are not authentic, if they are named: those from
	// before the repository had a key, or before ram authenticated backups. Remove it after the restore, because
	// whoever can write to the repository can forge such backups.
	AllowUnauthenticated bool `json:"allow_unauthenticated,omitempty"`
}

// Archive is the continuous archiving of WAL, which restores to any point in time need.
type Archive struct {
	// Repository is the name of the repository that receives the WAL.
	Repository string `json:"repository"`
}

// Backup is a base backup that is taken on a schedule. The label is its name.
type Backup struct {
	Name string `json:"name"`
	// Repository is the name of the repository that receives the backup.
	Repository string `json:"repository"`
	// Schedule is when the backup is taken, as a cron line: minute, hour, day of month, month, day of week.
	Schedule string `json:"schedule"`
	// Timezone is the time zone in which schedules are read.
	//
	// Allowed: a name of the IANA database, such as "Europe/Stockholm"
	Timezone string `json:"timezone"`
	// From is the node that the backup is copied from. "standby" means the standby with the least
	// replay lag, or the primary while no standby is available.
	//
	// Allowed: "standby", "primary", the name of a node
	From string `json:"from"`
	// MaxRate is the most data that is read from the server in a second.
	//
	// Allowed: "32kB" to "1GB"
	//
	// Default: no limit
	MaxRate pg.Bytes `json:"max_rate,omitempty"`
	Keep    Keep     `json:"keep"`
	Verify  *Verify  `json:"verify,omitempty"`
}

// Keep is the retention rule. A backup is deleted when neither of the two attributes keeps it.
type Keep struct {
	// Last is how many of the newest backups are kept.
	//
	// Allowed: 1 or more
	Last int `json:"last"`
	// Days is for how many days every backup is kept. With 0 only Last counts.
	//
	// Allowed: 0 or more
	Days int `json:"days"`
}

// Verify is the regular test that the newest backup can be restored. Without this block only the
// command ramctrl backup verify tests backups.
type Verify struct {
	// Schedule is when the test runs, as a cron line.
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

// Parameter returns a setting of postgresql.conf as the spec has it for a node; empty if it says nothing. PostgreSQL ignores the case of
// names.
func (c *Cluster) Parameter(n Node, name string) string {
	for _, parameters := range []map[string]string{n.Parameters, c.Postgres.Parameters} {
		for key, value := range parameters {
			if strings.EqualFold(key, name) {
				return value
			}
		}
	}
	return ""
}

// Protects reports whether destroying what, which is ProtectData or ProtectBackups, needs --allow-destroy.
func (c *Cluster) Protects(what string) bool {
	return c.Protect == nil || slices.Contains(c.Protect, what)
}

// Promotable reports whether the node can become the primary.
func (n Node) Promotable() bool { return !n.Witness && n.Priority > 0 }

// MaxVoters is the greatest number of nodes that vote in Raft. Further nodes are members without a vote.
const MaxVoters = 5

// Voters returns the names of the nodes that vote in Raft: the first MaxVoters by ID, witnesses included.
func (c *Cluster) Voters() []string {
	var names []string
	for _, n := range c.nodesByID()[:min(len(c.Nodes), MaxVoters)] {
		names = append(names, n.Name)
	}
	return names
}

// nodesByID returns the nodes sorted by ID. Unless the spec sets IDs, this is their order in the file.
func (c *Cluster) nodesByID() []Node {
	return slices.SortedStableFunc(slices.Values(c.Nodes), func(a, b Node) int { return cmp.Compare(a.ID, b.ID) })
}

// Digest returns a hash of the spec's content. Comments, formatting, the number of files and the order of nodes
// do not change it.
func (c *Cluster) Digest() string {
	canonical := *c
	canonical.Nodes = c.nodesByID()
	b, err := json.Marshal(canonical)
	if err != nil {
		panic("spec: a cluster always encodes: " + err.Error())
	}
	sum := sha256.Sum256(b)
	return "sha256:" + hex.EncodeToString(sum[:])
}
