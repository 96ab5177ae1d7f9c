package hclspec

import "github.com/ramhq/ram/spec"

func objectMembers(c *spec.Cluster) []member {
	return []member{
		labeled("role", &c.Roles, spec.Role{}, roleMembers),
		labeled("database", &c.Databases, spec.Database{}, databaseMembers),
	}
}

func nameList(name string, field *[]string) attribute { return collection(name, field, `["..."]`, nil) }

func sessionParameters(field *map[string]string) member {
	return collection("parameters", field, `{ statement_timeout = "30s" }`, nil)
}

func roleMembers(r *spec.Role) []member {
	return []member{
		attr("ensure", &r.Ensure),
		attr("renamed_from", &r.RenamedFrom),
		attr("reassign_to", &r.ReassignTo),
		attr("login", &r.Login),
		attr("superuser", &r.Superuser),
		attr("createdb", &r.CreateDB),
		attr("createrole", &r.CreateRole),
		attr("replication", &r.Replication),
		attr("bypassrls", &r.BypassRLS),
		attr("inherit", &r.Inherit),
		attr("connection_limit", &r.ConnectionLimit),
		attr("valid_until", &r.ValidUntil),
		attr("password", &r.Password),
		attr("password_file", &r.PasswordFile),
		nameList("member_of", &r.MemberOf),
		sessionParameters(&r.Parameters),
		labeled("membership", &r.Memberships, spec.Membership{}, membershipMembers),
	}
}

func membershipMembers(m *spec.Membership) []member {
	return []member{attr("admin", &m.Admin), attr("inherit", &m.Inherit), attr("set", &m.Set)}
}

func databaseMembers(d *spec.Database) []member {
	return []member{
		attr("ensure", &d.Ensure),
		attr("renamed_from", &d.RenamedFrom),
		attr("owner", &d.Owner),
		attr("encoding", &d.Encoding),
		attr("locale", &d.Locale),
		attr("lc_collate", &d.LCCollate),
		attr("lc_ctype", &d.LCCtype),
		attr("icu_locale", &d.ICULocale),
		attr("builtin_locale", &d.BuiltinLocale),
		attr("tablespace", &d.Tablespace),
		attr("connection_limit", &d.ConnectionLimit),
		sessionParameters(&d.Parameters),
		labeled("schema", &d.Schemas, spec.Schema{}, schemaMembers),
		labeled("extension", &d.Extensions, spec.Extension{}, extensionMembers),
		repeated("grant", &d.Grants, grantMembers),
		labeled("publication", &d.Publications, spec.Publication{}, publicationMembers),
		labeled("role_settings", &d.RoleSettings, spec.RoleSettings{}, roleSettingsMembers),
	}
}

func schemaMembers(s *spec.Schema) []member {
	return []member{attr("ensure", &s.Ensure), attr("renamed_from", &s.RenamedFrom), attr("owner", &s.Owner)}
}

func extensionMembers(e *spec.Extension) []member {
	return []member{
		attr("ensure", &e.Ensure), attr("version", &e.Version), attr("schema", &e.Schema), attr("preload", &e.Preload),
	}
}

func grantMembers(g *spec.Grant) []member {
	return []member{
		attr("role", &g.Role).required(`role = "readers"`),
		attr("on", &g.On).required(`on = "tables"`),
		attr("schema", &g.Schema),
		nameList("objects", &g.Objects).checkedBy(func(b *block, name string) {
			if len(g.Objects) == 0 { // a computed list that happens to be empty must not select the whole schema
				b.invalid(name, "name an object, or remove the attribute to select all", "objects must not be empty")
			}
		}),
		nameList("privileges", &g.Privileges).required(`privileges = ["select"], or [] to revoke everything`),
		attr("grant_option", &g.GrantOption),
		nameList("creators", &g.Creators),
		attr("no_defaults", &g.NoDefaults),
	}
}

func publicationMembers(p *spec.Publication) []member {
	return []member{
		attr("ensure", &p.Ensure),
		attr("all_tables", &p.AllTables),
		nameList("schemas", &p.Schemas),
		nameList("tables", &p.Tables),
		nameList("publish", &p.Publish),
		attr("via_partition_root", &p.ViaPartitionRoot),
		attr("generated_columns", &p.GeneratedColumns),
	}
}

func roleSettingsMembers(s *spec.RoleSettings) []member {
	return []member{sessionParameters(&s.Parameters)}
}
