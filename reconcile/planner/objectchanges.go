package planner

import (
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// objectChanges compares the role and database blocks of the current spec, which may be nil, with those of after.
// revision is the number that after will have. The warnings name the renames that after withdraws, and the parts that
// it stops managing. An object is absent if its block has ensure = "absent", and only that drops it.
func objectChanges(rec *state.Record, after *spec.Cluster, revision uint64) (changes []Change, warnings []string) {
	before := rec.Spec
	old := map[string]spec.Object{}
	declared := map[string]bool{}
	for _, o := range before.Objects() {
		old[o.Path] = o
	}
	// Withdrawing a rename that has not happened yet is compared as a rename in the other direction.
	renaming, warnings := withOppositeRenames(rec, after)
	previousPaths := previousPathsIn(renaming)
	for _, o := range after.Objects() {
		was, existed := old[o.Path]
		if !existed && !o.Absent {
			was, existed = old[previousPaths[o.Path]] // a rename creates nothing
		}
		declared[o.Path] = true
		c := Change{Action: ActionCreate, Object: o.Title, Attributes: []Attribute{}}
		switch {
		case o.Absent && before == nil:
			// The first revision drops nothing.
			continue
		case o.NewlyAbsent(was):
			// This revision requests the drop.
			c.Action = ActionDestroy
			c.Destroys = o.Title + ", if it exists"
			if o.DatabaseRenamedFrom != "" {
				c.Destroys += ", in the database that is renamed from " + o.DatabaseRenamedFrom
			}
			if after.Archive != nil {
				c.Destroys += " (after restore point " + state.DropRestorePoint(revision) + ")"
			}
			changes = append(changes, c)
			continue
		case reflect.DeepEqual(was.Declaration, o.Declaration):
			continue
		case existed && was.Absent == o.Absent:
			c.Action = ActionUpdate
		default:
			// The object is new, or was absent, so all its attributes are listed.
			was = spec.Object{}
		}
		// These objects have no values that are marked as sensitive, but mask also hides those that look like secrets.
		for _, a := range attributeChanges(flatten(was.Declaration), flatten(o.Declaration), nil, nil) {
			a.mask(nil, nil)
			c.Attributes = append(c.Attributes, a)
		}
		changes = append(changes, c)
	}
	for _, o := range before.Objects() {
		// This includes an absent block. An empty plan would not be applied, so a drop that still waits would go ahead.
		if !declared[o.Path] && !superseded(o, renaming) {
			changes = append(changes, unmanaged(o))
		}
	}
	for _, p := range unmanagedParts(before, renaming) {
		warnings = append(warnings, fmt.Sprintf("%s is no longer managed, and stays as it is; %s", p.title, p.remedy))
	}
	return changes, warnings
}

// previousPathsIn returns the path that each renamed role and database had, and each object in such a database, by its
// new path.
func previousPathsIn(c *spec.Cluster) map[string]string {
	paths := map[string]string{}
	for _, r := range c.Roles {
		if r.RenamedFrom != "" {
			paths[spec.RolePath(r.Name)] = spec.RolePath(r.RenamedFrom)
		}
	}
	for _, db := range c.Databases {
		if db.RenamedFrom == "" {
			continue
		}
		alone := spec.Cluster{Databases: []spec.Database{db}}
		for _, o := range alone.Objects() {
			paths[o.Path] = spec.DatabasePath(db.RenamedFrom) + strings.TrimPrefix(o.Path, spec.DatabasePath(db.Name))
		}
	}
	return paths
}

// unmanaged returns the change for an object whose block is removed.
func unmanaged(o spec.Object) Change {
	managed := Attribute{Action: ActionUpdate, Name: "managed", Old: "true", New: "false"}
	return Change{Action: ActionUpdate, Object: o.Title, Attributes: []Attribute{managed}}
}

// superseded reports whether an object's block was removed because the object is renamed, or its database is renamed or
// dropped.
func superseded(o spec.Object, after *spec.Cluster) bool {
	within := func(path string) bool { return o.Path == path || strings.HasPrefix(o.Path, path+".") }
	byRole := func(r spec.Role) bool {
		if r.RenamedFrom == "" {
			return false
		}
		forRole := func(kind string) bool { return strings.HasSuffix(o.Path, "."+kind+"."+r.RenamedFrom) }
		return o.Path == spec.RolePath(r.RenamedFrom) || forRole("grant") || forRole("role_settings")
	}
	byDatabase := func(db spec.Database) bool {
		renamed := within(spec.DatabasePath(db.RenamedFrom))
		dropped := db.Ensure == spec.Absent && within(spec.DatabasePath(db.Name))
		bySchema := func(s spec.Schema) bool { return o.Path == db.Path("schema", s.RenamedFrom) }
		return renamed || dropped || slices.ContainsFunc(db.Schemas, bySchema)
	}
	return slices.ContainsFunc(after.Roles, byRole) || slices.ContainsFunc(after.Databases, byDatabase)
}
