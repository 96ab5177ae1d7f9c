package planner

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// waits reports whether the primary has yet to rename the object of a block in the current spec.
//
// An accepted spec with renamed_from does not prove that the object has been renamed. An object whose path is in
// state.Record.WaitingObjects still has its previous name.
func (b renameBlock) waits(rec *state.Record) bool {
	return b.from != "" && !b.absent && slices.Contains(rec.WaitingObjects, b.path)
}

// withOppositeRenames returns desired as if it declared the opposite of each waiting rename that it withdraws. A
// comparison with the current spec then finds one object under both names. The second result describes those renames.
// A block that renames the object to a third name also withdraws the waiting rename.
func withOppositeRenames(rec *state.Record, desired *spec.Cluster) (_ *spec.Cluster, withdrawn []string) {
	if len(rec.WaitingObjects) == 0 || rec.Spec == desired {
		return desired, nil
	}
	c := *desired
	// withdraw sets *from if a waiting rename of the given kind begins at name, or at *from.
	withdraw := func(kind renameKind, name string, from *string) {
		for _, b := range kind.blocks(rec.Spec) {
			isKept := slices.ContainsFunc(kind.blocks(&c), func(other renameBlock) bool { return other.name == b.name })
			isSameObject := b.from == name || b.from == *from
			if b.waits(rec) && isSameObject && !isKept {
				*from = b.name
				withdrawn = append(withdrawn, fmt.Sprintf("%s%s has not been renamed to %s; this spec withdraws the rename",
					kind.prefix, b.from, b.name))
			}
		}
	}
	c.Roles = slices.Clone(c.Roles)
	for i := range c.Roles {
		withdraw(roleKind, c.Roles[i].Name, &c.Roles[i].RenamedFrom)
	}
	c.Databases = slices.Clone(c.Databases)
	for i := range c.Databases {
		db := &c.Databases[i]
		withdraw(databaseKind, db.Name, &db.RenamedFrom)
		db.Schemas = slices.Clone(db.Schemas)
		for j := range db.Schemas {
			withdraw(schemaKind(*db), db.Schemas[j].Name, &db.Schemas[j].RenamedFrom)
		}
	}
	return &c, withdrawn
}

// assumedRenames rejects a spec that refers to an object only by a name that the object does not have yet. Otherwise
// an empty object would be created.
func assumedRenames(rec *state.Record, desired *spec.Cluster, kind renameKind) (rejected []Blocker) {
	for _, current := range kind.blocks(rec.Spec) {
		if !current.waits(rec) {
			continue
		}
		for _, b := range kind.blocks(desired) {
			if b.absent || !b.mentions(current.name) || b.mentions(current.from) {
				continue
			}
			rejected = append(rejected, Blocker{
				Code: state.CodeUnsupportedChange, Object: kind.prefix + b.name, Rejected: true,
				Reason: fmt.Sprintf("%s%s has not been renamed to %s yet, and this spec would create an empty one: "+
					"use renamed_from = %[2]q", kind.prefix, current.from, current.name),
			})
		}
	}
	return rejected
}

func (b renameBlock) mentions(name string) bool { return b.name == name || b.from == name }
