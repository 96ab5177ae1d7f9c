package impact

import (
	"slices"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// OfCatalog is like Of, but also uses the primary's catalogs, which may be nil. The first block for an object that
// exists is then a change of that object, and rights also pass through the roles that no block declares.
func OfCatalog(before, after *spec.Cluster, catalog *state.LoginChange) []Effect {
	if catalog == nil {
		return Of(before, after)
	}
	c := compare(withExisting(before, catalog.Existing), after)
	if catalog.After != nil {
		c.rights(pairRights(catalog.Before.Roles, catalog.After.Roles, after))
	}
	return c.effects
}

// withExisting returns a copy of a spec with further blocks.
func withExisting(c *spec.Cluster, existing state.ExistingObjects) *spec.Cluster {
	extended := *c
	extended.Roles = slices.Concat(c.Roles, existing.Roles)
	extended.Databases = slices.Clone(c.Databases)
	for _, found := range existing.Databases {
		i := slices.IndexFunc(c.Databases, func(db spec.Database) bool { return db.Name == found.Name })
		if i < 0 {
			extended.Databases = append(extended.Databases, found)
			continue
		}
		db := &extended.Databases[i]
		db.Extensions = slices.Concat(db.Extensions, found.Extensions)
		db.RoleSettings = slices.Concat(db.RoleSettings, found.RoleSettings)
		db.Grants = slices.Concat(db.Grants, found.Grants)
	}
	return &extended
}
