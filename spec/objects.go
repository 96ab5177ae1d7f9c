package spec

import (
	"cmp"
	"path"
	"reflect"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
)

// The values of the attribute ensure.
const (
	Present = "present"
	Absent  = "absent"
)

// Public is the name by which a grant refers to all roles.
const Public = "public"

// EncryptedPrefix begins an encrypted password. The age ciphertext follows in base64.
const EncryptedPrefix = "age:"

// Role is a PostgreSQL role. The label is its name. ram keeps its attributes and memberships identical to those in the
// block, and manages the parameters that the block names. Removing the block does not change or drop the role.
type Role struct {
	Name string `json:"name"`
	// Ensure is whether the role should exist. "absent" drops it, which requires --allow-destroy.
	//
	// Allowed: "present", "absent"
	//
	// Default: "present"
	Ensure string `json:"ensure,omitempty"`
	// RenamedFrom is the previous name. A role with that name is renamed, unless one with the new name already exists.
	RenamedFrom string `json:"renamed_from,omitempty"`
	// ReassignTo is the role to which this role's objects are reassigned before it is dropped. It is required to drop a
	// role that owns objects.
	ReassignTo string `json:"reassign_to,omitempty"`
	// Login allows the role to connect.
	Login bool `json:"login,omitempty"`
	// Superuser exempts the role from all permission checks.
	Superuser bool `json:"superuser,omitempty"`
	// CreateDB allows the role to create databases.
	CreateDB bool `json:"createdb,omitempty"`
	// CreateRole allows the role to create and manage other roles.
	CreateRole bool `json:"createrole,omitempty"`
	// Replication allows the role to open replication connections and to use slots.
	Replication bool `json:"replication,omitempty"`
	// BypassRLS exempts the role from row-level security.
	BypassRLS bool `json:"bypassrls,omitempty"`
	// Inherit gives the role the privileges of the roles that it is a member of, without SET ROLE.
	//
	// Default: true
	Inherit *bool `json:"inherit,omitempty"`
	// ConnectionLimit is the maximum number of concurrent sessions of the role.
	//
	// Default: no limit
	ConnectionLimit *int `json:"connection_limit,omitempty"`
	// ValidUntil is when the password expires, such as "2030-01-01T00:00:00Z".
	//
	// Default: never
	ValidUntil string `json:"valid_until,omitempty"`
	// Password is the encrypted password, as printed by ramctrl secrets encrypt. If neither this nor PasswordFile is set,
	// the password is not managed. In both, a SCRAM verifier or an MD5 hash is stored unchanged, as by ALTER ROLE.
	Password string `json:"password,omitempty"`
	// PasswordFile is the absolute path of a file that contains the password. It must exist on every node and have mode
	// 0600. A change to the file takes effect without ramctrl apply.
	PasswordFile string `json:"password_file,omitempty"`
	// MemberOf lists the roles that this role is a member of, with default options.
	MemberOf    []string     `json:"member_of,omitempty"`
	Memberships []Membership `json:"memberships,omitempty"`
	// Parameters are the defaults for the role's sessions, as with ALTER ROLE SET.
	Parameters map[string]string `json:"parameters,omitempty"`
}

// Membership is a role membership with non-default options. The label is the name of the role that is granted.
//
// See https://www.postgresql.org/docs/current/role-membership.html.
type Membership struct {
	Name string `json:"name"`
	// Admin allows the member to grant the role to others.
	Admin bool `json:"admin,omitempty"`
	// Inherit gives the member the privileges of the role without SET ROLE. It requires PostgreSQL 16.
	//
	// Default: the inherit attribute of the member
	Inherit *bool `json:"inherit,omitempty"`
	// Set allows the member to use SET ROLE. It requires PostgreSQL 16.
	//
	// Default: true
	Set *bool `json:"set,omitempty"`
}

// HasPassword reports whether the block manages a password.
func (r Role) HasPassword() bool { return r.Ensure != Absent && r.Password+r.PasswordFile != "" }

