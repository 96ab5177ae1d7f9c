package objects

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// maxFound limits state.Drift.Found, in bytes, because reverted drift is part of the cluster state.
const maxFound = 4 << 10

// addFound records the observed state of the object in each statement that reverts drift.
func (d *differ) addFound(lists ...[]Statement) {
	drifted := map[string][]*Statement{}
	for _, list := range lists {
		for i, s := range list {
			if s.Drift {
				drifted[s.Path] = append(drifted[s.Path], &list[i])
			}
		}
	}
	if len(drifted) == 0 {
		return
	}
	// record stores the result of found in the statements for path, unless it is too large. found returns nil for a dropped
	// object, and the declaration itself if no block can describe the change.
	record := func(path string, declared any, found func() any) {
		if drifted[path] == nil {
			return
		}
		was, _ := json.Marshal(declared)
		is, _ := json.Marshal(found())
		have := describeFound(was, is)
		for _, s := range drifted[path] {
			s.have = have
			if len(is) <= maxFound && string(is) != string(was) {
				s.found = string(is)
			}
		}
		delete(drifted, path)
	}
	im := importer{c: d.Spec, catalog: d.Catalog}
	for _, r := range d.Spec.Roles {
		// A found block has no password, so the comparison omits it. Accept keeps the declared one.
		r.Password, r.PasswordFile = "", ""
		record(spec.RolePath(r.Name), r, func() any { return im.foundRole(r) })
	}
	for _, db := range d.Spec.Databases {
		// The inner blocks are separate objects, and are recorded below.
		own := db.WithContentsOf(spec.Database{})
		record(spec.DatabasePath(db.Name), own, func() any { return im.foundDatabase(own) })
		have := cmp.Or(d.Catalog.Contents[db.Name], &contents{})
		for _, s := range db.Schemas {
			record(db.Path("schema", s.Name), s, func() any { return have.foundSchema(s) })
		}
		for _, e := range db.Extensions {
			record(db.Path("extension", e.Name), e, func() any { return have.foundExtension(e) })
		}
		for _, p := range db.Publications {
			record(db.Path("publication", p.Name), p, func() any { return have.foundPublication(p) })
		}
		for _, s := range db.RoleSettings {
			record(db.Path("role_settings", s.Name), s, func() any { return have.foundRoleSettings(s) })
		}
		for _, g := range db.Grants {
			if path := db.Path("grant", g.Role); drifted[path] != nil {
				blocks := slices.DeleteFunc(slices.Clone(db.Grants), func(other spec.Grant) bool { return other.Role != g.Role })
				record(path, blocks, func() any { return im.foundGrants(have, blocks) })
			}
		}
	}
}

// ifManaged returns the observed value of an attribute, or "" if the block omits the attribute and so leaves it
// unmanaged.
func ifManaged(declared, observed string) string {
	if declared == "" {
		return ""
	}
	return observed
}

// foundParameters returns the observed values of the declared parameters. Those that are unchanged keep their
// declared spelling.
func foundParameters(declared map[string]string, config []string) map[string]string {
	found := importSettings(config)
	maps.DeleteFunc(found, func(name, _ string) bool { return !declares(declared, name) })
	for key, value := range declared {
		name := strings.ToLower(key)
		if have, exists := found[name]; exists && settingValue(name, have) == settingValue(name, value) {
			delete(found, name)
			found[key] = value
		}
	}
	return found
}

func (im *importer) foundRole(want spec.Role) any {
	have, exists := find(im.catalog.Roles, want.Name, "")
	if !exists {
		return nil
	}
	block := have.block()
	block.Ensure = want.Ensure
	block.RenamedFrom = want.RenamedFrom
	block.Parameters = foundParameters(want.Parameters, have.Settings)
	im.memberships(&block, func(string) bool { return true })
	if slices.Equal(block.MemberOf, slices.Sorted(slices.Values(want.MemberOf))) {
		block.MemberOf = want.MemberOf // keep the declared order
	}
	return block
}

func (im *importer) foundDatabase(want spec.Database) any {
	have, exists := find(im.catalog.Databases, want.Name, "")
	if !exists {
		return nil
	}
	want.Owner = ifManaged(want.Owner, have.Owner)
	want.ConnectionLimit = unless(have.ConnectionLimit, -1)
	want.Parameters = foundParameters(want.Parameters, have.Settings)
	return want
}

func (c *contents) foundSchema(want spec.Schema) any {
	have, exists := find(c.Schemas, want.Name, "")
	if !exists {
		return nil
	}
	want.Owner = ifManaged(want.Owner, have.Owner)
	return want
}

func (c *contents) foundExtension(want spec.Extension) any {
	have, exists := find(c.Extensions, want.Name, "")
	if !exists {
		return nil
	}
	want.Version = ifManaged(want.Version, have.Version)
	want.Schema = ifManaged(want.Schema, have.Schema)
	return want
}

func (c *contents) foundPublication(want spec.Publication) any {
	have, exists := find(c.Publications, want.Name, "")
	if !exists {
		return nil
	}
	block := have.block()
	for _, qualified := range want.Tables {
		if schema, name, _ := strings.Cut(qualified, "."); !slices.Contains(c.Tables, tableName{schema, name}) {
			block.Tables = append(block.Tables, qualified) // it is yet to be created
		}
	}
	return block
}

