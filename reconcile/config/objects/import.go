package objects

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// Import returns an otherwise default spec with role and database blocks for a server of the given major version. The
// blocks match the server, and whatever they omit either means the same in a new cluster or is named in notes. Passwords
// are never imported. The blocks grant nothing that does not exist already, not even on objects that are created later.
// The errors are those of Observe and read.
func Import(major int, read Reader) (c *spec.Cluster, notes []string, err error) {
	im := importer{c: spec.NewCluster("")}
	im.c.Postgres.Version = major
	var bootstrap []struct{ Name string }
	if err := read("", []Query{{Into: &bootstrap, SQL: "SELECT pg_get_userbyid(10) AS name"}}); err != nil {
		return nil, nil, err
	}
	im.superuser = bootstrap[0].Name
	// Each step adds blocks to im.c, and Observe then reads the catalogs that those blocks need.
	for _, step := range []func(){im.cluster, im.contents, im.grants} {
		im.catalog, err = Observe(im.c, read)
		if err != nil {
			return nil, nil, err
		}
		step()
	}
	if err := im.noteOmissions(read); err != nil {
		return nil, nil, err
	}
	for _, s := range Diff(Input{Spec: im.c, Catalog: im.catalog}).Statements {
		im.note("the first apply runs %s", s.SQL)
	}
	return im.c, im.notes, nil
}

type importer struct {
	c       *spec.Cluster
	catalog *Catalog
	notes   []string
	// superuser is the name of the bootstrap superuser. It is empty unless a whole server is imported.
	superuser string
}

func (im *importer) note(format string, args ...any) {
	im.notes = append(im.notes, fmt.Sprintf(format, args...))
}

// reference returns the name of a role if a block can refer to it, and otherwise an empty string.
func (im *importer) reference(name string) string {
	if name == pg.Superuser && im.hasOrdinaryPostgres() {
		// In a new cluster the name denotes the superuser, whose rights a member or a function would then have.
		return ""
	}
	if spec.Referable(name) || slices.ContainsFunc(im.c.Roles, func(r spec.Role) bool { return r.Name == name }) {
		return name
	}
	return ""
}

// hasOrdinaryPostgres reports whether the role with the name of ram's superuser is not a superuser on the server.
func (im *importer) hasOrdinaryPostgres() bool {
	if im.superuser == "" {
		return false // the blocks are for the server that they describe
	}
	r, exists := find(im.catalog.Roles, pg.Superuser, "")
	return exists && !r.Superuser
}

// unless returns a pointer to value, or nil if value equals the default.
func unless[T comparable](value, byDefault T) *T {
	if value == byDefault {
		return nil
	}
	return &value
}

// owner returns the attribute owner for the object with a path, and notes an owner to which no block can refer.
func (im *importer) owner(path, role string) string {
	if im.reference(role) == "" {
		im.note("%s: the owner is omitted, because no block can declare role %s", path, role)
	}
	return im.reference(role)
}

// noteSecrets notes the parameters that importSettings omits.
func (im *importer) noteSecrets(path string, config []string) {
	for _, entry := range config {
		if name, value, _ := strings.Cut(entry, "="); spec.IsSecretName(name) || spec.LooksSecret(strings.ToLower(name), value) {
			im.note("%s: parameter %s is omitted, because it looks like a secret", path, name)
		}
	}
}

func importSettings(config []string) map[string]string {
	settings := parseSettings(config, strings.ToLower)
	maps.DeleteFunc(settings, spec.LooksSecret)
	if len(settings) == 0 {
		return nil
	}
	return settings
}

// block returns the block for a role, without its memberships.
func (r role) block() spec.Role {
	block := spec.Role{
		Name: r.Name, Login: r.Login, Superuser: r.Superuser, CreateDB: r.CreateDB, CreateRole: r.CreateRole,
		Replication: r.Replication, BypassRLS: r.BypassRLS, Inherit: unless(r.Inherit, true),
		ConnectionLimit: unless(r.ConnectionLimit, -1), Parameters: importSettings(r.Settings),
	}
	if r.ValidUntil != nil {
		block.ValidUntil = time.Unix(*r.ValidUntil, 0).UTC().Format(time.RFC3339)
	}
	return block
}

func (p publication) block() spec.Publication {
	block := spec.Publication{Name: p.Name, AllTables: p.AllTables, ViaPartitionRoot: p.ViaPartitionRoot}
	block.GeneratedColumns = p.GeneratedColumns
	block.Schemas = append(block.Schemas, p.Schemas...)
	if len(p.Publish) < len(spec.PublishedOperations()) {
		block.Publish = p.Publish
	}
	for _, t := range p.Tables {
		block.Tables = append(block.Tables, t.Schema+"."+t.Name)
	}
	return block
}

// unsupported returns the property of a publication that block omits, or "". A block without that property would publish
// more than the publication does.
func (p publication) unsupported() string {
	switch {
	case len(p.Publish) == 0:
		return "a publication without operations"
	case len(p.Filtered) > 0:
		return "the row filter or column list of " + strings.Join(p.Filtered, ", ")
	}
	return ""
}