// AllMemberships returns Memberships, followed by those of MemberOf.
func (r Role) AllMemberships() []Membership {
	all := slices.Clone(r.Memberships)
	for _, name := range r.MemberOf {
		all = append(all, Membership{Name: name})
	}
	return all
}

// Database is a PostgreSQL database. The label is its name. Its encoding, locales and tablespace cannot be changed
// after it is created. Removing the block does not change or drop the database.
type Database struct {
	Name string `json:"name"`
	// Ensure is whether the database should exist. "absent" terminates its sessions and drops it, which requires
	// --allow-destroy.
	//
	// Allowed: "present", "absent"
	//
	// Default: "present"
	Ensure string `json:"ensure,omitempty"`
	// RenamedFrom is the previous name. A database with that name is renamed once it has no sessions, unless one with
	// the new name already exists.
	RenamedFrom string `json:"renamed_from,omitempty"`
	// Owner is the role that owns the database.
	//
	// Default: not managed; a new database belongs to the superuser
	Owner string `json:"owner,omitempty"`
	// Encoding is the character set, such as "UTF8".
	//
	// Default: that of template0
	Encoding string `json:"encoding,omitempty"`
	// Locale is the default of LCCollate and LCCtype.
	//
	// Default: that of template0, which is the locale in the postgres block
	Locale string `json:"locale,omitempty"`
	// LCCollate is the operating system's locale for the sort order.
	LCCollate string `json:"lc_collate,omitempty"`
	// LCCtype is the operating system's locale for character classification.
	LCCtype string `json:"lc_ctype,omitempty"`
	// ICULocale selects the locale provider icu with this locale, such as "sv-SE". It requires PostgreSQL 15.
	ICULocale string `json:"icu_locale,omitempty"`
	// BuiltinLocale selects the locale provider builtin with this locale, such as "C.UTF-8". It requires PostgreSQL 17.
	BuiltinLocale string `json:"builtin_locale,omitempty"`
	// Tablespace is the default tablespace, which must exist.
	Tablespace string `json:"tablespace,omitempty"`
	// ConnectionLimit is the maximum number of concurrent sessions in the database.
	//
	// Default: no limit
	ConnectionLimit *int `json:"connection_limit,omitempty"`
	// Parameters are the defaults for sessions in the database, as with ALTER DATABASE SET.
	Parameters map[string]string `json:"parameters,omitempty"`

	// Origin is set only in specs that ram 0.2 has written.
	Origin *Origin `json:"origin,omitempty" spec:"removed"`

	Schemas      []Schema       `json:"schemas,omitempty"`
	Extensions   []Extension    `json:"extensions,omitempty"`
	Grants       []Grant        `json:"grants,omitempty"`
	Publications []Publication  `json:"publications,omitempty"`
	RoleSettings []RoleSettings `json:"role_settings,omitempty"`
}

// RoleSettings is a list of one role's parameters in the database. The label is the name of the role.
type RoleSettings struct {
	Name string `json:"name"`
	// Parameters are the defaults for the role's sessions in the database, as with ALTER ROLE IN DATABASE SET. They take
	// precedence over the parameters of the role and of the database.
	Parameters map[string]string `json:"parameters,omitempty"`
}

// Schema is a schema of the database. The label is its name.
type Schema struct {
	Name string `json:"name"`
	// Ensure is whether the schema should exist. "absent" drops it and all objects that depend on it, which requires
	// --allow-destroy.
	//
	// Allowed: "present", "absent"
	//
	// Default: "present"
	Ensure string `json:"ensure,omitempty"`
	// RenamedFrom is the previous name. A schema with that name is renamed, unless one with the new name already
	// exists.
	RenamedFrom string `json:"renamed_from,omitempty"`
	// Owner is the role that owns the schema.
	//
	// Default: not managed; a new schema belongs to the owner of the database
	Owner string `json:"owner,omitempty"`
}