func (c *contents) foundRoleSettings(want spec.RoleSettings) any {
	have, _ := find(c.RoleSettings, want.Name, "")
	want.Parameters = foundParameters(want.Parameters, have.Settings)
	return want
}

// foundGrants returns the grant blocks of one role with the observed privileges. It returns the declared blocks
// unchanged if no block can describe the privileges.
func (im *importer) foundGrants(have *contents, declared []spec.Grant) (blocks []spec.Grant) {
	role := declared[0].Role
	if _, exists := find(im.catalog.Roles, role, ""); !exists && role != spec.Public {
		return nil
	}
	for i, g := range declared {
		sameTarget := func(other spec.Grant) bool { return other.On == g.On && other.Schema == g.Schema }
		_, schemaExists := find(have.Schemas, g.Schema, "")
		targetExists := schemaExists || g.On == spec.OnDatabase
		handled := slices.ContainsFunc(declared[:i], sameTarget) // together with the first block of its target
		if !targetExists || handled {
			continue
		}
		ofTarget := slices.DeleteFunc(slices.Clone(declared), func(other spec.Grant) bool { return !sameTarget(other) })
		found, ok := im.foundTarget(have, ofTarget)
		if !ok {
			return declared
		}
		blocks = append(blocks, found...)
	}
	return blocks
}

// foundTarget is foundGrants for the blocks of one target, and reports whether blocks can describe the privileges. It
// names the objects that differ, so that a manual grant is never extended to other objects.
func (im *importer) foundTarget(have *contents, declared []spec.Grant) (blocks []spec.Grant, ok bool) {
	t := target{role: declared[0].Role, on: declared[0].On, schema: declared[0].Schema}
	for _, g := range declared {
		t.add(g, im.c.Postgres.Version)
	}
	var differing []aclGroup
	changed := map[string]bool{}
	for _, s := range t.statements(have.ACLs) {
		differing = append(differing, s.groups...)
	}
	if len(differing) == 0 {
		return declared, true
	}
	for _, g := range differing {
		if g.grantedByOthers(t.role) {
			return nil, false
		}
		for _, name := range g.Names {
			changed[plainName(name)] = true
		}
	}
	// The declared blocks remain for the unchanged objects.
	for _, g := range declared {
		coversAll := len(g.Objects) == 0
		g.Objects = slices.DeleteFunc(slices.Clone(g.Objects), func(name string) bool { return changed[name] })
		if g.OnContents() && (coversAll || len(g.Objects) > 0) {
			blocks = append(blocks, g)
		}
	}
	return append(blocks, im.grantBlocks(t.role, differing)...), true
}

// Accept changes the blocks of c to match the observed state of the drifted object in d, and reports whether it
// succeeded. It copies each slice before changing it, so c may be a shallow copy. Functions such as foundRole return
// the block that would declare an object as it is observed.
func Accept(c *spec.Cluster, d state.Drift) bool {
	if d.Found == "" {
		return false
	}
	ok := true
	c.Roles = replace(c.Roles, d, &ok, func(r spec.Role) string { return spec.RolePath(r.Name) }, func(found *spec.Role, r spec.Role) {
		found.Password, found.PasswordFile = r.Password, r.PasswordFile
	})
	c.Databases = replace(c.Databases, d, &ok, func(db spec.Database) string { return spec.DatabasePath(db.Name) },
		func(found *spec.Database, db spec.Database) { *found = found.WithContentsOf(db) })
	for i := range c.Databases {
		db := &c.Databases[i]
		db.Schemas = replace(db.Schemas, d, &ok, func(s spec.Schema) string { return db.Path("schema", s.Name) }, nil)
		db.Extensions = replace(db.Extensions, d, &ok, func(e spec.Extension) string { return db.Path("extension", e.Name) }, nil)
		db.Publications = replace(db.Publications, d, &ok, func(p spec.Publication) string { return db.Path("publication", p.Name) }, nil)
		db.RoleSettings = replace(db.RoleSettings, d, &ok,
			func(s spec.RoleSettings) string { return db.Path("role_settings", s.Name) }, nil)
		changed := func(g spec.Grant) bool { return db.Path("grant", g.Role) == d.Path }
		if first := slices.IndexFunc(db.Grants, changed); first >= 0 {
			var found []spec.Grant
			if json.Unmarshal([]byte(d.Found), &found) != nil {
				return false
			}
			db.Grants = slices.Insert(slices.DeleteFunc(slices.Clone(db.Grants), changed), first, found...)
		}
	}
	return ok
}

// replace returns a copy of blocks in which the block with the path of d is replaced by d.Found, or removed if the
// object was dropped. keep, if not nil, copies the attributes that d.Found omits. replace clears *ok if d.Found cannot
// be decoded.
func replace[T any](blocks []T, d state.Drift, ok *bool, path func(T) string, keep func(found *T, declared T)) []T {
	blocks = slices.Clone(blocks)
	i := slices.IndexFunc(blocks, func(block T) bool { return path(block) == d.Path })
	var found *T
	switch {
	case i < 0:
	case json.Unmarshal([]byte(d.Found), &found) != nil:
		*ok = false
	case found == nil:
		return slices.Delete(blocks, i, i+1)
	default:
		if keep != nil {
			keep(found, blocks[i])
		}
		blocks[i] = *found
	}
	return blocks
}
