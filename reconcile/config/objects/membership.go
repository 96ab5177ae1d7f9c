package objects

import (
	"slices"

	"github.com/ramhq/ram/spec"
)

// membershipOptionsVersion is the first major version with the options INHERIT and SET, and with one row for each grantor.
const membershipOptionsVersion = 16

// memberships manages the roles of which a declared role is a member. Other members of those roles are left alone.
type memberships struct{}

type membership struct {
	Role, Member, Grantor string
	Admin, Inherit, Set   bool
	// Primary marks the row that a superuser's GRANT and REVOKE affect.
	Primary bool
}

// observe reads all memberships. From PostgreSQL 16 on, a superuser grants as the bootstrap superuser, whose OID is 10.
func (memberships) observe(s *scope) []Query {
	options := `true AS inherit, true AS set, true AS "primary"`
	if s.major() >= membershipOptionsVersion {
		options = `inherit_option AS inherit, set_option AS set, grantor = 10 AS "primary"`
	}
	return []Query{{Into: &s.Catalog.Memberships, SQL: `SELECT pg_get_userbyid(roleid) AS role, pg_get_userbyid(member) AS member,
		pg_get_userbyid(grantor) AS grantor, admin_option AS admin, ` + options + ` FROM pg_auth_members ORDER BY 2, 1, 3`}}
}

// automatic reports whether the row looks like the membership that PostgreSQL gives a CREATEROLE role in each role that
// it creates.
func (m membership) automatic(member spec.Role) bool {
	adminOnly := m.Admin && !m.Inherit && !m.Set
	return member.CreateRole && m.Primary && adminOnly
}

// diff revokes the memberships of declared roles that no block declares or that another grantor has granted, and then
// grants the declared ones. Revocations normally run in a late phase, after the grants that may replace them.
func (memberships) diff(s *scope) {
	rows := map[string][]membership{} // by member
	graph := s.memberOf               // receives the observed and the declared memberships
	for _, m := range s.Catalog.Memberships {
		rows[m.Member] = append(rows[m.Member], m)
		graph[m.Member] = append(graph[m.Member], m.Role)
	}
	members := slices.DeleteFunc(slices.Clone(s.Spec.Roles), func(r spec.Role) bool { return r.Ensure == spec.Absent })
	for _, member := range members {
		for _, m := range member.AllMemberships() {
			graph[s.role(member.Name)] = append(graph[s.role(member.Name)], s.role(m.Name))
		}
	}
	for _, member := range members {
		for _, row := range rows[s.role(member.Name)] {
			declared := slices.ContainsFunc(member.AllMemberships(), func(m spec.Membership) bool { return s.role(m.Name) == row.Role })
			if (declared && row.Primary) || row.automatic(member) {
				continue
			}
			phase := PhaseRevokeMemberships
			if slices.Contains(closure(graph, []string{row.Role}), row.Member) {
				phase = PhaseRoles // PostgreSQL would reject a new membership as a cycle
			}
			revoke := s.statement(phase, spec.RolePath(member.Name), "REVOKE %s", s.revokeTarget(row))
			if phase == PhaseRevokeMemberships {
				// The statement then depends on those grants; see addNeeds.
				revoke.disinherits = []string{row.Member}
			}
			s.add(revoke)
		}
	}
	for _, member := range members {
		for _, want := range member.AllMemberships() {
			s.grantMembership(member, want, rows[s.role(member.Name)])
		}
	}
}

// revokeTarget returns the part of a REVOKE statement that selects one row. Without GRANTED BY, REVOKE succeeds but
// leaves the rows of other grantors.
func (s *scope) revokeTarget(row membership) string {
	target := ident(row.Role) + " FROM " + ident(row.Member)
	if !row.Primary {
		target += " GRANTED BY " + ident(row.Grantor)
	}
	if row.Admin && s.major() >= membershipOptionsVersion {
		target += " CASCADE"
	}
	return target
}

// grantMembership adds the statements that create a declared membership or correct its options. rows are the observed
// memberships of member.
func (s *scope) grantMembership(member spec.Role, want spec.Membership, rows []membership) {
	path := spec.RolePath(member.Name)
	granted := s.role(want.Name)
	var have membership
	i := slices.IndexFunc(rows, func(m membership) bool { return m.Role == granted && m.Primary })
	isMember := i >= 0
	if isMember {
		have = rows[i]
	}
	hasOptions := s.major() >= membershipOptionsVersion
	if hasOptions && member.CreateRole && slices.Contains(member.MemberOf, want.Name) {
		want.Admin = have.Admin // the automatic membership shares this row
	}
	if have.Admin && !want.Admin {
		s.emit(PhaseRevokeMemberships, path, "REVOKE ADMIN OPTION FOR %s", s.revokeTarget(have))
	}
	grant := "GRANT " + ident(granted) + " TO " + ident(s.role(member.Name))
	inherit := valueOr(want.Inherit, valueOr(member.Inherit, true))
	set := valueOr(want.Set, true)
	if !isMember {
		s.recordPrivilegeGain(path, s.role(member.Name))
	}
	lacksAdmin := want.Admin && !have.Admin
	missing := !isMember || lacksAdmin
	optionsDiffer := have.Inherit != inherit || have.Set != set
	switch {
	case hasOptions && (missing || optionsDiffer):
		// An unwanted ADMIN option is revoked by the statement above, in its later phase.
		s.emit(PhaseRoles, path, "%s WITH ADMIN %t, INHERIT %t, SET %t", grant, want.Admin || have.Admin, inherit, set)
	case missing && want.Admin:
		s.emit(PhaseRoles, path, "%s WITH ADMIN OPTION", grant)
	case missing:
		s.emit(PhaseRoles, path, "%s", grant)
	}
}

// closure returns the given roles and all that are reachable from them in a graph.
func closure(graph map[string][]string, from []string) (roles []string) {
	seen := map[string]bool{}
	for queue := slices.Clone(from); len(queue) > 0; queue = queue[1:] {
		if role := queue[0]; !seen[role] {
			seen[role] = true
			roles = append(roles, role)
			queue = append(queue, graph[role]...)
		}
	}
	return roles
}

// recordPrivilegeGain records that the statements of a pending object grant privileges to a role. Statements that revert drift
// are not recorded: the owner of a table can cause drift at any time, and could thereby postpone the statements that
// depend on the object (see addNeeds).
func (d *differ) recordPrivilegeGain(path, role string) {
	if d.pending[path] && !slices.Contains(d.gains[role], path) {
		d.gains[role] = append(d.gains[role], path)
	}
}

// addNeeds sets Statement.Needs for each statement that removes inherited privileges. The statement depends on the
// objects that may replace those privileges: objects that grant privileges to an affected role, or to a role from which
// an affected role inherits.
func (d *differ) addNeeds() {
	members := map[string][]string{}
	for member, roles := range d.memberOf {
		for _, role := range roles {
			members[role] = append(members[role], member)
		}
	}
	for i, s := range d.plan.Statements {
		if s.Drift || len(s.disinherits) == 0 {
			continue
		}
		affected := closure(members, s.disinherits)
		for _, role := range append(closure(d.memberOf, affected), spec.Public) {
			s.Needs = append(s.Needs, d.gains[role]...)
		}
		d.plan.Statements[i].Needs = slices.Compact(slices.Sorted(slices.Values(s.Needs)))
	}
}
