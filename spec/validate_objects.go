package spec

import (
	"encoding/base64"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/ramhq/ram/pg"
)

// ReservedRole reports whether a role block cannot have this name, because the role belongs to ram or to PostgreSQL.
func ReservedRole(name string) bool {
	return strings.HasPrefix(name, "ram_") || strings.HasPrefix(name, "pg_") ||
		slices.Contains([]string{pg.Superuser, Public, "none"}, name)
}

// Referable reports whether blocks can refer to a role that no block declares: the superuser, or a predefined role.
func Referable(name string) bool { return name == pg.Superuser || strings.HasPrefix(name, "pg_") }

// predefinedRoles maps each predefined role to the oldest supported major version that has it.
//
// See https://www.postgresql.org/docs/current/predefined-roles.html.
var predefinedRoles = map[string]int{
	"pg_execute_server_program": 13, "pg_monitor": 13, "pg_read_all_settings": 13, "pg_read_all_stats": 13,
	"pg_read_server_files": 13, "pg_signal_backend": 13, "pg_stat_scan_tables": 13, "pg_write_server_files": 13,
	"pg_database_owner": 14, "pg_read_all_data": 14, "pg_write_all_data": 14, "pg_checkpoint": 15,
	"pg_create_subscription": 16, "pg_use_reserved_connections": 16, "pg_maintain": 17, "pg_signal_autovacuum_worker": 18,
}

// objectRules validates the role and database blocks.
type objectRules struct {
	*problems
	c     *Cluster
	roles map[string]Role
}

func (c *Cluster) validateObjects(p *problems) {
	v := objectRules{p, c, map[string]Role{}}
	for _, r := range c.Roles {
		v.roles[r.Name] = r
	}
	// These blocks are at the top level, so their paths have no prefix.
	for i, at := range checkBlocks(v, "", "role", c.Roles, func(r Role) header { return header{r.Name, r.Ensure, r.RenamedFrom} }) {
		v.role(at, c.Roles[i])
	}
	v.cycles()
	for i, at := range checkBlocks(v, "", "database", c.Databases, func(d Database) header { return header{d.Name, d.Ensure, d.RenamedFrom} }) {
		v.database(at, c.Databases[i])
	}
	v.distinctPaths()
}

// distinctPaths rejects names with dots that give two objects the same path, because they would share an approval.
func (v objectRules) distinctPaths() {
	titles := map[string]string{}
	for _, o := range v.c.Objects() {
		if other, taken := titles[o.Path]; taken && other != o.Title {
			v.errorf(o.Path, "rename one of them", "%s and %s have the same path %q", other, o.Title, o.Path)
		}
		titles[o.Path] = o.Title
	}
}

// header holds the fields common to all named blocks of objects.
type header struct{ name, ensure, renamedFrom string }

// checkBlocks validates the headers of the blocks of one kind, and returns their paths. outer is the path of the
// enclosing block with a final dot, or empty.
func checkBlocks[T any](v objectRules, outer, kind string, blocks []T, headerOf func(T) header) []string {
	paths := blockPaths(outer+kind, blocks, func(b T) string { return headerOf(b).name })
	taken := map[string]bool{}
	for i, b := range blocks {
		h := headerOf(b)
		v.identifier(paths[i], h.name)
		if taken[h.name] {
			v.errorf(paths[i], "merge the blocks", "there are two %s blocks named %q", kind, h.name)
		}
		taken[h.name] = true
		if !slices.Contains([]string{"", Present, Absent}, h.ensure) {
			v.errorf(paths[i]+".ensure", `write "present" or "absent"`, "ensure cannot be %q", h.ensure)
		}
	}
	for i, b := range blocks {
		// A previous name must differ from all current names, which the first loop has collected.
		h, at := headerOf(b), paths[i]+".renamed_from"
		switch {
		case h.renamedFrom == "":
			continue
		case h.ensure == Absent:
			v.errorf(at, "remove renamed_from", "an absent %s cannot be renamed", kind)
		case taken[h.renamedFrom]:
			v.errorf(at, "apply the rename first; a later revision can remove renamed_from and reuse the name, "+
				"so a swap needs a third name",
				"another %s block uses the name %q", kind, h.renamedFrom)
		}
		v.identifier(at, h.renamedFrom)
		taken[h.renamedFrom] = true
	}
	return paths
}