// Extension is an extension in the database. The label is its name. Extensions are created in the order of their
// blocks, so declare an extension before those that depend on it.
type Extension struct {
	Name string `json:"name"`
	// Ensure is whether the extension should exist. "absent" drops it, which requires --allow-destroy, and fails while
	// other objects depend on it.
	//
	// Allowed: "present", "absent"
	//
	// Default: "present"
	Ensure string `json:"ensure,omitempty"`
	// Version is the version to install or update to.
	//
	// Default: not managed; a new extension gets its default version
	Version string `json:"version,omitempty"`
	// Schema is the schema of the extension's objects.
	//
	// Default: not managed; a new extension is created in the schema that it requires, or else in "public"
	Schema string `json:"schema,omitempty"`
	// Preload is a library that ram adds to shared_preload_libraries before it creates the extension.
	//
	// Default: the extension's name for well-known extensions that must be preloaded, such as pg_stat_statements,
	// pgaudit and pg_cron
	Preload string `json:"preload,omitempty"`
}

// preloadedExtensions do not work unless the library of the same name is in shared_preload_libraries.
var preloadedExtensions = []string{
	"citus", "pg_cron", "pg_qualstats", "pg_squeeze", "pg_stat_kcache", "pg_stat_monitor", "pg_stat_statements",
	"pg_wait_sampling", "pgaudit", "pglogical", "timescaledb",
}

// Library returns the library that the extension needs in shared_preload_libraries, or an empty string.
func (e Extension) Library() string {
	if e.Preload == "" && slices.Contains(preloadedExtensions, e.Name) {
		return e.Name
	}
	return e.Preload
}

// PreloadedLibraries returns the libraries that the declared extensions need, in the order of their blocks.
func (c *Cluster) PreloadedLibraries() (libraries []string) {
	for _, db := range c.Databases {
		for _, e := range db.Extensions {
			library := e.Library()
			present := e.Ensure != Absent && db.Ensure != Absent
			if present && library != "" && !slices.Contains(libraries, library) {
				libraries = append(libraries, library)
			}
		}
	}
	return libraries
}

// ExtensionLibraries returns the libraries that extensions need preloaded when the spec changes from before, which may
// be nil, to after. The arguments preloaded and pending are the previous results of ExtensionLibraries and
// PendingObjects.
//
// Removing an extension block does not drop the extension, so its library keeps its position in the list. The library
// is removed from the list if the extension or its database is declared absent, or if the removed block was never
// applied. It is also removed if postgres.parameters lists it, because that parameter then decides whether it is
// preloaded.
func ExtensionLibraries(before, after *Cluster, preloaded, pending []string) (libraries []string) {
	unneeded := map[string]bool{}
	for _, item := range pg.SplitList(after.Parameter(Node{}, LibrariesParameter)) {
		unneeded[LibraryName(item)] = true
	}
	if before == nil {
		before = &Cluster{}
	}
	applied := map[string]bool{} // for each library that before declares, whether its extension was created
	for _, db := range slices.Concat(before.Databases, after.Databases) {
		dropped := slices.ContainsFunc(after.Databases, func(d Database) bool { return d.Name == db.Name && d.Ensure == Absent })
		for _, e := range db.Extensions {
			unneeded[e.Library()] = unneeded[e.Library()] || dropped || e.Ensure == Absent
		}
	}
	for _, o := range before.Objects() {
		if e, isExtension := o.Declaration.(Extension); isExtension {
			applied[e.Library()] = applied[e.Library()] || !slices.Contains(pending, o.Path)
		}
	}
	needed := after.PreloadedLibraries()
	for _, l := range slices.Concat(preloaded, needed) {
		wasApplied, wasDeclared := applied[l]
		stays := !unneeded[l] && (wasApplied || !wasDeclared)
		if (stays || slices.Contains(needed, l)) && !slices.Contains(libraries, l) {
			libraries = append(libraries, l)
		}
	}
	return libraries
}

// LibraryName returns an item of shared_preload_libraries without its directory and suffix.
func LibraryName(item string) string { return strings.TrimSuffix(path.Base(item), ".so") }

