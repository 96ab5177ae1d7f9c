package spec

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
)

// Reference is an attribute that names something outside the spec: a file, an address, a program or a system user.
type Reference struct {
	// Block is the type of the block, such as "notify". Label is its name; empty for a block that has none.
	Block, Label string
	// Attribute is the path within the block, such as "url_file" or "hook.hold".
	Attribute string
	// Value is empty if the attribute is not set. For a list or a map, it serves only for comparisons. It may be sensitive.
	Value string
	// Field points to the attribute in the spec if that is a string, and is nil otherwise.
	Field *string
	// Parameter is the name of a server parameter; empty for any other attribute.
	Parameter string
	// File is zero unless the attribute names a file that several hosts need.
	File FileKind

	// fileOn implements FileOn. It is nil if File is zero.
	fileOn func(Node) string
}

// FileKind determines how the copies of a file on several hosts are read and compared.
type FileKind int

// The kinds of files.
const (
	// PasswordOfRole is the password_file of a role. The cluster state has its versions.
	PasswordOfRole FileKind = iota + 1
	// SecretFile is any other file that only its owner may read.
	SecretFile
	// PublicFile is a file that all users may read, such as a CA certificate.
	PublicFile
	// OwnSecretFile and OwnPublicFile are like SecretFile and PublicFile, but each host may have its own content.
	OwnSecretFile
	OwnPublicFile
	// ProgramFile is only checked for its presence, because its content may depend on the host's architecture.
	ProgramFile
)

// Object returns the block as plans name it, such as "postgres" or "notify chat".
func (r Reference) Object() string {
	if r.Label == "" {
		return r.Block
	}
	return r.Block + " " + r.Label
}

// String names the attribute in a message, such as "url_file of notify chat".
func (r Reference) String() string {
	if r.Label == "" {
		return r.Attribute + " of the " + r.Block + " block"
	}
	return r.Attribute + " of " + r.Object()
}

// FileOn returns the path of the file that the host of a node needs, or an empty string if that host needs none. The
// path may be relative.
func (r Reference) FileOn(n Node) string {
	if r.fileOn == nil {
		return ""
	}
	return r.fileOn(n)
}

// References returns every attribute of the spec's blocks that can name something outside, whether or not it is set.
// The order is fixed, and begins with the password files of roles.
//
// The lines of hba and ident, session parameters and extensions are not included, because only a running PostgreSQL
// acts on them. The certificates and keys of servers have no FileKind, because they differ between hosts by design.
func (c *Cluster) References() []Reference {
	l := &referenceList{}
	for i := range c.Roles {
		role := &c.Roles[i]
		l.enter("role", role.Name)
		l.file("password_file", &role.PasswordFile, PasswordOfRole, func(n Node) bool {
			return n.HasData() && role.Ensure != Absent
		})
	}
	for i := range c.Repositories {
		repository := &c.Repositories[i]
		l.enter("repository", repository.Name)
		l.text("url", &repository.URL)
		if repository.Encryption != nil {
			l.file("encryption.key_file", &repository.Encryption.KeyFile, SecretFile, func(n Node) bool {
				return n.HasData() && c.WritesTo(repository.Name)
			})
		}
	}
	l.addServers(c)
	l.addRoutes(c)
	l.addLeaderTasks(c)
	return l.all
}

// addServers adds the node blocks, and then the postgres block, whose parameters those of a node override.
func (l *referenceList) addServers(c *Cluster) {
	for i := range c.Nodes {
		node := &c.Nodes[i]
		l.enter("node", node.Name)
		l.text("host", &node.Host)
		l.text("data_dir", &node.DataDir)
		l.text("wal_dir", &node.WALDir)
		l.parameters(c, node.Parameters, func(n Node) bool { return n.HasData() && n.Name == node.Name })
	}
	l.enter("postgres", "")
	l.text("bin_dir", &c.Postgres.BinDir)
	l.text("user", &c.Postgres.User)
	l.text("wal_dir", &c.Postgres.WALDir)
	l.file("tls_ca_file", &c.Postgres.TLSCAFile, PublicFile, Node.HasData)
	l.parameters(c, c.Postgres.Parameters, Node.HasData)
}