func (v objectRules) identifier(at, name string) {
	switch {
	case name == "":
		v.errorf(at, "write a name", "the name is empty")
	case len(name) > pg.MaxNameBytes:
		v.errorf(at, "choose a shorter name", "%q has %d bytes, and PostgreSQL truncates names to %d", name, len(name),
			pg.MaxNameBytes)
	case !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl):
		v.errorf(at, "remove them", "%q contains control characters", name)
	}
}

// requires reports an error if an attribute is used and the spec's PostgreSQL version is older than major.
func (v objectRules) requires(major int, used bool, at, attribute string) {
	if used && v.c.versionUsable() && v.c.Postgres.Version < major {
		v.errorf(at+"."+attribute, "remove it", "%s requires PostgreSQL %d or later", attribute, major)
	}
}

func (v objectRules) isSuperuser(name string) bool {
	adopts := v.c.Bootstrap != nil && v.c.Bootstrap.Existing != nil
	return name == pg.Superuser || (adopts && name == v.c.Bootstrap.Existing.Superuser)
}

// reference validates the name of a role that a block refers to.
func (v objectRules) reference(at, name string) {
	switch r, declared := v.roles[name]; {
	case r.Ensure == Absent:
		v.errorf(at, "remove the reference, or keep the role", "role %q is absent", name)
	case strings.HasPrefix(name, "pg_"):
		if since, known := predefinedRoles[name]; !known || v.c.versionUsable() && v.c.Postgres.Version < since {
			v.errorf(at, "correct the name", "PostgreSQL %d has no predefined role %q", v.c.Postgres.Version, name)
		}
	case !declared && !v.isSuperuser(name):
		v.errorf(at, "correct the name, or add a role block", "role %q is not declared", name)
	}
}

func (v objectRules) optionalReference(at, name string) {
	if name != "" {
		v.reference(at, name)
	}
}

func (v objectRules) role(at string, r Role) {
	for _, name := range []string{r.Name, r.RenamedFrom} {
		if name != "" && (ReservedRole(name) || v.isSuperuser(name)) {
			v.errorf(at, "choose another name", "role %q is reserved for ram or PostgreSQL", name)
		}
	}
	if r.ReassignTo != "" && r.Ensure != Absent {
		v.errorf(at+".reassign_to", `remove it, or add ensure = "absent"`, "only the objects of an absent role are reassigned")
	}
	v.optionalReference(at+".reassign_to", r.ReassignTo)
	// The other attributes of a role that is to be dropped have no effect.
	if r.Ensure == Absent {
		return
	}
	v.connectionLimit(at, r.ConnectionLimit)
	if _, err := time.Parse(time.RFC3339, r.ValidUntil); err != nil && r.ValidUntil != "" {
		v.errorf(at+".valid_until", `write a time such as "2030-01-01T00:00:00Z"`,
			"%q is not a time in RFC 3339 format", r.ValidUntil)
	}
	v.password(at, r)
	v.parameters(at, r.Parameters)
	paths := blockPaths(at+".membership", r.Memberships, func(m Membership) string { return m.Name })
	// paths is in the order of AllMemberships: the membership blocks, and then member_of.
	for i := range r.MemberOf {
		paths = append(paths, indexPath(at+".member_of", i))
	}
	seen := map[string]bool{}
	for i, m := range r.AllMemberships() {
		v.reference(paths[i], m.Name)
		if m.Name == "pg_database_owner" {
			v.errorf(paths[i], "make the role the owner of the database instead", "pg_database_owner cannot have explicit members")
		}
		if seen[m.Name] {
			v.errorf(paths[i], "remove one of them", "the membership in %q is declared twice", m.Name)
		}
		seen[m.Name] = true
		v.requires(16, m.Inherit != nil, paths[i], "inherit")
		v.requires(16, m.Set != nil, paths[i], "set")
	}
}

