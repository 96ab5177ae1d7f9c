package objects

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/spec"
)

// grants manages privileges. It compares sets of privileges, and grants or revokes only the difference. An observed
// name is the one that an object has before the plan renames it.
//
// See https://www.postgresql.org/docs/current/ddl-priv.html.
type grants struct{}

// aclGroup is either a set of objects that share their kind, schema, owner and ACL, or one row of pg_default_acl.
type aclGroup struct {
	// On is a value of spec.Grant.On. Schema is empty for the database, and for global default privileges.
	On, Schema, Owner string
	OfExtension       bool
	// Names are quoted but not qualified, and have the argument types of a function.
	Names []string
	Items []aclItem
}

// plainName returns an element of aclGroup.Names as it is written in spec.Grant.Objects.
func plainName(quoted string) string {
	rest, isQuoted := strings.CutPrefix(quoted, `"`)
	if !isQuoted {
		return quoted
	}
	// Inside the quotes, a doubled quote stands for one. The argument types of a function follow the closing quote.
	name := ""
	for {
		part, after, _ := strings.Cut(rest, `"`)
		name += part
		if !strings.HasPrefix(after, `"`) {
			return name + after
		}
		name += `"`
		rest = after[1:]
	}
}

// aclItem is one privilege, in lower case. The grantee can be spec.Public.
type aclItem struct {
	Grantor, Grantee, Privilege string
	Grantable                   bool
}

// Fragments of queries with a column acl.
const (
	explodedACL = `aclexplode(CASE WHEN cardinality(acl) > 0 THEN acl END) WITH ORDINALITY a`
	granteeName = `CASE a.grantee WHEN 0 THEN 'public' ELSE pg_get_userbyid(a.grantee) END`
	aclItems    = `(SELECT json_agg(json_build_object('grantor', pg_get_userbyid(a.grantor), 'grantee', ` + granteeName + `,
		'privilege', lower(a.privilege_type COLLATE "C"), 'grantable', a.is_grantable) ORDER BY a.ordinality) FROM ` + explodedACL + `) AS items`
)

// aclQuery groups objects before it expands their ACLs, so its cost for each table is small. A null ACL stands for the
// built-in default, which includes privileges of PUBLIC.
const aclQuery = `WITH n AS (SELECT * FROM pg_namespace WHERE nspname = ANY($1::text[]::name[])),
	members AS (SELECT classid, objid FROM pg_depend WHERE refclassid = 'pg_extension'::regclass AND deptype = 'e'),
	objects("on", schema, owner, ofextension, acl, name) AS (
		SELECT 'database', ''::name, datdba, false, coalesce(datacl, acldefault('d', datdba)), NULL::text
			FROM pg_database WHERE datname = current_database()
		UNION ALL SELECT 'schema', nspname, nspowner, false, coalesce(nspacl, acldefault('n', nspowner)), NULL FROM n
		UNION ALL SELECT CASE relkind WHEN 'S' THEN 'sequences' ELSE 'tables' END, nspname, relowner,
				(c.tableoid, c.oid) IN (TABLE members),
				coalesce(relacl, acldefault(CASE relkind WHEN 'S' THEN 's' ELSE 'r' END::"char", relowner)), quote_ident(relname)
			FROM pg_class c JOIN n ON n.oid = relnamespace WHERE relkind IN ('r', 'p', 'v', 'm', 'f', 'S')
		UNION ALL SELECT 'functions', nspname, proowner, (p.tableoid, p.oid) IN (TABLE members),
				coalesce(proacl, acldefault('f', proowner)), quote_ident(proname) || '(' || oidvectortypes(proargtypes) || ')'
			FROM pg_proc p JOIN n ON n.oid = pronamespace),
	grouped AS (SELECT "on", schema, owner, ofextension, acl, array_agg(name) AS names FROM objects GROUP BY 1, 2, 3, 4, 5)
	SELECT "on", schema, pg_get_userbyid(owner) AS owner, ofextension, names, ` + aclItems + ` FROM grouped ORDER BY 1, 2, 3, acl::text`

const defaultACLQuery = `SELECT CASE defaclobjtype WHEN 'r' THEN 'tables' WHEN 'S' THEN 'sequences' ELSE 'functions' END AS "on",
		nspname AS schema, pg_get_userbyid(defaclrole) AS owner, ` + aclItems + `
	FROM (SELECT *, defaclacl AS acl FROM pg_default_acl) d LEFT JOIN pg_namespace n ON n.oid = defaclnamespace
	WHERE defaclobjtype IN ('r', 'S', 'f') ORDER BY 1, 2, 3`

