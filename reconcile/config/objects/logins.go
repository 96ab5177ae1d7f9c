package objects

import (
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Logins returns the parts of the catalog that decide a login, as observed and as the plan's statements leave them. It
// disregards the statements that are still pending for the spec applied, which may be nil. The plan must be a result
// of Diff.
func (p Plan) Logins(applied *spec.Cluster) state.LoginChange {
	d := p.differ
	change := state.LoginChange{Before: d.observedRights(nil), Existing: p.existingObjects(applied)}
	if len(p.Statements) == 0 {
		return change
	}
	// An object without statements stays as it is, even if it differs from its block: the drift policy keeps that.
	changed := map[string]bool{}
	// redeclared has the objects whose blocks differ from applied. An object that is not pending has statements that
	// revert drift.
	redeclared := spec.PendingObjects(applied, d.Spec, nil)
	for _, s := range p.Statements {
		changed[s.Path] = !d.pending[s.Path] || slices.Contains(redeclared, s.Path)
	}
	after := d.observedRights(changed)
	for _, want := range d.Spec.Roles {
		path := spec.RolePath(want.Name)
		if !changed[path] || want.Ensure == spec.Absent {
			continue
		}
		name := d.role(want.Name)
		after.Roles[name] = d.declaredRights(want)
		_, exists := change.Before.Roles[name]
		onlyDrifted := exists && !slices.Contains(redeclared, path)
		if onlyDrifted {
			// ram reverts drift in any case, so that is no effect of this spec.
			change.Before.Roles[name] = d.declaredRights(want)
		}
	}
	for _, want := range d.Spec.Databases {
		d.changeDatabaseRights(after, want, changed)
	}
	// As in the statements, drops and renames come last.
	for _, want := range d.Spec.Roles {
		if want.Ensure == spec.Absent && changed[spec.RolePath(want.Name)] {
			dropRoleRights(after, want.Name, d.role(want.ReassignTo))
		}
	}
	for _, want := range d.Spec.Roles {
		if old := d.role(want.Name); old != want.Name && changed[spec.RolePath(want.Name)] {
			renameRoleRights(after, old, want.Name)
		}
	}
	change.After = &after
	return change
}

// observedRights returns the facts of the catalog that determine which roles can log in to which databases. It
// omits the grants that are revoked in cascade by the statements for the paths in changed.
func (d *differ) observedRights(changed map[string]bool) state.LoginRights {
	rights := state.LoginRights{Roles: map[string]state.RoleRights{}, Databases: map[string]state.DatabaseRights{}}
	inheritsAll := map[string]bool{}
	for _, r := range d.Catalog.Roles {
		role := state.RoleRights{
			Login: r.Login, Superuser: r.Superuser, Replication: r.Replication, NoConnections: r.ConnectionLimit == 0,
			CreateDB: r.CreateDB, CreateRole: r.CreateRole, BypassRLS: r.BypassRLS,
		}
		if r.ValidUntil != nil {
			role.ValidUntil = time.Unix(*r.ValidUntil, 0).UTC()
		}
		rights.Roles[r.Name] = role
		inheritsAll[r.Name] = r.Inherit
	}
	memberships := d.remainingMemberships(changed)
	// Several grantors can grant the same membership, which then has the options of all.
	settable := map[[2]string]bool{}
	for _, m := range memberships {
		settable[[2]string{m.Member, m.Role}] = settable[[2]string{m.Member, m.Role}] || m.Set
	}
	for _, m := range memberships {
		member := rights.Roles[m.Member]
		if m.Admin {
			member.Admin = append(member.Admin, m.Role)
		}
		if !settable[[2]string{m.Member, m.Role}] {
			member.NoSet = append(member.NoSet, m.Role)
		}
		member.MemberOf = append(member.MemberOf, m.Role)
		inherits := m.Inherit
		if d.major() < membershipOptionsVersion {
			inherits = inheritsAll[m.Member]
		}
		if inherits {
			member.Inherits = append(member.Inherits, m.Role)
		}
		rights.Roles[m.Member] = member
	}
	for _, db := range d.Catalog.Databases {
		rights.Databases[db.Name] = state.DatabaseRights{
			Owner: db.Owner, NoConnections: db.ConnectionLimit == 0, Connect: d.remainingConnect(db, changed),
		}
	}
	return rights
}

// declaredRights returns the rights of a role that matches its block, with observed role names. Those are the names
// before any rename. The memberships that PostgreSQL has granted automatically stay.
func (d *differ) declaredRights(want spec.Role) state.RoleRights {
	role := state.DeclaredRights(want).MapGroups(d.role)
	role.NewPassword = d.StalePasswords[want.Name]
	for _, m := range d.Catalog.Memberships {
		if m.Member != d.role(want.Name) {
			continue
		}
		// See grantMembership for a row that the automatic membership shares with a declared one.
		joinsCreatedRoles := d.major() >= membershipOptionsVersion && want.CreateRole
		mayShareRow := joinsCreatedRoles && m.Primary && m.Admin
		isListed := slices.ContainsFunc(want.MemberOf, func(name string) bool { return d.role(name) == m.Role })
		switch {
		case mayShareRow && isListed:
			role.Admin = append(role.Admin, m.Role)
		case m.automatic(want) && !slices.Contains(role.MemberOf, m.Role):
			role.MemberOf = append(role.MemberOf, m.Role)
			role.Admin = append(role.Admin, m.Role)
			role.NoSet = append(role.NoSet, m.Role)
		}
	}
	return role
}

// changeDatabaseRights applies the block of a database to rights. changed has the paths of the objects with statements.
// A new database is omitted, because it has no clients.
func (d *differ) changeDatabaseRights(rights state.LoginRights, want spec.Database, changed map[string]bool) {
	have, exists := d.Catalog.database(want)
	if !exists {
		return
	}
	db := rights.Databases[have.Name]
	name := have.Name
	if changed[spec.DatabasePath(want.Name)] {
		delete(rights.Databases, have.Name)
		if want.Ensure == spec.Absent {
			return
		}
		name = want.Name
		db.NoConnections = valueOr(want.ConnectionLimit, -1) == 0
		if want.Owner != "" {
			db = withOwner(db, d.role(want.Owner))
		}
	}
	connects := map[string]bool{} // by grantee; several blocks for one role are combined
	for _, g := range want.Grants {
		grantee := d.role(g.Role)
		if g.On == spec.OnDatabase && grantee != db.Owner && changed[want.Path("grant", g.Role)] {
			_, granted := privileges{}.with(g, d.major())["connect"]
			connects[grantee] = connects[grantee] || granted
		}
	}
	for grantee, granted := range connects {
		db.Connect = without(db.Connect, grantee)
		if granted {
			db.Connect = append(db.Connect, grantee)
		}
	}
	slices.Sort(db.Connect)
	rights.Databases[name] = db
}

// withOwner returns a database after ALTER DATABASE OWNER, which transfers the old owner's privileges.
func withOwner(db state.DatabaseRights, owner string) state.DatabaseRights {
	replaceAll(db.Connect, db.Owner, owner)
	db.Owner = owner
	return db
}

// dropRoleRights removes a role. heir receives its databases.
func dropRoleRights(rights state.LoginRights, name, heir string) {
	delete(rights.Roles, name)
	replaceGroup(rights, name, "")
	for database, db := range rights.Databases {
		if db.Owner == name {
			db = withOwner(db, heir)
		}
		db.Connect = without(db.Connect, name)
		rights.Databases[database] = db
	}
}

func renameRoleRights(rights state.LoginRights, from, to string) {
	rights.Roles[to] = rights.Roles[from]
	delete(rights.Roles, from)
	replaceGroup(rights, from, to)
	for database, db := range rights.Databases {
		replaceAll(db.Connect, from, to)
		if db.Owner == from {
			db.Owner = to
		}
		rights.Databases[database] = db
	}
}

// replaceGroup renames a role in all memberships, or ends them if to is empty.
func replaceGroup(rights state.LoginRights, from, to string) {
	for member, role := range rights.Roles {
		rights.Roles[member] = role.MapGroups(func(group string) string {
			if group == from {
				return to
			}
			return group
		})
	}
}

func without(names []string, name string) []string {
	return slices.DeleteFunc(names, func(other string) bool { return other == name })
}

func replaceAll(names []string, from, to string) {
	for i, name := range names {
		if name == from {
			names[i] = to
		}
	}
}
