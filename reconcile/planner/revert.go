package planner

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// UnrestoredEffects returns the ways in which desired, if it reverts an earlier change, does not restore the state
// before that change. Each completes the sentence "The spec ...".
//
// Returning to an earlier spec restores the earlier state, with three exceptions among the SQL objects. It would
// replace a renamed object with an empty one, which is rejected. It leaves in place what the earlier spec does not
// manage, and it cannot bring back the contents of a dropped object; plans warn of these two, and a commit awaits
// approval for them.
func UnrestoredEffects(rec *state.Record, desired *spec.Cluster) (effects []string) {
	desired, _ = withOppositeRenames(rec, desired)
	for _, p := range unmanagedParts(rec.Spec, desired) {
		effects = append(effects, fmt.Sprintf("stops managing %s, which stays as it is", p.title))
	}
	for _, title := range redeclared(rec, desired) {
		effects = append(effects, fmt.Sprintf("declares %s again, which does not undo its drop", title))
	}
	return effects
}

// part is something that a spec manages, and that is left as it is when a later spec omits it.
type part struct {
	title string
	// object is the table, sequence or function of a grant that names it; empty otherwise.
	object string
}

// managedPart is a part with the means to remove it.
type managedPart struct {
	part
	// dependsOn has the titles of the objects whose drop removes the part.
	dependsOn []string
	// coveredBy, if not empty, is the title of a grant for the whole schema.
	coveredBy string
	remedy    string
}

// newNames maps the titles of the objects that a spec renames to their new names. A schema's title has the new name of
// its database.
type newNames map[string]string

func (n newNames) of(prefix, name string) string { return cmp.Or(n[prefix+name], name) }

func newNamesIn(c *spec.Cluster) newNames {
	names := newNames{}
	for _, kind := range renameKinds(c) {
		for _, b := range kind.blocks(c) {
			if b.from != "" {
				names[kind.prefix+b.from] = b.name
			}
		}
	}
	return names
}

// managedParts returns the parts that a spec manages, under the names that they have after some renames. names is nil
// for none.
func managedParts(c *spec.Cluster, names newNames) (parts []managedPart) {
	const drop = `to drop it, keep the block with ensure = "absent"`
	add := func(title, remedy string, dependsOn ...string) {
		parts = append(parts, managedPart{part: part{title: title}, remedy: remedy, dependsOn: append(dependsOn, title)})
	}
	attribute := func(name, value, of string, dependsOn ...string) {
		if value != "" {
			add("the "+name+" of "+of, "to change it, declare another "+name, append(dependsOn, of)...)
		}
	}
	for _, r := range c.Roles {
		if title := "role " + names.of("role ", r.Name); r.Ensure != spec.Absent {
			add(title, drop)
			attribute("password", r.Password+r.PasswordFile, title)
		}
	}
	for _, db := range c.Databases {
		if db.Ensure == spec.Absent {
			continue
		}
		name := names.of("database ", db.Name)
		database := "database " + name
		schemas := "schema " + name + "."
		add(database, drop)
		attribute("owner", db.Owner, database)
		for _, s := range db.Schemas {
			if title := schemas + names.of(schemas, s.Name); s.Ensure != spec.Absent {
				add(title, drop, database)
				attribute("owner", s.Owner, title, database)
			}
		}
		for _, e := range db.Extensions {
			if title := "extension " + name + "." + e.Name; e.Ensure != spec.Absent {
				add(title, drop, database)
				attribute("version", e.Version, title, database)
				attribute("schema", e.Schema, title, database)
			}
		}
		for _, p := range db.Publications {
			if p.Ensure != spec.Absent {
				add("publication "+name+"."+p.Name, drop, database)
			}
		}
		for _, s := range db.RoleSettings {
			role := names.of("role ", s.Name)
			add("role_settings "+name+"."+role, "to reset them, keep the block without parameters", database, "role "+role)
		}
		for _, g := range db.Grants {
			g.Role = names.of("role ", g.Role)
			g.Schema = names.of(schemas, g.Schema)
			parts = append(parts, grantParts(name, g)...)
		}
	}
	return parts
}