// gateQuery returns a row if a migration of ram 0.2 has revoked CONNECT on the database, and left it so. Only a role
// that could revoke the privilege itself can thus keep ram from granting it.
const gateQuery = `SELECT nspname AS name FROM pg_namespace, pg_database
	WHERE nspname = 'ram_gate' AND datname = current_database() AND pg_has_role(nspowner, datdba, 'USAGE')`

func (grants) observe(s *scope) []Query {
	if len(s.db.Grants) == 0 {
		return nil
	}
	names := map[string]bool{}
	for _, g := range s.db.Grants {
		names[g.Schema] = true
	}
	for _, schema := range s.db.Schemas {
		// A schema that has yet to be renamed is observed under its previous name.
		names[schema.RenamedFrom] = names[schema.RenamedFrom] || names[schema.Name]
	}
	maps.DeleteFunc(names, func(_ string, wanted bool) bool { return !wanted })
	return []Query{
		{Into: &s.have.ACLs, SQL: aclQuery, Args: []any{slices.Sorted(maps.Keys(names))}},
		{Into: &s.have.DefaultACLs, SQL: defaultACLQuery},
		{Into: &s.have.Gate, SQL: gateQuery}, // last, because it must show a gate that was set up before the ACLs were read
	}
}

// privileges maps each privilege that a role has to whether it has the grant option.
type privileges map[string]bool

// with adds the privileges of a block to p, which may be nil. The result is never nil.
func (p privileges) with(g spec.Grant, major int) privileges {
	if p == nil {
		p = privileges{}
	}
	for _, name := range spec.Privileges(g.On, major) {
		if slices.Contains(g.Privileges, name) || slices.Contains(g.Privileges, "all") {
			p[name] = p[name] || g.GrantOption
		}
	}
	return p
}

// target is the union of the grant blocks for one role on one kind of object in one schema, with observed names.
type target struct {
	path, role, on, schema string
	// named has the privileges on the objects that blocks name. want has those on all others, and is nil if they are not
	// managed.
	named map[string]privileges
	want  privileges
	// creators are the roles whose default privileges are managed.
	creators []string
}

// add includes a block in the target.
func (t *target) add(g spec.Grant, major int) {
	if len(g.Objects) == 0 {
		t.want = t.want.with(g, major)
	} else if t.named == nil {
		t.named = map[string]privileges{}
	}
	for _, name := range g.Objects {
		t.named[name] = t.named[name].with(g, major)
	}
}

// managedGroup is a set of objects with the same ACL and the same wanted privileges.
type managedGroup struct {
	aclGroup
	want privileges
}

// split returns the objects of a group whose privileges the target manages, grouped by their wanted privileges. The
// objects of an extension are managed only if a block names them.
func (t *target) split(g aclGroup) (parts []managedGroup) {
	others := g
	if len(t.named) > 0 {
		others.Names = nil
		for _, name := range slices.Sorted(slices.Values(g.Names)) {
			want, named := t.named[plainName(name)]
			if !named {
				others.Names = append(others.Names, name)
				continue
			}
			i := slices.IndexFunc(parts, func(p managedGroup) bool { return maps.Equal(p.want, want) })
			if i < 0 {
				i = len(parts)
				parts = append(parts, managedGroup{g, want})
				parts[i].Names = nil
			}
			parts[i].Names = append(parts[i].Names, name)
		}
		if len(others.Names) == 0 {
			return parts
		}
	}
	if t.want != nil && !g.OfExtension {
		parts = append(parts, managedGroup{others, t.want})
	}
	return parts
}

// warnOfMissing warns of the named objects of a target that do not exist.
func (s *scope) warnOfMissing(t *target, acls []aclGroup) {
	const maxListed = 5
	if len(t.named) == 0 {
		return
	}
	missing := maps.Clone(t.named)
	for _, g := range acls {
		if g.On != t.on || g.Schema != t.schema {
			continue
		}
		for _, name := range g.Names {
			delete(missing, plainName(name))
		}
	}
	if len(missing) == 0 {
		return
	}
	names, hint := slices.Sorted(maps.Keys(missing)), ""
	if len(names) > maxListed {
		names = append(names[:maxListed], "...")
	}
	if t.on == spec.OnFunctions {
		hint = "; write only the types of the input arguments, as in total(integer, public.mood), " +
			"with the schema of a type that is not built in"
	}
	s.warn("%s has no effect yet on these %s, which do not exist in schema %s: %s%s",
		t.path, t.on, t.schema, strings.Join(names, ", "), hint)
}

