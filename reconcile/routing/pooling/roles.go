package pooling

import (
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// MayRoute reports whether a declared role can log in to a pooler with its password. Like LoginFunction, it
// excludes superusers and their members, because pg_hba.conf sees only the pooler's address.
func MayRoute(c *spec.Cluster, r spec.Role) bool {
	return r.Login && r.HasPassword() && !reachesSuperuser(c, r, map[string]bool{})
}

func reachesSuperuser(c *spec.Cluster, r spec.Role, visited map[string]bool) bool {
	if r.Superuser || r.Name == pg.Superuser || r.Name == pg.OwnSuperuser {
		return true
	}
	if visited[r.Name] {
		return false
	}
	visited[r.Name] = true
	return slices.ContainsFunc(r.AllMemberships(), func(m spec.Membership) bool {
		granted := spec.Role{Name: m.Name}
		if i := slices.IndexFunc(c.Roles, func(r spec.Role) bool { return r.Name == m.Name }); i >= 0 {
			granted = c.Roles[i]
		}
		return reachesSuperuser(c, granted, visited)
	})
}