// grantParts returns the parts of a grant block: one for each object that it names, or else one for its whole target.
func grantParts(database string, g spec.Grant) (parts []managedPart) {
	on := "grant " + database + "." + g.Role + " on "
	whole := managedPart{
		remedy:    "to revoke it, keep the block with privileges = []",
		dependsOn: []string{"database " + database, "role " + g.Role, "schema " + database + "." + g.Schema},
	}
	switch g.On {
	case spec.OnDatabase:
		whole.title = on + "the database"
	case spec.OnSchema:
		whole.title = on + "schema " + g.Schema
	default:
		whole.title = on + "all " + g.On + " in " + g.Schema
	}
	if len(g.Objects) == 0 {
		return []managedPart{whole}
	}
	for _, object := range g.Objects {
		named := whole
		named.part = part{on + "some " + g.On + " in " + g.Schema, object}
		named.coveredBy = whole.title
		parts = append(parts, named)
	}
	return parts
}

// unmanagedParts returns the parts that before manages and that after leaves as they are, once for each title. It omits
// those that belong to an object which is itself in the result. before may be nil.
func unmanagedParts(before, after *spec.Cluster) (parts []managedPart) {
	if !before.HasObjects() || before == after {
		return nil
	}
	managed := map[part]bool{}
	settled := map[string]bool{} // settled has the titles that are dropped or in the result
	for _, p := range managedParts(after, nil) {
		managed[p.part] = true
	}
	for _, o := range after.Objects() {
		settled[o.Title] = o.Absent
	}
	for _, p := range managedParts(before, newNamesIn(after)) {
		isSettled := settled[p.title] || slices.ContainsFunc(p.dependsOn, func(title string) bool { return settled[title] })
		if !isSettled && !managed[p.part] && !managed[part{title: p.coveredBy}] {
			parts = append(parts, p)
			settled[p.title] = true
		}
	}
	return parts
}

// redeclared returns the titles of the objects that desired declares present, and that were absent in the last revision
// that declared them. It omits an object whose drop is still pending, because desired then prevents the drop, and one
// that takes the name through a rename. If a database returns from an undeclared copy, as after an extraction, its
// owner is omitted too.
func redeclared(rec *state.Record, desired *spec.Cluster) (titles []string) {
	if rec.Spec == nil || rec.Spec == desired {
		return nil
	}
	undecided := map[string]bool{}
	for _, o := range desired.Objects() {
		undecided[o.Title] = !o.Absent && !slices.Contains(rec.PendingObjects, o.Path)
	}
	for _, kind := range renameKinds(desired) {
		for _, b := range kind.blocks(desired) {
			if b.from != "" {
				delete(undecided, kind.prefix+b.name)
			}
		}
	}
	for _, db := range desired.Databases {
		isPresent := func(old spec.Database) bool {
			return old.Ensure != spec.Absent && (old.Name == db.Name || old.Name == db.RenamedFrom)
		}
		if db.RenamedFrom != "" && !slices.ContainsFunc(rec.Spec.Databases, isPresent) {
			delete(undecided, roleKind.prefix+db.Owner)
		}
	}
	maps.DeleteFunc(undecided, func(_ string, is bool) bool { return !is })
	for c := range revisionsBackward(rec) {
		if len(undecided) == 0 {
			break
		}
		for _, o := range c.Objects() {
			if undecided[o.Title] && o.Absent {
				titles = append(titles, o.Title)
			}
			delete(undecided, o.Title)
		}
	}
	return titles
}

// revisionsBackward yields the current spec, which must exist, and then the earlier ones from the newest.
func revisionsBackward(rec *state.Record) iter.Seq[*spec.Cluster] {
	return func(yield func(*spec.Cluster) bool) {
		if !yield(rec.Spec) {
			return
		}
		for r := range rec.RevisionsBackward() {
			if r.Number != rec.Revision && r.Spec != nil && !yield(r.Spec) {
				return
			}
		}
	}
}

// renameKind is a set of blocks that can have renamed_from and share a namespace.
type renameKind struct {
	// prefix turns the name of a block into its spec.Object.Title.
	prefix string
	blocks func(*spec.Cluster) []renameBlock
}

type renameBlock struct {
	name, from, path string
	absent           bool
}

