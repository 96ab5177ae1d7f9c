package hclspec

import (
	"fmt"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclwrite"
	"github.com/zclconf/go-cty/cty"

	"github.com/ramhq/ram/spec"
)

// attribute is an attribute of a role or database block whose zero value is its default. The lists of attributes in this
// file serve both for reading and for writing.
type attribute struct {
	name string
	// field is a *string, *bool, **bool, **int, *[]string or *map[string]string.
	field any
}

func roleAttributes(r *spec.Role) []attribute {
	return []attribute{
		{"ensure", &r.Ensure},
		{"renamed_from", &r.RenamedFrom},
		{"reassign_to", &r.ReassignTo},
		{"login", &r.Login},
		{"superuser", &r.Superuser},
		{"createdb", &r.CreateDB},
		{"createrole", &r.CreateRole},
		{"replication", &r.Replication},
		{"bypassrls", &r.BypassRLS},
		{"inherit", &r.Inherit},
		{"connection_limit", &r.ConnectionLimit},
		{"valid_until", &r.ValidUntil},
		{"password", &r.Password},
		{"password_file", &r.PasswordFile},
		{"member_of", &r.MemberOf},
		{"parameters", &r.Parameters},
	}
}

func membershipAttributes(m *spec.Membership) []attribute {
	return []attribute{{"admin", &m.Admin}, {"inherit", &m.Inherit}, {"set", &m.Set}}
}

func databaseAttributes(d *spec.Database) []attribute {
	return []attribute{
		{"ensure", &d.Ensure},
		{"renamed_from", &d.RenamedFrom},
		{"owner", &d.Owner},
		{"encoding", &d.Encoding},
		{"locale", &d.Locale},
		{"lc_collate", &d.LCCollate},
		{"lc_ctype", &d.LCCtype},
		{"icu_locale", &d.ICULocale},
		{"builtin_locale", &d.BuiltinLocale},
		{"tablespace", &d.Tablespace},
		{"connection_limit", &d.ConnectionLimit},
		{"parameters", &d.Parameters},
	}
}

func schemaAttributes(s *spec.Schema) []attribute {
	return []attribute{{"ensure", &s.Ensure}, {"renamed_from", &s.RenamedFrom}, {"owner", &s.Owner}}
}

func extensionAttributes(e *spec.Extension) []attribute {
	return []attribute{{"ensure", &e.Ensure}, {"version", &e.Version}, {"schema", &e.Schema}, {"preload", &e.Preload}}
}

func grantAttributes(g *spec.Grant) []attribute {
	return []attribute{
		{"role", &g.Role},
		{"on", &g.On},
		{"schema", &g.Schema},
		{"privileges", &g.Privileges},
		{"grant_option", &g.GrantOption},
		{"creators", &g.Creators},
		{"no_defaults", &g.NoDefaults},
	}
}

func publicationAttributes(p *spec.Publication) []attribute {
	return []attribute{
		{"ensure", &p.Ensure},
		{"all_tables", &p.AllTables},
		{"schemas", &p.Schemas},
		{"tables", &p.Tables},
		{"publish", &p.Publish},
		{"via_partition_root", &p.ViaPartitionRoot},
	}
}

// readInto returns v with the attributes of a block.
func readInto[T any](b *block, v T, attributes func(*T) []attribute) T {
	for _, a := range attributes(&v) {
		switch field := a.field.(type) {
		case *string:
			b.text(a.name, field)
		case *bool:
			b.boolean(a.name, field)
		case **bool:
			if value, _, ok := b.primitive(a.name, cty.Bool, "true or false"); ok {
				*field = new(value.True())
			}
		case **int:
			if n := 0; b.integer(a.name, &n) {
				*field = &n
			}
		case *[]string:
			var list []string
			b.strings(a.name, &list, a.name+` = ["..."]`, nil)
			*field = append(*field, list...) // nil if empty
		case *map[string]string:
			b.table(a.name, field, a.name+` = { statement_timeout = "30s" }`, parameterText, func(string, hcl.Range, string, cty.Value) {})
		}
	}
	return v
}

