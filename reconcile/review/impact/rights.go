package impact

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"unicode"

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
func pairRights(was, is map[string]state.RoleRights, after *spec.Cluster) (pairs []Pair[rights]) {
	was = withNewNames(was, after)
	for _, name := range slices.Sorted(maps.Keys(is)) {
		if !spec.ReservedRole(name) {
			pairs = append(pairs, Pair[rights]{Object: "role " + name, Was: rightsOf(was, name), Is: rightsOf(is, name)})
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
func declaredRights(before, after *spec.Cluster) []Pair[rights] {
	was := map[string]state.RoleRights{pg.Superuser: {Superuser: true}}
	blocks := map[string]spec.Role{}
	for _, r := range before.Roles {
		if r.Ensure != spec.Absent {
			was[r.Name] = state.DeclaredRights(r)
			blocks[r.Name] = r
		}
	}
	is := withNewNames(was, after)
	for _, r := range after.Roles {
		if r.Ensure == spec.Absent {
			delete(is, r.Name)
			continue
		}
		earlier, isDeclared := blocks[r.Name]
		if !isDeclared {
			earlier = blocks[r.RenamedFrom]
		}
		declared := state.DeclaredRights(r)
		declared.NewPassword = changesPassword(earlier, r)
		is[r.Name] = declared
	}
	return pairRights(was, is, after)
}

func changesPassword(was, is spec.Role) bool {
	return overwrites(was.Password, is.Password) || overwrites(was.PasswordFile, is.PasswordFile)
}

const (
	membershipPaths = "role.member_of role.membership role.membership.admin role.membership.inherit role.membership.set"
	powerPaths      = "role.superuser role.createrole role.replication role.bypassrls " + membershipPaths
	gainsPower      = "a role gains a power"
)

var rightsRules = Table[rights]{
	Pairs: declaredRights,
	Rules: []Rule[rights]{
		{
			Paths:  "role.superuser role.createdb role.createrole role.replication role.bypassrls",
			Impact: spec.ImpactLockout, When: "turned off",
			Effect: func(c Change[rights]) string {
				if c.Is.Superuser {
					return ""
				}
				return listIf(missing(attributesOf(c.Was.RoleRights), attributesOf(c.Is.RoleRights)),
					"takes away from %s: %s", c.Object)
			},
		},
		{
			Paths: membershipPaths + " role.inherit", Impact: spec.ImpactLockout, When: "a membership or its option is removed",
			Effect: func(c Change[rights]) string {
				lost := slices.Concat(missing(c.Was.groups, c.Is.groups), missing(c.Was.inherited, c.Is.inherited),
					missing(c.Was.settable, c.Is.settable), missing(c.Was.Admin, c.Is.Admin))
				if slices.Contains(lost, "pg_monitor") {
					// The catalogs also show its parts, which would make the same effect appear with two texts.
					lost = missing(lost, partsOfMonitor)
				}
				slices.Sort(lost)
				return listIf(slices.Compact(lost), "revokes or restricts the membership of %s in %s", c.Object)
			},
		},
		{
			Paths: powerPaths, Impact: spec.ImpactWeaken, When: gainsPower,
			Effect: func(c Change[rights]) string {
				switch {
				case c.Is.Superuser && !c.Was.Superuser:
					return "makes " + c.Object + " a superuser"
				case c.Was.canBecomeSuperuser(): // it has had every power
					return ""
				case c.Is.canBecomeSuperuser():
					return "lets " + c.Object + " become a superuser"
				}
				return listIf(missing(c.Is.powers, c.Was.powers), "gives %s the powers of %s", c.Object)
			},
		},
		{
			Paths: "role.login", Impact: spec.ImpactWeaken, When: "turned on for a role with a power",
			Effect: func(c Change[rights]) string {
				keepsPower := len(c.Was.powers) > 0 && len(c.Is.powers) > 0
				gainsLogin := c.Is.Login && !c.Was.Login
				if !keepsPower || !gainsLogin {
					return ""
				}
				return listIf(c.Is.powers, "lets %s log in, with the powers of %s", c.Object)
			},
		},
		{
			Paths: "role.password role.password_file", Impact: spec.ImpactWeaken, When: "changed for a role with a power",
			Effect: func(c Change[rights]) string {
				keepsPower := len(c.Was.powers) > 0 && len(c.Is.powers) > 0
				logsInWithNewPassword := c.Is.Login && c.Is.NewPassword
				switch {
				case !keepsPower || !logsInWithNewPassword:
					return ""
				case c.Is.canBecomeSuperuser():
					return "sets the password of " + c.Object + ", which is or can become a superuser"
				}
				return listIf(c.Is.powers, "sets the password of %s, which has the powers of %s", c.Object)
			},
		},
		{
			Paths: membershipPaths, Impact: spec.ImpactWeaken, When: "a role joins a group that hba trusts",
			Effect: func(c Change[rights]) string {
				isUntrusted := func(group string) bool { return !c.Is.Login || !trustsGroup(c.After, group) }
				joined := slices.DeleteFunc(slices.Clone(missing(c.Is.groups, c.Was.groups)), isUntrusted)
				return listIf(joined, "admits %s from other hosts without authentication, as a member of %s", c.Object)
			},
		},
	},
}

// trustsGroup reports whether a line of hba admits the members of a group from other hosts without authentication.
func trustsGroup(c *spec.Cluster, group string) bool {
	isSeparator := func(r rune) bool { return r == ',' || unicode.IsSpace(r) }
	return slices.ContainsFunc(c.Postgres.HBA, func(line string) bool {
		tokens := strings.FieldsFunc(strings.ReplaceAll(line, `"`, ""), isSeparator)
		return pg.TrustsNetwork(line, c.Postgres.Version) && slices.Contains(tokens, "+"+group)
	})
}
