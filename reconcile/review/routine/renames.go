package routine

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/ramhq/ram/pg/hba"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// withRenames adds an exception for each rename. It returns a copy of the current spec in which the renamed objects, and
// the references to them, have their new names. A rename is thus one exception, and not a removal and an addition.
func (r *review) withRenames(before, after *spec.Cluster) *spec.Cluster {
	c := *before
	var roles, databases map[string]string
	c.Roles, roles = rename(r, "role ", c.Roles, after.Roles, func(b *spec.Role) (_, _ *string) {
		return &b.Name, &b.RenamedFrom
	})
	c.Databases, databases = rename(r, "database ", c.Databases, after.Databases, func(b *spec.Database) (_, _ *string) {
		return &b.Name, &b.RenamedFrom
	})

	for i := range c.Roles {
		role := &c.Roles[i]
		role.MemberOf = edited(role.MemberOf, func(name *string) { replace(name, roles) })
		role.Memberships = edited(role.Memberships, func(m *spec.Membership) { replace(&m.Name, roles) })
	}
	next := byName(after.Databases)
	for i := range c.Databases {
		r.renameContents(&c.Databases[i], next[c.Databases[i].Name], roles)
	}
	aliases := hba.Aliases{Databases: databases, Roles: roles}
	c.Postgres.HBA = edited(c.Postgres.HBA, func(line *string) {
		// The new spec may keep the line, or change more than its names.
		if renamed := aliases.RenameLine(*line); slices.Contains(after.Postgres.HBA, renamed) {
			*line = renamed
		}
	})
	return &c
}

// renameContents renames the schemas of a database, and the references to schemas and roles in it.
func (r *review) renameContents(db *spec.Database, next spec.Database, roles map[string]string) {
	var schemas map[string]string
	db.Schemas, schemas = rename(r, "schema "+db.Name+".", db.Schemas, next.Schemas, func(b *spec.Schema) (_, _ *string) {
		return &b.Name, &b.RenamedFrom
	})
	replace(&db.Owner, roles)
	db.Schemas = edited(db.Schemas, func(s *spec.Schema) { replace(&s.Owner, roles) })
	db.Extensions = edited(db.Extensions, func(e *spec.Extension) { replace(&e.Schema, schemas) })
	db.RoleSettings = edited(db.RoleSettings, func(s *spec.RoleSettings) { replace(&s.Name, roles) })
	db.Grants = edited(db.Grants, func(g *spec.Grant) {
		replace(&g.Role, roles)
		replace(&g.Schema, schemas)
		g.Creators = edited(g.Creators, func(name *string) { replace(name, roles) })
	})
}

// rename returns a copy of the blocks was with the names that they have in is, and the new names by old name. prefix turns
// a name into the title of its object, and names returns the fields Name and RenamedFrom of a block.
func rename[T any](
	r *review, prefix string, was, is []T, names func(*T) (name, renamedFrom *string),
) (_ []T, newNames map[string]string) {
	was = slices.Clone(was)
	newNames = map[string]string{}
	wasDeclared, isDeclared := byName(was), byName(is)
	for _, next := range is {
		name, from := names(&next)
		if _, isUnchanged := wasDeclared[*name]; isUnchanged {
			continue
		}
		i := slices.IndexFunc(was, func(block T) bool {
			oldName, oldFrom := names(&block)
			_, stays := isDeclared[*oldName]
			// The planner accepts a return to the previous name only while the rename is held.
			isSameObject := *oldName == *from || *oldFrom == *name
			return isSameObject && !stays
		})
		if i < 0 {
			continue
		}
		oldName, oldFrom := names(&was[i])
		effect := renameOf(prefix, *oldName, *name)
		if *from != *oldName {
			effect.Text = fmt.Sprintf("withdraws the rename of %s%s to %s", prefix, *name, *oldName)
		}
		r.add(effect)
		newNames[*oldName] = *name
		*oldName = *name
		*oldFrom = *from
	}
	return was, newNames
}

func renameOf(prefix, from, to string) state.Effect {
	return state.Effect{Kind: state.EffectRename, Text: fmt.Sprintf("renames %s%s to %s", prefix, from, to)}
}

func replace(name *string, newNames map[string]string) { *name = cmp.Or(newNames[*name], *name) }

// edited returns a copy of a list after calling edit for each item.
func edited[T any](list []T, edit func(*T)) []T {
	list = slices.Clone(list)
	for i := range list {
		edit(&list[i])
	}
	return list
}
