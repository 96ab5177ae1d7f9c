package lockout

import (
	"github.com/ramhq/ram/pg/hba"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// UnadmittedRoles returns the declared login roles that no line of the spec's hba admits, in the order of their blocks.
// It returns none for a nil spec, and if the drift policy keeps lines that were added manually.
func UnadmittedRoles(c *spec.Cluster) (names []string) {
	if c == nil || c.Drift.Keeps(spec.HBAPath, c.Postgres.Version) {
		return nil
	}
	declared := server{rights: &state.LoginRights{Roles: map[string]state.RoleRights{}}}
	for _, r := range c.Roles {
		declared.rights.Roles[r.Name] = state.DeclaredRights(r)
	}
	file := hba.Parse(c.Postgres.HBA, c.Postgres.Version)
	for _, r := range c.Roles {
		if !r.Login || r.Ensure == spec.Absent {
			continue
		}
		groups := declared.closure(r.Name, func(r state.RoleRights) []string { return r.MemberOf })
		if !file.MayAdmit(r.Name, groups) {
			names = append(names, r.Name)
		}
	}
	return names
}