func (v objectRules) connectionLimit(at string, limit *int) {
	if limit != nil && *limit < 0 {
		v.errorf(at+".connection_limit", "remove it for no limit", "connection_limit must not be negative")
	}
}

func (v objectRules) password(at string, r Role) {
	encoded, hasPrefix := strings.CutPrefix(r.Password, EncryptedPrefix)
	ciphertext, err := base64.StdEncoding.DecodeString(encoded)
	encrypted := hasPrefix && err == nil && strings.HasPrefix(string(ciphertext), "age-encryption.org/")
	switch {
	case r.Password != "" && !encrypted:
		v.secretf(at+".password", "write the output of ramctrl secrets encrypt, or use password_file",
			"the password of role %q is not encrypted", r.Name)
	case r.Password != "" && r.PasswordFile != "":
		v.errorf(at+".password_file", "remove one of them", "role %q has both password and password_file", r.Name)
	case r.PasswordFile != "" && !path.IsAbs(r.PasswordFile):
		v.errorf(at+".password_file", `write a path such as "/etc/ram/app.password"`, "%q is not an absolute path", r.PasswordFile)
	}
}

var customParameter = regexp.MustCompile(`^[A-Za-z_][\w$]*(\.[A-Za-z_][\w$]*)+$`)

// parameters validates the session defaults of a role, a database or a role_settings block. They depend on the
// PostgreSQL version, so it checks nothing if that is invalid.
func (v objectRules) parameters(block string, parameters map[string]string) {
	if !v.c.versionUsable() {
		return
	}
	seen := map[string]bool{}
	for _, key := range slices.Sorted(maps.Keys(parameters)) {
		at := block + ".parameters." + key
		name := strings.ToLower(key)
		value := parameters[key]
		setting, known := pg.LookupSetting(name, v.c.Postgres.Version)
		switch {
		case seen[name]:
			v.errorf(at, "remove one of them", "%s is set twice", name)
		case LooksSecret(name, value) || IsSecretName(name):
			v.secretf(at, "set it with SQL; ram leaves parameters with the name of a secret as they are",
				"%s looks like a secret, and plans would show it", name)
		case strings.ContainsRune(value, 0):
			v.errorf(at, "remove it", "%s contains a NUL character", name)
		case name == "role":
			// The value is the role that sessions assume, as with SET ROLE.
			if value != "none" {
				v.reference(at, value)
			}
		case !known && !customParameter.MatchString(name):
			v.errorf(at, "correct the name", "PostgreSQL %d has no parameter %q", v.c.Postgres.Version, key)
		case !known: // a custom parameter, whose values cannot be checked
		case setting.Context != pg.ContextUser && setting.Context != pg.ContextSuperuser:
			v.errorf(at, "move it to postgres.parameters", "%s cannot be set for a role or a database", name)
		case setting.Check(value) != nil:
			v.errorf(at, "correct the value", "%s: %v", name, setting.Check(value))
		case v.c.UnsafeReason(name, value) != "":
			// Unlike in postgres.parameters, such a value affects only some sessions, so it is allowed.
			v.warnf(at, "remove it, unless these sessions can accept that", "%s = %s: %s", name, value,
				v.c.UnsafeReason(name, value))
		}
		seen[name] = true
	}
}

// cycles reports each membership that closes a cycle.
func (v objectRules) cycles() {
	done := map[string]bool{}
	var visit func(chain []string)
	visit = func(chain []string) {
		r := v.roles[chain[len(chain)-1]]
		if done[r.Name] || r.Ensure == Absent {
			return
		}
		for _, m := range r.AllMemberships() {
			if i := slices.Index(chain, m.Name); i >= 0 {
				v.errorf(RolePath(r.Name), "remove one of the memberships",
					"memberships form a cycle: %s -> %s", strings.Join(chain[i:], " -> "), m.Name)
			} else {
				visit(append(chain, m.Name))
			}
		}
		done[r.Name] = true
	}
	for _, r := range v.c.Roles {
		visit([]string{r.Name})
	}
}

