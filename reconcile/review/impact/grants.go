package impact

import (
	"slices"
	"strings"

	"github.com/ramhq/ram/spec"
)

// target is the role and the object of a grant. object is empty for a database, a schema, or all objects in a schema.
type target struct{ role, on, schema, object string }

// describe names the object in a database, as in "the tables in shop.sales".
func (t target) describe(database string) string {
	switch {
	case t.on == spec.OnDatabase:
		return "database " + database
	case t.on == spec.OnSchema:
		return "schema " + database + "." + t.schema
	case t.object == "":
		return "the " + t.on + " in " + database + "." + t.schema
	}
	return database + "." + t.schema + "." + t.object
}

// grant has a role's privileges on one target. A privilege with the grant option is listed both with and without it.
type grant struct {
	database   string
	target     target
	privileges []string
}

// grantsIn returns the privileges that a database declares, and their targets in the order of the blocks. roleName
// translates the names of roles.
func grantsIn(db spec.Database, major int, roleName func(string) string) (privileges map[target][]string, order []target) {
	privileges = map[target][]string{}
	for _, g := range db.Grants {
		names := g.Privileges
		if slices.Contains(names, "all") {
			names = spec.Privileges(g.On, major)
		}
		objects := g.Objects
		if len(objects) == 0 {
			objects = []string{""}
		}
		for _, object := range objects {
			t := target{roleName(g.Role), g.On, g.Schema, object}
			if _, known := privileges[t]; !known {
				order = append(order, t)
			}
			privileges[t] = append(privileges[t], names...)
			for _, name := range names {
				if g.GrantOption {
					privileges[t] = append(privileges[t], "grant option for "+name)
				}
			}
		}
	}
	return privileges, order
}

// privilegesOn returns the declared privileges on a target. An object without its own block has those of its schema.
func privilegesOn(declared map[target][]string, t target) (privileges []string, managed bool) {
	if privileges, managed = declared[t]; managed {
		return privileges, true
	}
	t.object = ""
	privileges, managed = declared[t]
	return privileges, managed
}

// undeclaredPrivileges returns the privileges that a role is assumed to have before its first block for a target.
//
// See https://www.postgresql.org/docs/current/ddl-priv.html for the defaults of PUBLIC.
func undeclaredPrivileges(t target, next []string) []string {
	publicDefaults := map[string][]string{spec.OnDatabase: {"connect", "temporary"}, spec.OnFunctions: {"execute"}}
	switch {
	case len(next) == 0: // the only purpose of such a block is to revoke
		return []string{"all privileges"}
	case t.role == spec.Public:
		return publicDefaults[t.on]
	}
	return nil
}

// grants pairs the privileges on each target that after manages, in the databases that are in both specs.
func grants(before, after *spec.Cluster) (pairs []Pair[grant]) {
	// Both sides use the new names of roles, so that a rename does not appear to revoke anything.
	renamed := func(role string) string { return newRoleName(after, role) }
	for _, db := range databases(before, after) {
		was, earlierTargets := grantsIn(db.Was, before.Postgres.Version, renamed)
		is, targets := grantsIn(db.Is, after.Postgres.Version, func(role string) string { return role })
		// A target that has lost its own block may now get the privileges declared for its whole schema.
		for _, t := range append(targets, missing(earlierTargets, targets)...) {
			next, managed := privilegesOn(is, t)
			if !managed {
				continue // the privileges stay as they are
			}
			previous, wasManaged := privilegesOn(was, t)
			if !wasManaged {
				previous = undeclaredPrivileges(t, next)
			}
			pairs = append(pairs, Pair[grant]{
				Object: "grant " + db.Is.Name + "." + t.role,
				Was:    grant{db.Is.Name, t, previous}, Is: grant{db.Is.Name, t, next},
			})
		}
	}
	return pairs
}

var grantRules = Table[grant]{
	Pairs: grants,
	Rules: []Rule[grant]{{
		Paths: `database.grant.role database.grant.on database.grant.schema database.grant.objects
			database.grant.privileges database.grant.grant_option`,
		Impact: spec.ImpactLockout, When: "a privilege is revoked",
		Effect: func(c Change[grant]) string {
			revoked := missing(c.Was.privileges, c.Is.privileges)
			slices.Sort(revoked)
			return TextIf(len(revoked) > 0, "revokes %s on %s from %s",
				strings.Join(slices.Compact(revoked), ", "), c.Is.target.describe(c.Is.database), c.Is.target.role)
		},
	}},
	Harmless: "database.grant.creators database.grant.no_defaults",
}