// The values of Grant.On.
const (
	OnDatabase  = "database"
	OnSchema    = "schema"
	OnTables    = "tables"
	OnSequences = "sequences"
	OnFunctions = "functions"
)

// Grant is the complete list of one role's privileges on one target; any other privileges are revoked. Several blocks
// for the same role and target are combined. The privileges of an object's owner are not changed, nor are those on an
// object that belongs to an extension, unless a block names it.
type Grant struct {
	// Role is the role that receives the privileges, or "public" for all roles.
	Role string `json:"role"`
	// On is the target. Tables include views and foreign tables, and functions include procedures.
	//
	// Allowed: "database", "schema", "tables", "sequences", "functions"
	On string `json:"on"`
	// Schema is the schema of the target. It is required unless the target is "database".
	Schema string `json:"schema,omitempty"`
	// Objects limits the target to the tables, sequences or functions with these names, without quotes or schema. A
	// function has the types of its input arguments, without names, modes or defaults, such as "total(integer, text)".
	// For these objects, the block replaces any that covers the whole schema. An object that does not exist gets its
	// privileges at the first drift check after its creation.
	//
	// Default: all present and future objects in the schema
	Objects []string `json:"objects,omitempty"`
	// Privileges are privilege names in lower case, such as "select", or "all". An empty list revokes everything.
	Privileges []string `json:"privileges,omitempty"`
	// GrantOption allows the role to grant the privileges to others.
	GrantOption bool `json:"grant_option,omitempty"`
	// Creators are the roles whose future objects get the privileges at creation, through default privileges. Those
	// created by other roles get them at the next drift check.
	//
	// Default: the owners of the schema and of the database
	Creators []string `json:"creators,omitempty"`
	// NoDefaults leaves default privileges unmanaged.
	NoDefaults bool `json:"no_defaults,omitempty"`
}

// OnContents reports whether the target is objects in a schema, as opposed to the database or the schema itself.
func (g Grant) OnContents() bool { return g.On != OnDatabase && g.On != OnSchema }

// Privileges returns the privileges that exist for a value of Grant.On in a major version, or nil for an unknown value.
//
// See https://www.postgresql.org/docs/current/ddl-priv.html.
func Privileges(on string, major int) []string {
	switch on {
	case OnDatabase:
		return []string{"connect", "create", "temporary"}
	case OnSchema:
		return []string{"usage", "create"}
	case OnSequences:
		return []string{"usage", "select", "update"}
	case OnFunctions:
		return []string{"execute"}
	case OnTables:
		all := []string{"select", "insert", "update", "delete", "truncate", "references", "trigger"}
		if major >= 17 {
			all = append(all, "maintain")
		}
		return all
	}
	return nil
}

// Publication is a publication for logical replication. The label is its name.
type Publication struct {
	Name string `json:"name"`
	// Ensure is whether the publication should exist. "absent" drops it, which requires --allow-destroy.
	//
	// Allowed: "present", "absent"
	//
	// Default: "present"
	Ensure string `json:"ensure,omitempty"`
	// AllTables publishes all present and future tables. It cannot change after creation.
	AllTables bool `json:"all_tables,omitempty"`
	// Schemas are the schemas whose present and future tables are published. They require PostgreSQL 15.
	Schemas []string `json:"schemas,omitempty"`
	// Tables are the published tables, each written as "schema.table". A table that does not exist yet is added once it
	// is created. A partitioned table includes its partitions. Inheritance children are not included, as with ONLY in
	// SQL; list them too.
	Tables []string `json:"tables,omitempty"`
	// Publish lists the published operations.
	//
	// Allowed: "insert", "update", "delete", "truncate"
	//
	// Default: all four
	Publish []string `json:"publish,omitempty"`
	// ViaPartitionRoot publishes the changes of partitions as changes of the partitioned table.
	ViaPartitionRoot bool `json:"via_partition_root,omitempty"`
	// GeneratedColumns publishes stored generated columns too. It requires PostgreSQL 18, which rejects UPDATE and DELETE
	// without it if a table's replica identity has such a column. On a subscriber, these must be ordinary columns.
	GeneratedColumns bool `json:"generated_columns,omitempty"`
}

