package objects

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// Import returns an otherwise default spec with role and database blocks for a server of the given major version. The
// blocks match the server: anything that they cannot express is omitted, and described in notes. Passwords are never
// imported. The errors are those of Observe.
func Import(major int, read Reader) (c *spec.Cluster, notes []string, err error) {
	im := importer{c: spec.NewCluster("")}
	im.c.Postgres.Version = major
	// Each step adds blocks to im.c, and Observe then reads the catalogs that those blocks need.
	for _, step := range []func(){im.cluster, im.contents, im.grants} {
		if im.catalog, err = Observe(im.c, read); err != nil {
			return nil, nil, err
		}
		step()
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
}

func (im *importer) note(format string, args ...any) {
	im.notes = append(im.notes, fmt.Sprintf(format, args...))
}

// reference returns the name of a role if a block can refer to it, and otherwise an empty string.
func (im *importer) reference(name string) string {
	if spec.Referable(name) || slices.ContainsFunc(im.c.Roles, func(r spec.Role) bool { return r.Name == name }) {
		return name
	}
	return ""
}

// unless returns a pointer to value, or nil if value equals the default.
func unless[T comparable](value, byDefault T) *T {
	if value == byDefault {
		return nil
	}
	return &value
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
	block.Schemas = append(block.Schemas, p.Schemas...)
	if len(p.Publish) < len(spec.PublishedOperations()) {
		block.Publish = p.Publish
	}
	for _, t := range p.Tables {
		block.Tables = append(block.Tables, t.Schema+"."+t.Name)
	}
	return block
}

func (im *importer) cluster() {
	for _, r := range im.catalog.Roles {
		if spec.ReservedRole(r.Name) || r.Name == im.catalog.Server[0].Superuser {
			continue
		}
		im.c.Roles = append(im.c.Roles, r.block())
	}
	for i := range im.c.Roles {
		im.memberships(&im.c.Roles[i], func(role string) bool { return im.reference(role) != "" })
	}
	template, _ := find(im.catalog.Databases, "template0", "")
	for _, d := range im.catalog.Databases {
		if !d.Connectable || d.Name == "template1" || d.Name == pg.Database {
			continue
		}
		differing := func(value, byDefault string) string { return valueOr(unless(value, byDefault), "") }
		im.c.Databases = append(im.c.Databases, spec.Database{
			Name: d.Name, Owner: im.reference(d.Owner), Encoding: d.Encoding,
			LCCollate: differing(d.LCCollate, template.LCCollate), LCCtype: differing(d.LCCtype, template.LCCtype),
			ICULocale: d.ICULocale, BuiltinLocale: d.BuiltinLocale, Tablespace: differing(d.Tablespace, "pg_default"),
			ConnectionLimit: unless(d.ConnectionLimit, -1), Parameters: importSettings(d.Settings),
		})
	}
}

// memberships adds the observed memberships in the included roles to a block.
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
				db.Schemas = append(db.Schemas, spec.Schema{Name: s.Name, Owner: im.reference(s.Owner)})
				db.Grants, declared[s.Name] = append(db.Grants, spec.Grant{Schema: s.Name}), true
			}
		}
		for _, e := range have.Extensions {
			if !declared[e.Schema] {
				e.Schema = ""
			}
			if e.Name != "plpgsql" {
				db.Extensions = append(db.Extensions, spec.Extension{Name: e.Name, Schema: e.Schema})
			}
		}
		for _, p := range have.Publications {
			db.Publications = append(db.Publications, p.block())
		}
	}
}

func (im *importer) grants() {
	for i := range im.c.Databases {
		db := &im.c.Databases[i]
		have := im.catalog.Contents[db.Name]
		if db.Grants = nil; have == nil {
			continue
		}
		seen := map[[3]string]bool{}
		for _, g := range slices.Concat(have.ACLs, have.DefaultACLs) {
			inScope := g.On == spec.OnDatabase || slices.ContainsFunc(db.Schemas, func(s spec.Schema) bool { return s.Name == g.Schema })
			if g.OfExtension || !inScope {
				continue
			}
			var grantees []string
			if g.On == spec.OnDatabase || g.On == spec.OnFunctions || g.On == spec.OnSchema && g.Schema == "public" {
				grantees = append(grantees, spec.Public) // PUBLIC has privileges by default, which may have been revoked
			}
			for _, item := range g.Items {
				grantees = append(grantees, item.Grantee)
			}
			for _, role := range grantees {
				key := [3]string{role, g.On, g.Schema}
				if !seen[key] && role != g.Owner && (role == spec.Public || im.reference(role) != "") {
					seen[key] = true
					db.Grants = append(db.Grants, im.grant(db.Name, have, g, role)...)
				}
			}
		}
	}
}

// grant returns the blocks that give a role the privileges that it has in sample. It returns nil unless the role has
// the same privileges on all objects of that kind and schema.
func (im *importer) grant(database string, have *contents, sample aclGroup, role string) (blocks []spec.Grant) {
	t := target{role: role, on: sample.On, schema: sample.Schema, want: privileges{}}
	for _, item := range sample.Items {
		if item.Grantee == role {
			t.want[item.Privilege] = t.want[item.Privilege] || item.Grantable
		}
	}
	if len(t.statements(have.ACLs)) > 0 {
		im.note("database %s: the privileges of %s on %s %s are omitted, because they differ between objects or "+
			"were not granted by the owner", database, role, t.on, t.schema)
		return nil
	}
	plain := spec.Grant{Role: role, On: t.on, Schema: t.schema}
	for _, g := range have.DefaultACLs {
		matches := g.On == t.on && g.Schema == t.schema && len(t.want) > 0 && len(g.changes(role, t.want)) == 0
		if matches && g.Owner != role && im.reference(g.Owner) != "" {
			plain.Creators = append(plain.Creators, g.Owner)
		}
	}
	plain.NoDefaults = len(plain.Creators) == 0 && t.on != spec.OnDatabase && t.on != spec.OnSchema
	withOption := plain
	withOption.GrantOption = true
	for _, name := range spec.Privileges(t.on, im.c.Postgres.Version) {
		if grantable, has := t.want[name]; grantable {
			withOption.Privileges = append(withOption.Privileges, name)
		} else if has {
			plain.Privileges = append(plain.Privileges, name)
		}
	}
	if len(plain.Privileges) > 0 || len(withOption.Privileges) == 0 {
		blocks = append(blocks, plain)
	}
	if len(withOption.Privileges) > 0 {
		blocks = append(blocks, withOption)
	}
	return blocks
}
