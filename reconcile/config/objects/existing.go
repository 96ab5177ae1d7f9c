package objects

import (
	"slices"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// existingObjects returns state.LoginChange.Existing. applied is the previous spec, or nil.
func (p Plan) existingObjects(applied *spec.Cluster) (existing state.ExistingObjects) {
	d := p.differ
	declared := map[string]bool{}
	for _, o := range applied.Objects() {
		declared[o.Path] = true
	}
	for _, o := range d.Spec.Objects() {
		// The effects of a drop do not depend on the object's state.
		declared[o.Path] = declared[o.Path] || o.Absent
	}
	im := importer{c: d.Spec, catalog: d.Catalog}
	existing.Roles = firstBlocks(d.Spec.Roles, declared, func(r spec.Role) string { return spec.RolePath(r.Name) }, im.foundRole)
	for _, want := range d.Spec.Databases {
		have := d.Catalog.Contents[want.Name]
		found, exists := im.foundDatabase(want).(spec.Database)
		wasRead := exists && have != nil
		if !wasRead {
			continue
		}
		found.Schemas = firstBlocks(want.Schemas, declared,
			func(s spec.Schema) string { return want.Path("schema", s.Name) }, have.foundSchema)
		found.Extensions = firstBlocks(want.Extensions, declared,
			func(e spec.Extension) string { return want.Path("extension", e.Name) }, have.foundExtension)
		found.Publications = firstBlocks(want.Publications, declared,
			func(p spec.Publication) string { return want.Path("publication", p.Name) }, have.foundPublication)
		found.RoleSettings = firstBlocks(want.RoleSettings, declared,
			func(s spec.RoleSettings) string { return want.Path("role_settings", s.Name) }, have.foundRoleSettings)
		// A grant block that needs no statement describes the present privileges.
		found.Grants = slices.DeleteFunc(slices.Clone(want.Grants), func(g spec.Grant) bool {
			path := want.Path("grant", g.Role)
			return declared[path] || d.unfinished[path]
		})
		contents := len(found.Schemas) + len(found.Extensions) + len(found.Publications) + len(found.RoleSettings)
		isFirstBlock := !declared[spec.DatabasePath(want.Name)]
		containsFirstBlocks := contents+len(found.Grants) > 0
		if isFirstBlock || containsFirstBlocks {
			existing.Databases = append(existing.Databases, found)
		}
	}
	return existing
}

// firstBlocks returns the results of found for the blocks whose paths are not declared, and whose objects exist.
func firstBlocks[T any](blocks []T, declared map[string]bool, path func(T) string, found func(T) any) (existing []T) {
	for _, want := range blocks {
		if declared[path(want)] {
			continue
		}
		if block, exists := found(want).(T); exists {
			existing = append(existing, block)
		}
	}
	return existing
}