var serverEncoding = regexp.MustCompile(`^(UTF8|SQL_ASCII|MULE_INTERNAL|LATIN([1-9]|10)|ISO_8859_[5-8]|KOI8[RU]|` +
	`WIN(866|874|125[0-8])|EUC_(CN|JP|JIS_2004|KR|TW))$`)

func (v objectRules) database(at string, d Database) {
	builtIn := []string{pg.Database, "template0", "template1"}
	switch {
	case d.Name == "template0", slices.Contains(builtIn, d.RenamedFrom), slices.Contains(builtIn, d.Name) && d.Ensure == Absent:
		v.errorf(at, "remove the block", "ram needs the databases postgres, template0 and template1 as they are")
	case d.Name == pg.Database && d.ConnectionLimit != nil:
		v.errorf(at+".connection_limit", "remove it", "the roles of ram must be able to connect to database postgres")
	}
	if d.Origin != nil {
		v.errorf(at+".origin", OriginRemedy, OriginRemoved)
	}
	if d.Ensure == Absent {
		if i := slices.IndexFunc(v.c.Slots, func(s Slot) bool { return s.Database == d.Name }); i >= 0 {
			v.errorf(at+".ensure", "remove the slot block too", "slot %q needs database %q", v.c.Slots[i].Name, d.Name)
		}
		return
	}
	v.optionalReference(at+".owner", d.Owner)
	if d.Encoding != "" && !serverEncoding.MatchString(d.Encoding) {
		v.errorf(at+".encoding", `write the name that psql -l shows, such as "UTF8" or "LATIN1"`,
			"%q is not a server encoding", d.Encoding)
	}
	v.requires(15, d.ICULocale != "", at, "icu_locale")
	v.requires(17, d.BuiltinLocale != "", at, "builtin_locale")
	if d.ICULocale != "" && d.BuiltinLocale != "" {
		v.errorf(at+".builtin_locale", "remove one of them", "a database cannot have both icu_locale and builtin_locale")
	}
	v.connectionLimit(at, d.ConnectionLimit)
	v.parameters(at, d.Parameters)
	v.contents(at+".", d)
}

var libraryName = regexp.MustCompile(`^[\w.-]*$`)

// contents validates the inner blocks of a database. outer is the database's path with a final dot.
func (v objectRules) contents(outer string, d Database) {
	for i, at := range checkBlocks(v, outer, "schema", d.Schemas, func(s Schema) header { return header{s.Name, s.Ensure, s.RenamedFrom} }) {
		s := d.Schemas[i]
		for _, name := range []string{s.Name, s.RenamedFrom} {
			if strings.HasPrefix(name, "pg_") || name == "information_schema" {
				v.errorf(at, "choose another name", "schema %q is reserved for PostgreSQL", name)
			}
		}
		if s.Ensure != Absent {
			v.optionalReference(at+".owner", s.Owner)
		}
	}
	for i, at := range checkBlocks(v, outer, "extension", d.Extensions, func(e Extension) header { return header{e.Name, e.Ensure, ""} }) {
		e := d.Extensions[i]
		if e.Schema != "" && e.Schema != "pg_catalog" && e.Ensure != Absent {
			v.schemaReference(at+".schema", d, e.Schema)
		}
		if !libraryName.MatchString(e.Preload) {
			v.errorf(at+".preload", `write one name without a directory, such as "pg_cron"`,
				"%q is not the name of a library", e.Preload)
		}
	}
	for i, g := range d.Grants {
		v.grant(indexPath(outer+"grant", i), d, g)
	}
	for i, at := range checkBlocks(v, outer, "publication", d.Publications, func(p Publication) header { return header{p.Name, p.Ensure, ""} }) {
		if d.Publications[i].Ensure != Absent {
			v.publication(at, d, d.Publications[i])
		}
	}
	headerOf := func(s RoleSettings) header { return header{name: s.Name} }
	for i, at := range checkBlocks(v, outer, "role_settings", d.RoleSettings, headerOf) {
		v.reference(at, d.RoleSettings[i].Name)
		v.parameters(at, d.RoleSettings[i].Parameters)
	}
}

