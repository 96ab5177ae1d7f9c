package objects

import (
	"slices"

	"github.com/ramhq/ram/spec"
)

// deposedGrantors returns the roles that lose the option to grant one privilege or membership, and so their grants.
// delegates maps each grantor to the roles to which it has given the option; "" stands for the owner or a superuser.
// declared has the roles to which the plan gives the option, or from which it revokes it.
//
// See https://www.postgresql.org/docs/current/sql-revoke.html.
func deposedGrantors(delegates map[string][]string, declared map[string]bool) []string {
	holders, remaining := []string{""}, map[string][]string{}
	for role, hasOption := range declared {
		if hasOption {
			holders = append(holders, role)
		}
	}
	for grantor, roles := range delegates {
		for _, role := range roles {
			if _, isDeclared := declared[role]; !isDeclared {
				remaining[grantor] = append(remaining[grantor], role)
			}
		}
	}
	holders = closure(remaining, holders)
	return slices.DeleteFunc(closure(delegates, []string{""}), func(r string) bool { return slices.Contains(holders, r) })
}

func (d *differ) droppedRoles(changed map[string]bool) (names []string) {
	for _, want := range d.Spec.Roles {
		if want.Ensure == spec.Absent && changed[spec.RolePath(want.Name)] {
			names = append(names, want.Name)
		}
	}
	return names
}

// remainingConnect returns the sorted grantees of CONNECT whose grantors keep their grant option after the statements
// for the paths in changed.
func (d *differ) remainingConnect(db database, changed map[string]bool) (grantees []string) {
	declared := map[string]bool{}
	for _, role := range d.droppedRoles(changed) {
		declared[role] = false
	}
	for _, want := range d.Spec.Databases {
		if want.Name != db.Name && want.RenamedFrom != db.Name {
			continue
		}
		for _, g := range want.Grants {
			if role := d.role(g.Role); g.On == spec.OnDatabase && changed[want.Path("grant", g.Role)] {
				declared[role] = declared[role] || privileges{}.with(g, d.major())["connect"]
			}
		}
		if want.Owner != "" {
			declared[d.role(want.Owner)] = true
		}
	}
	declared[db.Owner] = true // a new owner takes over its grants
	delegates := map[string][]string{"": {db.Owner}}
	for _, item := range db.Items {
		if item.Privilege == "connect" && item.Grantable {
			delegates[item.Grantor] = append(delegates[item.Grantor], item.Grantee)
		}
	}
	deposed := deposedGrantors(delegates, declared)
	for _, item := range db.Items {
		if item.Privilege == "connect" && !slices.Contains(deposed, item.Grantor) {
			grantees = append(grantees, item.Grantee)
		}
	}
	slices.Sort(grantees)
	return slices.Compact(grantees)
}

// remainingMemberships is like remainingConnect for memberships, which depend on their grantors from PostgreSQL 16 on.
func (d *differ) remainingMemberships(changed map[string]bool) []membership {
	deposed := map[string][]string{} // by granted role
	return slices.DeleteFunc(slices.Clone(d.Catalog.Memberships), func(m membership) bool {
		if m.Primary {
			return false
		}
		if _, known := deposed[m.Role]; !known {
			// DROP OWNED revokes the memberships that a role has granted, but not those that depend on them.
			deposed[m.Role] = append(d.deposedAdmins(m.Role, changed), d.droppedRoles(changed)...)
		}
		return slices.Contains(deposed[m.Role], m.Grantor)
	})
}

// deposedAdmins returns the members of a role that lose their ADMIN option.
func (d *differ) deposedAdmins(role string, changed map[string]bool) []string {
	delegates, declared := map[string][]string{}, map[string]bool{}
	for _, m := range d.Catalog.Memberships {
		if m.Role != role || !m.Admin {
			continue
		}
		if m.Primary {
			m.Grantor = ""
		}
		delegates[m.Grantor] = append(delegates[m.Grantor], m.Member)
		for _, want := range d.Spec.Roles {
			if d.role(want.Name) == m.Member && want.Ensure != spec.Absent && changed[spec.RolePath(want.Name)] {
				declared[m.Member] = slices.Contains(d.declaredRights(want).Admin, role)
			}
		}
	}
	return deposedGrantors(delegates, declared)
}
