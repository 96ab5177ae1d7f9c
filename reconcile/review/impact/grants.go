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

// grantsIn returns the privileges that a database declares, and their targets in the order of the blocks. roleName
// translates the names of roles. A privilege with the grant option is listed both with and without it.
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

// grants finds the revoked privileges on each managed target, in the databases that are in both specs.
func (c *comparison) grants() {
	before, after := c.before, c.after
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
			revoked := slices.Compact(slices.Sorted(slices.Values(missing(previous, next))))
			if len(revoked) > 0 {
				c.add(locksOut, "grant "+db.Is.Name+"."+t.role, "revokes %s on %s from %s",
					strings.Join(revoked, ", "), t.describe(db.Is.Name), t.role)
			}
		}
	}
}