// cluster adds a block for each role and database that a spec can declare.
func (im *importer) cluster() {
	im.roles(im.superuser)
	im.noteRoles()
	im.noteTemplate()
	for _, d := range im.catalog.Databases {
		if slices.Contains([]string{pg.Database, "template0", "template1"}, d.Name) {
			continue
		}
		if !d.Connectable {
			im.note("%s is omitted, because it does not allow connections", spec.DatabasePath(d.Name))
			continue
		}
		im.c.Databases = append(im.c.Databases, im.database(d))
	}
}

// roles adds a block for each role that a spec can declare, except the bootstrap superuser, whose name may be empty.
func (im *importer) roles(superuser string) {
	for _, r := range im.catalog.Roles {
		if spec.ReservedRole(r.Name) || r.Name == superuser {
			continue
		}
		im.c.Roles = append(im.c.Roles, r.block())
		im.noteSecrets(spec.RolePath(r.Name), r.Settings)
	}
	for i := range im.c.Roles {
		im.memberships(&im.c.Roles[i], func(role string) bool { return im.reference(role) != "" })
	}
}

// database returns the block for a database, without its contents. The block always states the encoding and the locale,
// because their defaults differ between clusters.
func (im *importer) database(d database) spec.Database {
	path := spec.DatabasePath(d.Name)
	im.noteSecrets(path, d.Settings)
	block := spec.Database{
		Name: d.Name, Owner: im.owner(path, d.Owner), Encoding: d.Encoding,
		ICULocale: d.ICULocale, BuiltinLocale: d.BuiltinLocale, Tablespace: valueOr(unless(d.Tablespace, "pg_default"), ""),
		ConnectionLimit: unless(d.ConnectionLimit, -1), Parameters: importSettings(d.Settings),
	}
	if d.LCCollate == d.LCCtype {
		block.Locale = d.LCCollate
	} else {
		block.LCCollate, block.LCCtype = d.LCCollate, d.LCCtype
	}
	return block
}

// memberships adds the observed memberships in the included roles to a block. It omits those that PostgreSQL has
// granted to a CREATEROLE role automatically. A membership with default options is listed in member_of.
func (im *importer) memberships(r *spec.Role, include func(role string) bool) {
	rows := slices.DeleteFunc(slices.Clone(im.catalog.Memberships), func(m membership) bool {
		return m.Member != r.Name || m.automatic(*r) || !include(m.Role)
	})
	for _, m := range slices.CompactFunc(rows, func(a, b membership) bool { return a.Role == b.Role }) {
		block := spec.Membership{Name: m.Role, Admin: m.Admin}
		if im.c.Postgres.Version >= membershipOptionsVersion {
			block.Inherit, block.Set = unless(m.Inherit, valueOr(r.Inherit, true)), unless(m.Set, true)
		}
		if block == (spec.Membership{Name: m.Role}) {
			r.MemberOf = append(r.MemberOf, m.Role)
		} else {
			r.Memberships = append(r.Memberships, block)
		}
	}
}

// contents adds the schemas, extensions, publications and role settings to each database block.
func (im *importer) contents() {
	for i := range im.c.Databases {
		db := &im.c.Databases[i]
		have := im.catalog.Contents[db.Name]
		if have == nil || have.Error != "" {
			im.note("the contents of database %s could not be read: %s", db.Name, cmp.Or(have, &contents{}).Error)
			continue
		}
		db.Grants = []spec.Grant{{On: spec.OnDatabase}} // a placeholder, so that the ACLs are observed; importer.grants replaces it
		declared := map[string]bool{}
		for _, s := range have.Schemas {
			if !s.OfExtension {
				db.Schemas = append(db.Schemas, spec.Schema{Name: s.Name, Owner: im.owner(db.Path("schema", s.Name), s.Owner)})
				db.Grants = append(db.Grants, spec.Grant{Schema: s.Name})
				declared[s.Name] = true
			}
		}
		if !declared["public"] {
			im.note("%s does not exist, but a new database has it", db.Path("schema", "public"))
		}
		for _, e := range have.Extensions {
			if e.Name == "plpgsql" {
				continue
			}
			if !declared[e.Schema] {
				// Without a block for that schema, the attribute is left unmanaged.
				im.note("%s: its schema %s is omitted, because no block declares it", db.Path("extension", e.Name), e.Schema)
				e.Schema = ""
			}
			db.Extensions = append(db.Extensions, spec.Extension{Name: e.Name, Schema: e.Schema})
		}
		for _, p := range have.Publications {
			if reason := p.unsupported(); reason != "" {
				im.note("%s is omitted, because no block can declare %s", db.Path("publication", p.Name), reason)
			} else {
				db.Publications = append(db.Publications, p.block())
			}
		}
		im.roleSettings(db, have.RoleSettings)
	}
}

