package impact

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// rights is what a role can do as a result of its attributes and of all its direct and indirect memberships.
type rights struct {
	state.RoleRights
	// groups are the roles of which it is a member. It has the privileges of inherited, and can SET ROLE to settable.
	groups, inherited, settable []string
	// powers are the attributes and predefined roles that it has or can assume, and that override privileges. They are
	// sorted.
	powers []string
}

const superuser = "SUPERUSER"

// harmlessRoles are the predefined roles that are not powers. Any other, including one of a future release, is.
//
// See https://www.postgresql.org/docs/current/predefined-roles.html.
var harmlessRoles = append([]string{"pg_monitor", "pg_use_reserved_connections"}, partsOfMonitor...)

// partsOfMonitor are the roles of which pg_monitor is a member.
var partsOfMonitor = []string{"pg_read_all_settings", "pg_read_all_stats", "pg_stat_scan_tables"}

// rightsOf returns the rights of one of the roles.
func rightsOf(roles map[string]state.RoleRights, name string) rights {
	// reach returns the roles to which a chain of memberships leads, if follows is true for each of them.
	reach := func(follows func(member state.RoleRights, group string) bool) []string {
		found := []string{name}
		for i := 0; i < len(found); i++ {
			member := roles[found[i]]
			for _, group := range member.MemberOf {
				if follows(member, group) && !slices.Contains(found, group) {
					found = append(found, group)
				}
			}
		}
		return found
	}
	inherits := func(m state.RoleRights, group string) bool { return slices.Contains(m.Inherits, group) }
	sets := func(m state.RoleRights, group string) bool { return !slices.Contains(m.NoSet, group) }
	// With ADMIN, a member can grant itself the other options. With INHERIT, it owns the objects of the group, which for
	// a superuser may be the catalogs.
	uses := func(m state.RoleRights, group string) bool {
		return sets(m, group) || inherits(m, group) || slices.Contains(m.Admin, group)
	}
	r := rights{RoleRights: roles[name]}
	r.groups = reach(func(state.RoleRights, string) bool { return true })[1:]
	r.inherited = reach(inherits)[1:]
	r.settable = reach(sets)[1:]
	for _, role := range reach(uses) {
		// CREATEDB gives no access to existing data.
		r.powers = append(r.powers, missing(attributesOf(roles[role]), []string{"CREATEDB"})...)
		isPredefined := strings.HasPrefix(role, "pg_")
		if isPredefined && !slices.Contains(harmlessRoles, role) {
			r.powers = append(r.powers, role)
		}
	}
	r.powers = slices.Compact(slices.Sorted(slices.Values(r.powers)))
	return r
}

func (r rights) canBecomeSuperuser() bool { return slices.Contains(r.powers, superuser) }

// attributesOf returns the sorted names of the attributes that give a role a right.
func attributesOf(r state.RoleRights) (names []string) {
	for name, isSet := range map[string]bool{
		superuser: r.Superuser, "CREATEDB": r.CreateDB, "CREATEROLE": r.CreateRole, "REPLICATION": r.Replication,
		"BYPASSRLS": r.BypassRLS,
	} {
		if isSet {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// pairRights pairs the rights of each role in is with those that it has in was, under either name. after has the renames.
func pairRights(was, is map[string]state.RoleRights, after *spec.Cluster) (pairs []pair[rights]) {
	was = withNewNames(was, after)
	for _, name := range slices.Sorted(maps.Keys(is)) {
		if !spec.ReservedRole(name) {
			pairs = append(pairs, pair[rights]{Object: "role " + name, Was: rightsOf(was, name), Is: rightsOf(is, name)})
		}
	}
	return pairs
}

// withNewNames returns the roles after the renames in a spec, so that a rename appears to change no membership.
func withNewNames(roles map[string]state.RoleRights, after *spec.Cluster) map[string]state.RoleRights {
	newNames := map[string]string{}
	for _, r := range after.Roles {
		_, hasNewName := roles[r.Name]
		if r.RenamedFrom != "" && !hasNewName {
			newNames[r.RenamedFrom] = r.Name
		}
	}
	rename := func(name string) string { return cmp.Or(newNames[name], name) }
	renamed := make(map[string]state.RoleRights, len(roles))
	for name, role := range roles {
		renamed[rename(name)] = role.MapGroups(rename)
	}
	return renamed
}

// declaredRights pairs the rights that follow from the role blocks of two specs. A role whose block is removed stays as
// it is.
func declaredRights(before, after *spec.Cluster) []pair[rights] {
	was := map[string]state.RoleRights{pg.Superuser: {Superuser: true}}
	for _, r := range before.Roles {
		if r.Ensure != spec.Absent {
			was[r.Name] = state.DeclaredRights(r)
		}
	}
	is := withNewNames(was, after)
	for _, r := range after.Roles {
		if r.Ensure == spec.Absent {
			delete(is, r.Name)
			continue
		}
		is[r.Name] = state.DeclaredRights(r)
	}
	return pairRights(was, is, after)
}

// HasPowers reports whether one of the roles has or can assume an attribute or a predefined role that overrides
// privileges.
func HasPowers(roles map[string]state.RoleRights, name string) bool {
	return len(rightsOf(roles, name).powers) > 0
}

func (c *comparison) rights(pairs []pair[rights]) {
	for _, r := range pairs {
		if !r.Is.Superuser {
			lost := missing(attributesOf(r.Was.RoleRights), attributesOf(r.Is.RoleRights))
			c.addList(locksOut, r.Object, "takes away from "+r.Object+":", lost)
		}
		c.addList(locksOut, r.Object, "revokes or restricts the membership of "+r.Object+" in", lostGroups(r.Was, r.Is))
		switch {
		case r.Is.Superuser && !r.Was.Superuser:
			c.add(weakens, r.Object, "makes %s a superuser", r.Object)
		case r.Was.canBecomeSuperuser(): // it has had every power
		case r.Is.canBecomeSuperuser():
			c.add(weakens, r.Object, "lets %s become a superuser", r.Object)
		default:
			c.addList(weakens, r.Object, "gives "+r.Object+" the powers of", missing(r.Is.powers, r.Was.powers))
		}
	}
}

// lostGroups returns the sorted roles in which a membership ends, or loses an option.
func lostGroups(was, is rights) []string {
	lost := slices.Concat(missing(was.groups, is.groups), missing(was.inherited, is.inherited),
		missing(was.settable, is.settable), missing(was.Admin, is.Admin))
	if slices.Contains(lost, "pg_monitor") {
		// The catalogs also show its parts, which would make the same effect appear with two texts.
		lost = missing(lost, partsOfMonitor)
	}
	slices.Sort(lost)
	return slices.Compact(lost)
}