var roleKind = renameKind{"role ", func(c *spec.Cluster) (blocks []renameBlock) {
	for _, r := range c.Roles {
		blocks = append(blocks, renameBlock{r.Name, r.RenamedFrom, spec.RolePath(r.Name), r.Ensure == spec.Absent})
	}
	return blocks
}}

var databaseKind = renameKind{"database ", func(c *spec.Cluster) (blocks []renameBlock) {
	for _, db := range c.Databases {
		blocks = append(blocks, renameBlock{db.Name, db.RenamedFrom, spec.DatabasePath(db.Name), db.Ensure == spec.Absent})
	}
	return blocks
}}

// schemaKind returns the schemas of a database, under its declared or its previous name.
func schemaKind(of spec.Database) renameKind {
	return renameKind{"schema " + of.Name + ".", func(c *spec.Cluster) (blocks []renameBlock) {
		for _, db := range c.Databases {
			if db.Name != of.Name && db.Name != of.RenamedFrom {
				continue
			}
			for _, s := range db.Schemas {
				blocks = append(blocks, renameBlock{s.Name, s.RenamedFrom, db.Path("schema", s.Name), s.Ensure == spec.Absent})
			}
		}
		return blocks
	}}
}

// renameKinds returns the roles, the databases, and the schemas of each database in c.
func renameKinds(c *spec.Cluster) []renameKind {
	kinds := []renameKind{roleKind, databaseKind}
	for _, db := range c.Databases {
		kinds = append(kinds, schemaKind(db))
	}
	return kinds
}

// revertedRenames rejects a spec that replaces the block of a renamed object with one for an earlier name of that object,
// unless the block declares the rename. Otherwise an empty object would be created, and clients would use it. A
// rename that has not happened can be withdrawn.
func revertedRenames(rec *state.Record, desired *spec.Cluster) (rejected []Blocker) {
	if rec.Spec == nil || rec.Spec == desired {
		return nil
	}
	for _, kind := range renameKinds(desired) {
		rejected = append(rejected, assumedRenames(rec, desired, kind)...)
	}
	desired, _ = withOppositeRenames(rec, desired)
	for _, kind := range renameKinds(desired) {
		// current has the names in the current spec, mentioned the new and previous names in desired, and added the
		// names that desired would create.
		current := map[string]bool{}
		mentioned := map[string]bool{}
		added := map[string]bool{}
		for _, b := range kind.blocks(rec.Spec) {
			current[b.name] = true
		}
		for _, b := range kind.blocks(desired) {
			mentioned[b.name] = true
			mentioned[b.from] = true
			added[b.name] = !b.absent && !current[b.name] && !current[b.from]
		}
		for _, removed := range kind.blocks(rec.Spec) {
			if removed.absent || mentioned[removed.name] {
				continue
			}
			earlier := kind.earlierNames(rec, removed.name)
			if i := slices.IndexFunc(earlier, func(name string) bool { return added[name] }); i >= 0 {
				title := kind.prefix + earlier[i]
				rejected = append(rejected, Blocker{
					Code: state.CodeUnsupportedChange, Object: title, Rejected: true,
					Reason: revertedRenameReason(rec, title, removed),
				})
			}
		}
	}
	return rejected
}

// revertedRenameReason returns why a spec cannot declare the object of a current block under an earlier title.
func revertedRenameReason(rec *state.Record, title string, current renameBlock) string {
	name := current.name
	switch {
	case current.waits(rec): // only its latest rename has not happened
		name = current.from
	case current.from != "" && slices.Contains(rec.PendingObjects, current.path):
		return fmt.Sprintf("%s may have been renamed to %s, and this spec would then create an empty one: try again when "+
			"the primary has reported the outcome, or add renamed_from = %[2]q to its block", title, name)
	}
	return fmt.Sprintf("%s was renamed to %s, and this spec would create an empty one: "+
		"to undo the rename, add renamed_from = %[2]q to its block", title, name)
}

// earlierNames returns the names that an object has had in the retained revisions, from the newest.
func (k renameKind) earlierNames(rec *state.Record, name string) (names []string) {
	for c := range revisionsBackward(rec) {
		blocks := k.blocks(c)
		if i := slices.IndexFunc(blocks, func(b renameBlock) bool { return b.name == name }); i >= 0 && blocks[i].from != "" {
			name = blocks[i].from
			names = append(names, name)
		}
	}
	return names
}