func readObjects(b *block, c *spec.Cluster) {
	b.named("role", func(name string, b *block) {
		r := readInto(b, spec.Role{Name: name}, roleAttributes)
		b.named("membership", func(name string, b *block) {
			r.Memberships = append(r.Memberships, readInto(b, spec.Membership{Name: name}, membershipAttributes))
		})
		c.Roles = append(c.Roles, r)
	})
	b.named("database", func(name string, b *block) {
		d := readInto(b, spec.Database{Name: name}, databaseAttributes)
		b.named("schema", func(name string, b *block) {
			d.Schemas = append(d.Schemas, readInto(b, spec.Schema{Name: name}, schemaAttributes))
		})
		b.named("extension", func(name string, b *block) {
			d.Extensions = append(d.Extensions, readInto(b, spec.Extension{Name: name}, extensionAttributes))
		})
		b.repeated("grant", func(b *block) {
			d.Grants = append(d.Grants, readInto(b, spec.Grant{}, grantAttributes))
			b.require("role", `role = "readers"`)
			b.require("on", `on = "tables"`)
			b.require("privileges", `privileges = ["select"], or [] to revoke everything`)
		})
		b.named("publication", func(name string, b *block) {
			d.Publications = append(d.Publications, readInto(b, spec.Publication{Name: name}, publicationAttributes))
		})
		c.Databases = append(c.Databases, d)
	})
}

// repeated reads the inner blocks of a kind that has no label. Their paths are kind[0], kind[1] and so on.
func (b *block) repeated(kind string, read func(*block)) {
	b.knownBlocks = append(b.knownBlocks, kind)
	if b.grammarOnly {
		b.describe(kind, "a "+kind+" block", read)
		return
	}
	count := 0
	for _, inner := range b.blocks {
		if inner.Type != kind {
			continue
		}
		if len(inner.Labels) > 0 {
			b.r.errorAt(inner.LabelRanges[0], fmt.Sprintf("write %s { }", kind), "a %s block has no label", kind)
		}
		child := b.r.open(inner, fmt.Sprintf("%s[%d]", b.at(kind), count), "the "+kind+" block")
		read(child)
		child.close()
		count++
	}
}

// attributes writes those that differ from their default, and returns w.
func (w writer) attributes(attributes []attribute) writer {
	for _, a := range attributes {
		switch field := a.field.(type) {
		case *string:
			w.textUnlessDefault(a.name, *field, "")
		case *bool:
			w.booleanUnlessDefault(a.name, *field, false)
		case **bool:
			if *field != nil {
				w.value(a.name, cty.BoolVal(**field))
			}
		case **int:
			if *field != nil {
				w.integer(a.name, **field)
			}
		case *[]string:
			if len(*field) > 0 || a.name == "privileges" {
				w.strings(a.name, *field)
			}
		case *map[string]string:
			w.table(a.name, *field)
		}
	}
	return w
}

// EncodeObjects returns the role and database blocks of a spec, for the inside of a cluster block.
func EncodeObjects(c *spec.Cluster) []byte {
	f := hclwrite.NewEmptyFile()
	encodeObjects(writer{f.Body()}, c)
	return hclwrite.Format(f.Bytes())
}

func encodeObjects(w writer, c *spec.Cluster) {
	for _, r := range c.Roles {
		role := w.block("role", r.Name).attributes(roleAttributes(&r))
		for _, m := range r.Memberships {
			role.block("membership", m.Name).attributes(membershipAttributes(&m))
		}
	}
	for _, d := range c.Databases {
		database := w.block("database", d.Name).attributes(databaseAttributes(&d))
		for _, s := range d.Schemas {
			database.block("schema", s.Name).attributes(schemaAttributes(&s))
		}
		for _, e := range d.Extensions {
			database.block("extension", e.Name).attributes(extensionAttributes(&e))
		}
		for _, g := range d.Grants {
			database.block("grant").attributes(grantAttributes(&g))
		}
		for _, p := range d.Publications {
			database.block("publication", p.Name).attributes(publicationAttributes(&p))
		}
	}
}