// targets merges the grant blocks of the database into targets, in the order of their first blocks.
func (s *scope) targets() (targets []*target) {
	byKey := map[[3]string]*target{}
	for _, g := range s.db.Grants {
		path, key := s.db.Path("grant", g.Role), [3]string{g.Role, g.On, g.Schema}
		schema, exists := s.schemas[g.Schema]
		if !exists && g.On != spec.OnDatabase {
			if !s.awaitsExtension(path, g.Schema) {
				s.warn("%s has no effect, because schema %s does not exist", path, g.Schema)
			}
			continue
		}
		t := byKey[key]
		if t == nil {
			t = &target{path: path, role: s.role(g.Role), on: g.On, schema: schema.Name}
			byKey[key] = t
			targets = append(targets, t)
		}
		t.add(g, s.major())
		switch {
		case g.NoDefaults || !g.OnContents() || len(g.Objects) > 0: // the block has no default privileges
		case len(g.Creators) == 0:
			// By default, the owners of the schema and of the database are expected to create objects.
			t.creators = append(t.creators, schema.Owner, s.owner)
		default:
			for _, name := range g.Creators {
				t.creators = append(t.creators, s.role(name))
			}
		}
	}
	return targets
}

// aclsAfterOwnerChanges returns the ACLs as they will be once the plan has created schemas and changed owners. A new
// owner replaces the old one in every item.
func (s *scope) aclsAfterOwnerChanges() []aclGroup {
	owners := map[string]string{"": s.owner} // by observed schema name; "" is the database
	for _, name := range slices.Sorted(maps.Keys(s.schemas)) {
		if schema := s.schemas[name]; owners[schema.Name] == "" || name != schema.Name { // the declared name has the new owner
			owners[schema.Name] = schema.Owner
		}
	}
	groups := slices.Clone(s.have.ACLs)
	for i, g := range groups {
		if g.On != spec.OnDatabase && g.On != spec.OnSchema {
			continue
		}
		groups[i].Owner = owners[g.Schema]
		groups[i].Items = slices.Clone(g.Items)
		for j := range groups[i].Items {
			for _, name := range []*string{&groups[i].Items[j].Grantor, &groups[i].Items[j].Grantee} {
				if *name == g.Owner {
					*name = owners[g.Schema]
				}
			}
		}
		delete(owners, g.Schema)
	}
	for name, owner := range owners { // the schemas without an observed ACL
		groups = append(groups, aclGroup{On: spec.OnSchema, Schema: name, Owner: owner})
	}
	return groups
}

// aclChange is a GRANT or REVOKE without its objects.
type aclChange struct {
	// grantor is set if the privileges were granted by a role other than the owner. Only that role can revoke them.
	grantor string
	// The statement is "verb privileges ON objects after".
	verb, privileges, after string
}