func (v objectRules) schemaReference(at string, d Database, name string) {
	switch i := slices.IndexFunc(d.Schemas, func(s Schema) bool { return s.Name == name }); {
	case i >= 0 && d.Schemas[i].Ensure == Absent:
		v.errorf(at, "remove the reference, or keep the schema", "schema %q is absent", name)
	case i < 0 && name != "public" && !d.ExtensionCreates(name):
		v.errorf(at, "correct the name, or add a schema block", "schema %q is not declared in database %q", name, d.Name)
	}
}

func (v objectRules) grant(at string, d Database, g Grant) {
	if g.Role != Public {
		v.reference(at+".role", g.Role)
	} else if g.GrantOption {
		v.errorf(at+".grant_option", "remove it", "public cannot have the grant option")
	}
	known := Privileges(g.On, v.c.Postgres.Version)
	grantsConnect := slices.Contains(g.Privileges, "connect") || slices.Contains(g.Privileges, "all")
	switch {
	case known == nil:
		v.errorf(at+".on", `write "database", "schema", "tables", "sequences" or "functions"`,
			"privileges cannot be granted on %q", g.On)
		return
	case g.On == OnDatabase && g.Schema != "":
		v.errorf(at+".schema", "remove it", "a grant on the database has no schema")
	case g.On != OnDatabase && g.Schema == "":
		v.errorf(at, `add schema = "public" or another schema`, "a grant on %s needs a schema", g.On)
	case g.On != OnDatabase:
		v.schemaReference(at+".schema", d, g.Schema)
	case d.Name == pg.Database && g.Role == Public && !grantsConnect:
		v.errorf(at+".privileges", `add "connect", and restrict access with hba`,
			"the roles of ram must be able to connect to database postgres")
	}
	for i, name := range g.Privileges {
		if name != "all" && !slices.Contains(known, name) {
			v.errorf(indexPath(at+".privileges", i), "write "+quotedList(known)+` or "all"`,
				"PostgreSQL %d has no privilege %q on %s", v.c.Postgres.Version, name, g.On)
		}
	}
	v.grantObjects(at+".objects", g)
	// Default privileges exist only for a grant on all tables, sequences or functions of a schema. Creators are the
	// roles for which ram sets them.
	hasDefaults := !g.NoDefaults && g.OnContents() && len(g.Objects) == 0
	if len(g.Creators) > 0 && !hasDefaults {
		v.errorf(at+".creators", "remove it", "creators has no effect, because this grant has no default privileges")
	}
	for i, name := range g.Creators {
		v.reference(indexPath(at+".creators", i), name)
	}
}

func (v objectRules) grantObjects(at string, g Grant) {
	if len(g.Objects) > 0 && !g.OnContents() {
		v.errorf(at, "remove it", "only a grant on tables, sequences or functions can name objects")
	}
	for i, name := range g.Objects {
		if g.On == OnFunctions && !strings.HasSuffix(name, ")") {
			v.errorf(indexPath(at, i), `write them as in "total(integer, text)" or "refresh()"`,
				"function %q lacks its argument types", name)
		}
	}
}

func (v objectRules) publication(at string, d Database, p Publication) {
	if p.AllTables && len(p.Schemas)+len(p.Tables) > 0 {
		v.errorf(at+".all_tables", "remove it, or remove schemas and tables", "all_tables excludes schemas and tables")
	}
	v.requires(15, len(p.Schemas) > 0, at, "schemas")
	v.requires(GeneratedColumnsVersion, p.GeneratedColumns, at, "generated_columns")
	for i, name := range p.Schemas {
		v.schemaReference(indexPath(at+".schemas", i), d, name)
	}
	for i, name := range p.Tables {
		if schema, table, _ := strings.Cut(name, "."); schema == "" || table == "" {
			v.errorf(indexPath(at+".tables", i), `write "schema.table"`, "%q is not a qualified name", name)
		}
	}
	for i, name := range p.Publish {
		if !slices.Contains(PublishedOperations(), name) {
			v.errorf(indexPath(at+".publish", i), "write "+quotedList(PublishedOperations()), "%q cannot be published", name)
		}
	}
}
