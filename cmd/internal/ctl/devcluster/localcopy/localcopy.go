// Package localcopy derives a spec for one machine from any spec, including that of a production cluster.
//
// The copy has the same nodes, topology, parameters and SQL objects, so PostgreSQL rejects in it what it would reject in
// the original. It names no address, command or writable path of the original, and it has none of the original's secrets.
// The package does no I/O.
package localcopy

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// Machine describes the machine on which the copy runs. All fields except HasPgBouncer are required.
type Machine struct {
	// Dir is the absolute path of the directory for the copy's repositories, passwords and keys.
	Dir string
	// Host returns the loopback address of a node.
	Host func(node string) string
	// Port returns the port that replaces one of the spec on all nodes. Different ports must have different results.
	Port func(port int) int
	// FindDir returns the path of a directory without symbolic links, or "" if it does not exist. isTracked is set if a
	// commit may have supplied its content.
	FindDir func(path string) (resolved string, isTracked bool)
	// HasUser reports whether a system user exists.
	HasUser      func(name string) bool
	HasPgBouncer bool
}

// Copy is a spec for one machine, and the files that it needs.
type Copy struct {
	Spec *spec.Cluster
	// Replaced lists the differences from the original. It contains no secrets.
	Replaced []Replacement
	// PasswordFiles, KeyFiles and Repositories are paths below Machine.Dir. The caller must create them.
	PasswordFiles, KeyFiles, Repositories []string
}

// Replacement is one difference between a copy and its original.
type Replacement struct {
	// Object names a block as plans do, such as "node a".
	Object string `json:"object"`
	// Attribute is the path within the block. It is empty for the whole block.
	Attribute string `json:"attribute,omitempty"`
	// With describes what the copy has instead. It is Omitted if the copy has nothing.
	With string `json:"with"`

	// isTarget is set if the original would connect to, run or write to something that may belong to a real cluster.
	isTarget bool
}

// Omitted is the Replacement.With of something that the copy lacks.
const Omitted = "omitted"

// IsRequired reports whether the original could affect something outside a dev cluster, or has a node on another
// machine. Otherwise the original can run as it is.
func (c Copy) IsRequired() bool {
	return slices.ContainsFunc(c.Replaced, func(r Replacement) bool { return r.isTarget })
}

// Of returns the copy of a valid spec, which it does not modify. The copy is valid too.
func Of(original *spec.Cluster, m Machine) Copy {
	b := &builder{Copy: Copy{Spec: clone(original)}, machine: m}
	b.rename()
	b.replaceNodes()
	b.replacePostgres()
	b.replaceHBA()
	b.replaceParameters()
	// The two steps above have omitted every sensitive value.
	b.Spec.Sensitive = nil
	b.replaceRoutes()
	b.replaceLeaderTasks()
	b.replaceRepositories()
	b.replaceBootstrap()
	b.replaceRoles()
	b.replaceDatabases()
	return b.Copy
}

// clone returns a deep copy. The cluster state stores a spec as JSON, so that encoding is complete.
func clone(c *spec.Cluster) *spec.Cluster {
	text, err := json.Marshal(c)
	if err != nil {
		panic("localcopy: encode cluster: " + err.Error())
	}
	var cloned spec.Cluster
	if err := json.Unmarshal(text, &cloned); err != nil {
		panic("localcopy: decode cluster: " + err.Error())
	}
	return &cloned
}

// builder edits Spec in place, and records each edit.
type builder struct {
	Copy
	machine Machine
}

// record lists a difference.
func (b *builder) record(object, attribute, with string) {
	b.Replaced = append(b.Replaced, Replacement{Object: object, Attribute: attribute, With: with})
}

// recordTarget lists a difference that makes the copy required.
func (b *builder) recordTarget(object, attribute, with string) {
	b.Replaced = append(b.Replaced, Replacement{Object: object, Attribute: attribute, With: with, isTarget: true})
}

// omit clears an attribute if it is set.
func (b *builder) omit(object, attribute string, field *string) {
	if *field != "" {
		b.record(object, attribute, Omitted)
	}
	*field = ""
}

// omitTarget is like omit, and makes the copy required.
func (b *builder) omitTarget(object, attribute string, field *string) {
	if *field != "" {
		b.recordTarget(object, attribute, Omitted)
	}
	*field = ""
}