// addRoutes adds the blocks through which clients reach the cluster.
func (l *referenceList) addRoutes(c *Cluster) {
	if c.API != nil {
		l.enter("api", "")
		l.text("tls_cert_file", &c.API.TLSCertFile)
		l.text("tls_key_file", &c.API.TLSKeyFile)
	}
	if c.Pooler != nil && c.Pooler.Hook != nil {
		l.enter("pooler", "")
		l.command("hook.hold", c.Pooler.Hook.Hold, Node.HasData)
		l.command("hook.resume", c.Pooler.Hook.Resume, Node.HasData)
	}
	if c.Endpoint != nil {
		l.enter("endpoint", "")
		l.text("address", &c.Endpoint.Address)
		l.addresses("site_addresses", c.Endpoint.SiteAddresses)
		l.command("command", c.Endpoint.Command, Node.HasData)
	}
}

// addLeaderTasks adds the blocks for fetching and notifying. The leader does both, so every voter needs their files.
func (l *referenceList) addLeaderTasks(c *Cluster) {
	votes := func(n Node) bool { return c.Topology().Votes(n) }
	if source := c.Source; source != nil {
		l.enter("source", "")
		l.text("url", &source.URL)
		l.file("token_file", &source.TokenFile, SecretFile, votes)
		l.file("webhook_secret_file", &source.WebhookSecretFile, SecretFile, votes)
		l.file("ca_file", &source.CAFile, PublicFile, votes)
		l.file("ssh_key_file", &source.SSHKeyFile, OwnSecretFile, votes)
		l.file("known_hosts_file", &source.KnownHostsFile, OwnPublicFile, votes)
	}
	for i := range c.Notify {
		receiver := &c.Notify[i]
		l.enter("notify", receiver.Name)
		l.text("url", &receiver.URL)
		l.file("url_file", &receiver.URLFile, SecretFile, votes)
		l.file("token_file", &receiver.TokenFile, SecretFile, votes)
		l.command("command", receiver.Command, votes)
	}
}

// referenceList collects references. Its methods add attributes of the block that was entered last. Their argument needs
// reports whether the host of a node needs the file.
type referenceList struct {
	all          []Reference
	block, label string
}

func (l *referenceList) enter(block, label string) {
	l.block = block
	l.label = label
}

func (l *referenceList) add(r Reference) {
	r.Block = l.block
	r.Label = l.label
	l.all = append(l.all, r)
}

func (l *referenceList) text(attribute string, field *string) {
	l.add(Reference{Attribute: attribute, Value: *field, Field: field})
}

func (l *referenceList) file(attribute string, field *string, kind FileKind, needs func(Node) bool) {
	l.add(Reference{Attribute: attribute, Value: *field, Field: field, File: kind, fileOn: samePath(*field, needs)})
}

func (l *referenceList) command(attribute string, words []string, needs func(Node) bool) {
	r := Reference{Attribute: attribute}
	if len(words) > 0 {
		r.Value = fmt.Sprintf("%q", words)
		r.File = ProgramFile
		r.fileOn = samePath(words[0], needs)
	}
	l.add(r)
}

func (l *referenceList) addresses(attribute string, bySite map[string]string) {
	r := Reference{Attribute: attribute}
	if len(bySite) > 0 {
		r.Value = fmt.Sprintf("%q", bySite) // sorted by key
	}
	l.add(r)
}

// sharedFileParameters are the server parameters that name a file with the same content on every host.
var sharedFileParameters = []string{"ssl_ca_file", "ssl_crl_file"}

// parameters adds the server parameters whose values are text. Any of them may name something, above all those of
// extensions, whose meaning is unknown.
func (l *referenceList) parameters(c *Cluster, values map[string]string, needs func(Node) bool) {
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if !isTextParameter(name, c.Postgres.Version) {
			continue
		}
		r := Reference{Attribute: "parameters." + name, Value: values[name], Parameter: name}
		if setting := strings.ToLower(name); slices.Contains(sharedFileParameters, setting) {
			r.File = PublicFile
			r.fileOn = func(n Node) string {
				if !needs(n) {
					return ""
				}
				// The node may override the value, and a sensitive path must not appear in reports.
				return c.PublicParameter(n, setting)
			}
		}
		l.add(r)
	}
}

func isTextParameter(name string, major int) bool {
	setting, isKnown := pg.LookupSetting(name, major)
	return !isKnown || setting.Custom || setting.Type == pg.SettingString
}

// samePath returns Reference.fileOn for a file that has one path on all hosts that need it.
func samePath(path string, needs func(Node) bool) func(Node) string {
	return func(n Node) string {
		if path == "" || !needs(n) {
			return ""
		}
		return path
	}
}