// roleSettings adds the parameters that roles have in a database to its block.
func (im *importer) roleSettings(db *spec.Database, observed []roleSetting) {
	for _, s := range observed {
		path := db.Path("role_settings", s.Name)
		if im.reference(s.Name) == "" {
			im.note("%s is omitted, because no block can declare that role", path)
			continue
		}
		im.noteSecrets(path, s.Settings)
		db.RoleSettings = append(db.RoleSettings, spec.RoleSettings{Name: s.Name, Parameters: importSettings(s.Settings)})
	}
}

// grants replaces the placeholders in each database block with grant blocks for the observed privileges.
func (im *importer) grants() {
	for i := range im.c.Databases {
		db := &im.c.Databases[i]
		have := im.catalog.Contents[db.Name]
		db.Grants = nil
		if have == nil {
			continue
		}
		groups := map[string][]aclGroup{} // by grantee
		for _, g := range have.ACLs {
			for _, role := range im.grantees(g) {
				groups[role] = append(groups[role], g)
			}
		}
		for _, role := range slices.Sorted(maps.Keys(groups)) {
			db.Grants = append(db.Grants, im.grantsTo(role, db.Path("grant", role), groups[role])...)
		}
	}
}

// grantees returns the roles whose privileges on a group of objects are imported. PostgreSQL's default privileges of
// PUBLIC are not, because a block for them would undo a later REVOKE.
func (im *importer) grantees(g aclGroup) (roles []string) {
	if g.OfExtension {
		return nil
	}
	for _, item := range g.Items {
		isOrdinary := item.Grantee != g.Owner && item.Grantee != spec.Public
		if isOrdinary && !slices.Contains(roles, item.Grantee) {
			roles = append(roles, item.Grantee)
		}
	}
	byDefault := spec.Grant{On: g.On, Privileges: publicPrivileges(g.On, g.Schema, im.c.Postgres.Version)}
	if !maps.Equal(g.held(spec.Public), privileges{}.with(byDefault, im.c.Postgres.Version)) {
		roles = append(roles, spec.Public)
	}
	return roles
}

// grantsTo returns the blocks for a role's privileges on groups of objects, and notes the privileges that it omits.
func (im *importer) grantsTo(role, path string, groups []aclGroup) []spec.Grant {
	if role != spec.Public && im.reference(role) == "" {
		im.note("%s is omitted, because no block can declare that role", path)
		return nil
	}
	var included []aclGroup
	for _, g := range groups {
		if g.grantedByOthers(role) {
			im.note("%s: the privileges on %s are omitted, because they were not granted by the owner", path, g.describe())
		} else {
			included = append(included, g)
		}
	}
	return im.grantBlocks(role, included)
}

// held returns the privileges of a role, from any grantor.
func (g aclGroup) held(role string) privileges {
	held := privileges{}
	for _, item := range g.Items {
		if item.Grantee == role {
			held[item.Privilege] = held[item.Privilege] || item.Grantable
		}
	}
	return held
}

// grantedByOthers reports whether a role has a privilege from a grantor other than the owner. A block would have the
// owner grant it, so that it would outlast the grantor's own privilege.
func (g aclGroup) grantedByOthers(role string) bool {
	return slices.ContainsFunc(g.Items, func(i aclItem) bool { return i.Grantee == role && i.Grantor != g.Owner })
}

func (g aclGroup) describe() string {
	switch g.On {
	case spec.OnDatabase:
		return "the database"
	case spec.OnSchema:
		return "schema " + g.Schema
	}
	return fmt.Sprintf("%s %s in schema %s", g.On, strings.Join(slices.Sorted(slices.Values(g.Names)), ", "), g.Schema)
}

// grantBlocks returns the blocks that give a role the privileges that it has on groups of objects. They name each table,
// sequence and function, because a block for a whole schema would also cover those that are created later.
func (im *importer) grantBlocks(role string, groups []aclGroup) (blocks []spec.Grant) {
	add := func(block spec.Grant, names []string) {
		i := slices.IndexFunc(blocks, func(b spec.Grant) bool {
			b.Objects = nil
			return reflect.DeepEqual(b, block)
		})
		if i < 0 {
			i, blocks = len(blocks), append(blocks, block)
		}
		if !block.OnContents() {
			return
		}
		for _, name := range names {
			blocks[i].Objects = append(blocks[i].Objects, plainName(name))
		}
	}
	for _, g := range groups {
		plain, held := spec.Grant{Role: role, On: g.On, Schema: g.Schema}, g.held(role)
		withOption := plain
		withOption.GrantOption = true
		for _, name := range spec.Privileges(g.On, im.c.Postgres.Version) {
			if grantable, has := held[name]; grantable {
				withOption.Privileges = append(withOption.Privileges, name)
			} else if has {
				plain.Privileges = append(plain.Privileges, name)
			}
		}
		if len(plain.Privileges) > 0 || len(withOption.Privileges) == 0 {
			// A block without privileges declares that the role has none, as when PUBLIC has lost its defaults.
			add(plain, g.Names)
		}
		if len(withOption.Privileges) > 0 {
			add(withOption, g.Names)
		}
	}
	for i := range blocks {
		slices.Sort(blocks[i].Objects)
		blocks[i].Objects = slices.Compact(blocks[i].Objects)
	}
	return blocks
}