// rename gives the copy its own name. A cluster rejects a spec with another name, so the original cannot be applied to
// the copy by mistake, nor the copy to the real cluster.
func (b *builder) rename() {
	b.Spec.Name = spec.LocalCopyName(b.Spec.Name)
	b.record("cluster", "name", b.Spec.Name)
	b.omit("cluster", "release_to", &b.Spec.ReleaseTo)
	for _, window := range b.Spec.MaintenanceWindows {
		b.record("maintenance_window "+window.Name, "", Omitted)
	}
	b.Spec.MaintenanceWindows = nil
}

func (b *builder) replaceNodes() {
	for i := range b.Spec.Nodes {
		n := &b.Spec.Nodes[i]
		object := "node " + n.Name
		host := b.machine.Host(n.Name)
		if isLoopback(n.Host) {
			b.record(object, "host", host)
		} else {
			b.recordTarget(object, "host", host)
		}
		n.Host = host
		b.replacePort(object, "ports.postgres", &n.Ports.Postgres)
		b.replacePort(object, "ports.api", &n.Ports.API)
		b.replacePort(object, "ports.raft", &n.Ports.Raft)
		b.replacePort(object, "ports.metrics", &n.Ports.Metrics)
		b.replacePort(object, "ports.health", &n.Ports.Health)
		b.omitTarget(object, "data_dir", &n.DataDir)
		b.omitTarget(object, "wal_dir", &n.WALDir)
		b.limitMemory(object, &n.Resources)
	}
}

func isLoopback(host string) bool {
	address, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && address.IsLoopback()
}

func (b *builder) replacePort(object, attribute string, port *int) {
	// An optional port is zero if it is not set.
	if *port == 0 {
		return
	}
	if free := b.machine.Port(*port); free != *port {
		*port = free
		b.record(object, attribute, strconv.Itoa(free))
	}
}

// maxMemory is the memory of one node, from which ram derives PostgreSQL's default for shared_buffers.
const maxMemory = 512 * pg.MB

func (b *builder) limitMemory(object string, r *spec.Resources) {
	if r.Memory > maxMemory {
		r.Memory = maxMemory
		b.record(object, "resources.memory", maxMemory.String())
	}
}

func (b *builder) replacePostgres() {
	p := &b.Spec.Postgres
	b.limitMemory("postgres", &p.Resources)
	b.omitTarget("postgres", "wal_dir", &p.WALDir)
	// Without this file and the parameters for certificates, ramd issues the certificates.
	b.omit("postgres", "tls_ca_file", &p.TLSCAFile)
	b.replaceBinDir()
	defaultUser := spec.NewCluster("").Postgres.User
	if p.User != defaultUser && !b.machine.HasUser(p.User) {
		p.User = defaultUser
		b.record("postgres", "user", defaultUser)
	}
}

// replaceBinDir keeps a directory of this machine, because it may have the only installation of the spec's version.
func (b *builder) replaceBinDir() {
	dir := &b.Spec.Postgres.BinDir
	if *dir == "" {
		return
	}
	switch resolved, isTracked := b.machine.FindDir(*dir); {
	// The programs of a pull request would run with the privileges of its reviewer.
	case isTracked:
		b.omitTarget("postgres", "bin_dir", dir)
	case resolved == "":
		b.omit("postgres", "bin_dir", dir)
	// A link such as /proc/self/cwd would lead the ramds to another directory than the one that was checked.
	case resolved != *dir:
		*dir = resolved
		b.record("postgres", "bin_dir", resolved)
	}
}

// replaceRoutes edits the blocks through which clients reach the cluster.
func (b *builder) replaceRoutes() {
	c := b.Spec
	if c.API != nil {
		b.omit("api", "tls_cert_file", &c.API.TLSCertFile)
		b.omit("api", "tls_key_file", &c.API.TLSKeyFile)
	}
	// Even an endpoint with only names is omitted, because ramctrl connect would send clients to the real cluster.
	if c.Endpoint != nil {
		c.Endpoint = nil
		b.recordTarget("endpoint", "", Omitted)
	}
	switch {
	case c.Pooler == nil:
	// The commands control the real poolers, and the block's ports only describe those.
	case c.Pooler.Hook != nil:
		c.Pooler = nil
		b.recordTarget("pooler", "", Omitted)
	case !b.machine.HasPgBouncer:
		c.Pooler = nil
		b.record("pooler", "", Omitted+", because PgBouncer is not installed")
	default:
		b.replacePort("pooler", "port", &c.Pooler.Port)
		b.replacePort("pooler", "read_port", &c.Pooler.ReadPort)
	}
}