// changes returns the grants and revocations that give a role exactly the wanted privileges in an ACL. Wanted
// privileges are always granted by the owner, so that they survive a cascading revocation from another grantor.
func (g aclGroup) changes(role string, want privileges) (changes []aclChange) {
	grantee := ident(role)
	if role == spec.Public {
		grantee = "PUBLIC"
	}
	lists := map[aclChange][]string{} // the privileges of each change, so that they share one statement
	have := privileges{}              // those that the owner has granted
	add := func(c aclChange, privilege string) {
		if lists[c] == nil {
			changes = append(changes, c)
		}
		lists[c] = append(lists[c], strings.ToUpper(privilege))
	}
	for _, item := range g.Items {
		if item.Grantee != role {
			continue
		}
		revoke := aclChange{verb: "REVOKE", after: "FROM " + grantee}
		if item.Grantor == g.Owner {
			have[item.Privilege] = have[item.Privilege] || item.Grantable
		} else {
			revoke.grantor = item.Grantor
		}
		if item.Grantable {
			revoke.after += " CASCADE"
		}
		if grantable, wanted := want[item.Privilege]; !wanted {
			add(revoke, item.Privilege)
		} else if item.Grantable && !grantable {
			revoke.verb += " GRANT OPTION FOR"
			add(revoke, item.Privilege)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(want)) {
		if grantable, has := have[name]; want[name] && !grantable {
			add(aclChange{verb: "GRANT", after: "TO " + grantee + " WITH GRANT OPTION"}, name)
		} else if !has {
			add(aclChange{verb: "GRANT", after: "TO " + grantee}, name)
		}
	}
	for i, c := range changes {
		changes[i].privileges = strings.Join(lists[c], ", ")
	}
	return changes
}

// aclStatement is an aclChange with the groups of objects that need it.
type aclStatement struct {
	aclChange
	*target
	groups []aclGroup
	// all is set if these are all objects of the target.
	all bool
}

// statements returns the grants and revocations that the target needs, merged across the groups that need the same
// change. It leaves the privileges of a role on its own objects unchanged.
func (t *target) statements(acls []aclGroup) (list []aclStatement) {
	total := 0
	for _, g := range acls {
		if g.On != t.on || g.Schema != t.schema {
			continue
		}
		total++
		if g.Owner == t.role {
			continue
		}
		for _, part := range t.split(g) {
			for _, c := range part.changes(t.role, part.want) {
				i := slices.IndexFunc(list, func(s aclStatement) bool { return s.aclChange == c })
				if i < 0 {
					i = len(list)
					list = append(list, aclStatement{aclChange: c, target: t})
				}
				list[i].groups = append(list[i].groups, part.aclGroup)
			}
		}
	}
	for i := range list {
		list[i].all = len(t.named) == 0 && len(list[i].groups) == total
	}
	return list
}

func (a aclStatement) sql(database string) string {
	kind := map[string]string{spec.OnTables: "TABLE", spec.OnSequences: "SEQUENCE", spec.OnFunctions: "ROUTINE"}[a.on]
	var objects string
	switch {
	case a.on == spec.OnDatabase:
		objects = "DATABASE " + ident(database)
	case a.on == spec.OnSchema:
		objects = "SCHEMA " + ident(a.schema)
	case a.all:
		objects = fmt.Sprintf("ALL %sS IN SCHEMA %s", kind, ident(a.schema))
	default:
		var names []string
		for _, g := range a.groups {
			for _, name := range g.Names {
				names = append(names, ident(a.schema)+"."+name)
			}
		}
		slices.Sort(names)
		objects = kind + " " + strings.Join(names, ", ")
	}
	return a.verb + " " + a.privileges + " ON " + objects + " " + a.after
}

// depth returns an upper bound on the number of grantors between the owner and the statement's grantee. Revoking in
// order of decreasing depth lets each grantor act while it still has its grant option.
func (a aclStatement) depth() (depth int) {
	for _, g := range a.groups {
		seen := map[string]bool{"": true, g.Owner: true}
		var visit func(role string)
		visit = func(role string) {
			if seen[role] {
				return
			}
			seen[role] = true
			for _, item := range g.Items {
				if item.Grantee == role && item.Grantable {
					visit(item.Grantor)
				}
			}
		}
		visit(a.grantor)
		depth = max(depth, len(seen)-2) // without the two initial entries
	}
	return depth
}

func (grants) diff(s *scope) {
	acls, targets := s.aclsAfterOwnerChanges(), s.targets()
	if len(s.have.Gate) > 0 {
		// The applications use another copy of this database. Writes to this one would be lost.
		targets = slices.DeleteFunc(targets, func(t *target) bool { return t.on == spec.OnDatabase })
		s.warn("a migration of ram 0.2 has closed database %s, so the grants on it are not applied: "+
			"drop the database, or drop its schema ram_gate to apply them", s.db.Name)
	}
	var list []aclStatement
	for _, t := range targets {
		list = append(list, t.statements(acls)...)
		s.warnOfMissing(t, acls)
	}
	slices.SortStableFunc(list, func(a, b aclStatement) int { return cmp.Compare(b.depth(), a.depth()) })
	for _, a := range list {
		if a.verb == "GRANT" {
			// The revocation of a membership that this grant may replace then waits for it.
			s.recordPrivilegeGain(a.path, a.role)
		}
		if a.grantor == "" {
			s.emit(PhaseContents, a.path, "%s", a.sql(s.name))
		} else {
			s.revokeAsGrantor(a, acls)
		}
	}
	lostExecute := map[string]bool{} // by creator
	for _, t := range targets {
		s.diffDefaults(t, lostExecute)
	}
}

// revokeAsGrantor revokes under the grantor's role; a superuser's REVOKE would succeed without effect. The grantor
// needs USAGE on the schema and the grant option. If it has lost either, that privilege is granted before the statement
// and revoked afterwards.
func (s *scope) revokeAsGrantor(a aclStatement, acls []aclGroup) {
	var lend, restore []string
	// borrow gives the grantor a privilege on g, with the grant option if grantable is set, unless it has that already.
	borrow := func(g aclGroup, privilege string, grantable bool) {
		has := func(match func(aclItem) bool) bool {
			return slices.ContainsFunc(g.Items, func(i aclItem) bool {
				return i.Grantee == a.grantor && strings.EqualFold(i.Privilege, privilege) && match(i)
			})
		}
		fromOwner := has(func(i aclItem) bool { return i.Grantor == g.Owner })
		sufficient := fromOwner
		if grantable {
			sufficient = has(func(i aclItem) bool { return i.Grantable })
		}
		if sufficient {
			return
		}
		sql := func(verb, after string) string {
			on := &target{on: g.On, schema: g.Schema}
			change := aclChange{verb: verb, privileges: privilege, after: after}
			return aclStatement{aclChange: change, target: on, groups: []aclGroup{g}}.sql(s.name)
		}
		to := "TO " + ident(a.grantor)
		from := "FROM " + ident(a.grantor)
		if grantable {
			to += " WITH GRANT OPTION"
			from += " CASCADE"
		}
		revoke := "REVOKE"
		if fromOwner {
			revoke += " GRANT OPTION FOR" // it keeps the privilege that it had
		}
		lend = append(lend, sql("GRANT", to))
		restore = append(restore, sql(revoke, from))
	}
	for _, g := range acls {
		if g.On == spec.OnSchema && g.Schema == a.schema && a.on != spec.OnSchema {
			borrow(g, "USAGE", false)
		}
	}
	for _, g := range a.groups {
		for privilege := range strings.SplitSeq(a.privileges, ", ") {
			borrow(g, privilege, true)
		}
	}
	revoke := []string{"SET LOCAL ROLE " + ident(a.grantor), a.sql(s.name), "SET LOCAL ROLE " + ident(s.server().Superuser)}
	for _, sql := range slices.Concat(lend, revoke, restore) {
		s.emit(PhaseContents, a.path, "%s", sql)
	}
}

// defaults returns one row of pg_default_acl. A missing row has no items.
func (c *contents) defaults(on, schema, creator string) (g aclGroup, exists bool) {
	i := slices.IndexFunc(c.DefaultACLs, func(g aclGroup) bool { return g.On == on && g.Schema == schema && g.Owner == creator })
	if i < 0 {
		return aclGroup{Owner: creator}, false
	}
	return c.DefaultACLs[i], true
}

// diffDefaults adds the statements that grant the target's privileges on objects that its creators create later.
// lostExecute records the creators whose new functions PUBLIC will no longer be able to execute.
//
// See https://www.postgresql.org/docs/current/sql-alterdefaultprivileges.html.
func (s *scope) diffDefaults(t *target, lostExecute map[string]bool) {
	for _, creator := range slices.Compact(slices.Sorted(slices.Values(t.creators))) {
		if creator == t.role || creator == databaseOwnerRole {
			// An owner needs no grant, and pg_database_owner only stands for the owner of the database.
			continue
		}
		alter := "ALTER DEFAULT PRIVILEGES FOR ROLE " + ident(creator)
		have, _ := s.have.defaults(t.on, t.schema, creator)
		for _, c := range have.changes(t.role, t.want) {
			s.emit(PhaseContents, t.path, "%s IN SCHEMA %s %s %s ON %s %s",
				alter, ident(t.schema), c.verb, c.privileges, strings.ToUpper(t.on), c.after)
		}
		deniesPublicExecute := t.role == spec.Public && t.on == spec.OnFunctions && len(t.want) == 0
		if !deniesPublicExecute || lostExecute[creator] {
			continue
		}
		// Default privileges of a schema only add to the global ones, in which PUBLIC has EXECUTE.
		if global, exists := s.have.defaults(t.on, "", creator); !exists || len(global.changes(spec.Public, nil)) > 0 {
			// emit returns false if the drift policy withholds the statement.
			lostExecute[creator] = s.emit(PhaseContents, t.path, "%s REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC", alter)
		}
	}
}