// GeneratedColumnsVersion is the first major version that supports Publication.GeneratedColumns.
const GeneratedColumnsVersion = 18

// PublishedOperations returns the allowed values of Publication.Publish.
func PublishedOperations() []string { return []string{"insert", "update", "delete", "truncate"} }

// RolePath returns the Object.Path of a role.
func RolePath(name string) string { return "role." + name }

// DatabasePath returns the Object.Path of a database.
func DatabasePath(name string) string { return "database." + name }

// Path returns the Object.Path of an object in the database. The name of a grant or of role_settings is that of its
// role.
func (d Database) Path(kind, name string) string {
	return DatabasePath(d.Name) + "." + kind + "." + name
}

// Object is one declared SQL object: the unit of plans, approvals and the drift policy.
type Object struct {
	// Path identifies the object: "role.app", "database.orders.schema.sales", "database.orders.grant.readers".
	Path string
	// Title is its name in plans: "role app", "schema orders.sales".
	Title  string
	Absent bool
	// Declaration is the object's block, without any inner blocks that are separate objects.
	Declaration any
	// DatabaseRenamedFrom is the RenamedFrom of the database that contains the object, or empty.
	DatabaseRenamedFrom string
}

// NewlyAbsent reports whether the object's drop needs a new approval. was is the object with the same path in the
// previous revision, or the zero Object. If another database is renamed so that its object gets this path, an earlier
// approval does not cover that object.
func (o Object) NewlyAbsent(was Object) bool {
	ofAnotherDatabase := o.DatabaseRenamedFrom != "" && o.DatabaseRenamedFrom != was.DatabaseRenamedFrom
	return o.Absent && (!was.Absent || ofAnotherDatabase)
}

// HasObjects reports whether the spec has a role or database block. A nil spec has none.
func (c *Cluster) HasObjects() bool { return c != nil && len(c.Roles)+len(c.Databases) > 0 }

// Objects returns the declared objects in the order of their blocks. All grants to one role in one database are one
// object. A nil spec has no objects, and the contents of an absent database are omitted.
func (c *Cluster) Objects() (objects []Object) {
	if c == nil {
		return nil
	}
	for _, r := range c.Roles {
		objects = append(objects, Object{RolePath(r.Name), "role " + r.Name, r.Ensure == Absent, r, ""})
	}
	for _, db := range c.Databases {
		own := db.WithContentsOf(Database{})
		objects = append(objects, Object{DatabasePath(db.Name), "database " + db.Name, db.Ensure == Absent, own, ""})
		if db.Ensure != Absent {
			objects = append(objects, db.objects()...)
		}
	}
	return objects
}

// WithContentsOf returns d with the inner blocks of other. These blocks declare separate objects. The slices are shared.
func (d Database) WithContentsOf(other Database) Database {
	d.Schemas = other.Schemas
	d.Extensions = other.Extensions
	d.Grants = other.Grants
	d.Publications = other.Publications
	d.RoleSettings = other.RoleSettings
	return d
}

// objects returns the objects inside the database. All grant blocks of one role form one object.
func (d Database) objects() (objects []Object) {
	add := func(kind, name, ensure string, declaration any) {
		title := kind + " " + d.Name + "." + name
		objects = append(objects, Object{d.Path(kind, name), title, ensure == Absent, declaration, d.RenamedFrom})
	}
	for _, s := range d.Schemas {
		add("schema", s.Name, s.Ensure, s)
	}
	for _, e := range d.Extensions {
		add("extension", e.Name, e.Ensure, e)
	}
	var roles []string
	targets := map[string]map[string]string{} // by role: the privileges as text, by target
	for _, g := range d.Grants {
		if targets[g.Role] == nil {
			roles = append(roles, g.Role)
			targets[g.Role] = map[string]string{}
		}
		for _, target := range g.targets() {
			targets[g.Role][target] = strings.TrimPrefix(targets[g.Role][target]+"; "+g.describe(), "; ")
		}
	}
	for _, role := range roles {
		add("grant", role, "", targets[role])
	}
	for _, p := range d.Publications {
		add("publication", p.Name, p.Ensure, p)
	}
	for _, s := range d.RoleSettings {
		add("role_settings", s.Name, "", s)
	}
	return objects
}