// replaceLeaderTasks omits the blocks for fetching and notifying.
func (b *builder) replaceLeaderTasks() {
	c := b.Spec
	switch {
	case c.Source == nil:
	// A cluster only reads its source, so a spec for this machine may follow a repository on this machine.
	case strings.HasPrefix(c.Source.URL, "file://"):
		b.record("source", "", Omitted)
	default:
		b.recordTarget("source", "", Omitted)
	}
	c.Source = nil
	for _, receiver := range c.Notify {
		b.recordTarget("notify "+receiver.Name, "", Omitted)
	}
	c.Notify = nil
}

// replaceRepositories gives each repository a directory and, if it is encrypted, a new key. Archiving and backups
// therefore work as in the original.
func (b *builder) replaceRepositories() {
	for i := range b.Spec.Repositories {
		r := &b.Spec.Repositories[i]
		object := "repository " + r.Name
		dir := filepath.Join(b.machine.Dir, "repositories", r.Name)
		b.Repositories = append(b.Repositories, dir)
		r.URL = (&url.URL{Scheme: "file", Path: dir}).String()
		b.recordTarget(object, "url", r.URL)
		// Only object stores have these features.
		b.omit(object, "storage_class", &r.StorageClass)
		b.omit(object, "wal_storage_class", &r.WALStorageClass)
		b.omit(object, "as_of", &r.AsOf)
		if r.ObjectLock != nil {
			r.ObjectLock = nil
			b.record(object, "object_lock", Omitted)
		}
		if r.Encryption != nil {
			r.Encryption.KeyFile = filepath.Join(b.machine.Dir, r.Name+".key")
			b.KeyFiles = append(b.KeyFiles, r.Encryption.KeyFile)
			b.record(object, "encryption.key_file", "a new key")
		}
	}
}

// replaceBootstrap makes the copy begin empty. It then has no subscriptions, foreign servers or scheduled jobs, which
// would connect to other systems.
func (b *builder) replaceBootstrap() {
	c := b.Spec
	if c.Bootstrap == nil {
		return
	}
	existing := c.Bootstrap.Existing
	c.Bootstrap = nil
	b.recordTarget("bootstrap", "", "an empty cluster")
	if existing == nil || existing.Superuser == pg.Superuser {
		return
	}
	// Other blocks may refer to the superuser of the adopted servers, which has no block.
	c.Roles = append(c.Roles, spec.Role{Name: existing.Superuser, Superuser: true})
	b.record("role "+existing.Superuser, "", "added, as the superuser of the existing servers")
}

// replaceRoles gives each role a new password in a file. A clone of the repository lacks the original files, and only
// the real cluster can decrypt the passwords in the spec.
func (b *builder) replaceRoles() {
	for i := range b.Spec.Roles {
		r := &b.Spec.Roles[i]
		hasPassword := r.HasPassword()
		r.Password = ""
		r.PasswordFile = ""
		if !hasPassword {
			continue
		}
		// The name of a role may contain a slash.
		r.PasswordFile = filepath.Join(b.machine.Dir, url.PathEscape(r.Name)+".password")
		b.PasswordFiles = append(b.PasswordFiles, r.PasswordFile)
		b.record("role "+r.Name, "password", fmt.Sprintf("a new one in %s", r.PasswordFile))
	}
}

// replaceDatabases removes the dependencies on objects that were created manually in the real cluster.
func (b *builder) replaceDatabases() {
	c := b.Spec
	for i := range c.Databases {
		b.omit("database "+c.Databases[i].Name, "tablespace", &c.Databases[i].Tablespace)
	}
	for _, slot := range c.Slots {
		isDeclared := slices.ContainsFunc(c.Databases, func(d spec.Database) bool { return d.Name == slot.Database })
		isInitial := slices.Contains([]string{"postgres", "template0", "template1"}, slot.Database)
		if !slot.Logical() || isDeclared || isInitial {
			continue
		}
		c.Databases = append(c.Databases, spec.Database{Name: slot.Database})
		b.record("database "+slot.Database, "", "added, for slot "+slot.Name)
	}
}