// targets returns the names of the grant's targets in plans, such as "tables.sales" or "tables.sales.orders".
func (g Grant) targets() (names []string) {
	whole := strings.TrimSuffix(g.On+"."+g.Schema, ".")
	if len(g.Objects) == 0 {
		return []string{whole}
	}
	for _, name := range g.Objects {
		names = append(names, whole+"."+name)
	}
	return names
}

func (g Grant) describe() string {
	text := cmp.Or(strings.Join(g.Privileges, ", "), "none")
	if g.GrantOption {
		text += " with grant option"
	}
	if len(g.Creators) > 0 {
		text += " (creators: " + strings.Join(g.Creators, ", ") + ")"
	}
	if g.NoDefaults {
		text += " (no defaults)"
	}
	return text
}

// CronExtension creates CronSchema for its functions and tables.
const CronExtension, CronSchema = "pg_cron", "cron"

// ExtensionCreates reports whether a declared extension creates a schema, which therefore needs no block.
func (d Database) ExtensionCreates(schema string) bool {
	isCron := func(e Extension) bool { return e.Name == CronExtension && e.Ensure != Absent }
	return schema == CronSchema && slices.ContainsFunc(d.Extensions, isCron)
}

// PendingObjects returns the paths of the objects that must be applied when the spec changes from before, which may be
// nil, to after. These are the objects whose declaration changes, and the objects in pending that are still declared.
// The paths of PendingResets follow.
//
// An absent object becomes pending, and is therefore dropped, only through the revision that makes it absent. An
// operator had to approve that revision. The first revision never drops anything.
func PendingObjects(before, after *Cluster, pending []string) (paths []string) {
	old := map[string]Object{}
	for _, o := range before.Objects() {
		old[o.Path] = o
	}
	for _, o := range after.Objects() {
		changed := !reflect.DeepEqual(old[o.Path].Declaration, o.Declaration)
		// Other changes to the block of an absent object must not cause another drop.
		if o.Absent {
			changed = before != nil && o.NewlyAbsent(old[o.Path])
		}
		if changed || slices.Contains(pending, o.Path) {
			paths = append(paths, o.Path)
		}
	}
	return append(paths, PendingResets(before, after, pending)...)
}

// DeclaresSetting reports whether a role or database block declares a setting, under its current or previous name.
func (c *Cluster) DeclaresSetting(s pg.RoleSetting) bool {
	has := func(have, name, previous string, parameters map[string]string) bool {
		isThisObject := have != "" && (have == name || have == previous)
		return isThisObject && findKeyFold(parameters, s.Name) != ""
	}
	inRole := func(r Role) bool { return has(s.Role, r.Name, r.RenamedFrom, r.Parameters) }
	inDatabase := func(d Database) bool { return has(s.Database, d.Name, d.RenamedFrom, d.Parameters) }
	inBoth := func(d Database) bool {
		inSettings := func(r RoleSettings) bool { return has(s.Role, r.Name, "", r.Parameters) }
		return (s.Database == d.Name || s.Database == d.RenamedFrom) && slices.ContainsFunc(d.RoleSettings, inSettings)
	}
	switch {
	// As in pg_db_role_setting, a setting without a database belongs to a role, and one without a role to a database.
	case s.Database == "":
		return slices.ContainsFunc(c.Roles, inRole)
	case s.Role == "":
		return slices.ContainsFunc(c.Databases, inDatabase)
	}
	return slices.ContainsFunc(c.Databases, inBoth)
}
