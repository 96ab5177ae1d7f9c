package objects

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// VerifierPlaceholder stands for the SCRAM verifier in a statement that sets a password.
const VerifierPlaceholder = "'(sensitive)'"

type roles struct{}

type role struct {
	Name                                                                    string
	Login, Superuser, CreateDB, CreateRole, Replication, BypassRLS, Inherit bool
	ConnectionLimit                                                         int
	// ValidUntil is in seconds since 1970; nil for never.
	ValidUntil *int64
	Verifier   string
	Settings   []string
}

func (r role) objectName() string { return r.Name }

func (r role) hasMD5Password() bool { return strings.HasPrefix(r.Verifier, "md5") }

// dependency counts the objects of one database that refer to an absent role. Database is empty for shared objects.
type dependency struct {
	Role, Database string
	Owned          int
	// Groups has those that a block may concern. It is empty if the database cannot be read.
	Groups []ownedGroup
	// Grantees are the roles to which the role has granted privileges on objects of others.
	Grantees []struct{ Name string }
}

func (roles) observe(s *scope) []Query {
	absent := []string{}
	for _, r := range s.Spec.Roles {
		if r.Ensure == spec.Absent {
			absent = append(absent, r.Name)
		}
	}
	all := observeRoles(&s.Catalog.Roles)
	return []Query{all, {Into: &s.Catalog.Dependencies, Args: []any{absent}, SQL: `SELECT rolname AS role,
			coalesce(datname, '') AS database,
			count(*) FILTER (WHERE deptype = 'o' AND classid <> 'pg_default_acl'::regclass) AS owned
		FROM pg_authid r JOIN pg_shdepend ON refclassid = 'pg_authid'::regclass AND refobjid = r.oid
		LEFT JOIN pg_database d ON d.oid = dbid WHERE rolname = ANY($1::text[]::name[]) GROUP BY 1, 2 ORDER BY 1, 2`}}
}

// observeRoles returns the query for all roles.
func observeRoles(into *[]role) Query {
	return Query{Into: into, SQL: `SELECT rolname AS name, rolcanlogin AS login, rolsuper AS superuser,
			rolcreatedb AS createdb, rolcreaterole AS createrole, rolreplication AS replication, rolbypassrls AS bypassrls,
			rolinherit AS inherit, rolconnlimit AS connectionlimit, rolpassword AS verifier, setconfig AS settings,
			CASE WHEN rolvaliduntil < 'infinity' THEN extract(epoch FROM greatest(rolvaliduntil, 'epoch'))::bigint END AS validuntil
		FROM pg_authid r LEFT JOIN pg_db_role_setting ON setrole = r.oid AND setdatabase = 0 ORDER BY 1`}
}

// observeGrantees returns the query for Grantees. For shared objects it reads the ACLs of the databases, and otherwise
// those of the schemas, relations and functions in the current database.
func (d *dependency) observeGrantees() []Query {
	return []Query{{Into: &d.Grantees, Args: []any{d.Role, d.Database == ""}, SQL: `SELECT DISTINCT ` + granteeName + ` AS name
		FROM (SELECT datdba, datacl FROM pg_database WHERE $2
			UNION ALL SELECT nspowner, nspacl FROM pg_namespace WHERE NOT $2
			UNION ALL SELECT relowner, relacl FROM pg_class WHERE NOT $2
			UNION ALL SELECT proowner, proacl FROM pg_proc WHERE NOT $2) o(owner, acl), ` + explodedACL + `
		WHERE a.grantor <> owner AND a.grantor = (SELECT oid FROM pg_authid WHERE rolname = $1) ORDER BY 1`}}
}

// Verifier returns the stored password verifier of a declared role, or an empty string.
func (c *Catalog) Verifier(r spec.Role) string {
	have, _ := find(c.Roles, r.Name, r.RenamedFrom)
	return have.Verifier
}

// renamedRoles returns the previous names of the roles that have yet to be renamed, by their declared name.
func renamedRoles(in Input) map[string]string {
	old := map[string]string{}
	for _, r := range in.Spec.Roles {
		if r.RenamedFrom == "" {
			continue
		}
		if have, _ := find(in.Catalog.Roles, r.Name, r.RenamedFrom); have.Name == r.RenamedFrom {
			old[r.Name] = have.Name
		}
	}
	return old
}

func (roles) diff(s *scope) {
	observed := map[string]role{}
	known := map[string]bool{} // the roles that are not listed as undeclared
	for _, r := range s.Catalog.Roles {
		observed[r.Name] = r
		known[r.Name] = spec.ReservedRole(r.Name) || r.Name == s.server().Superuser
	}
	var present []spec.Role
	for _, want := range s.Spec.Roles {
		name, path := s.role(want.Name), spec.RolePath(want.Name)
		have, exists := observed[name]
		known[name] = true
		checkRename(s.differ, path, s.Catalog.Roles, want.Name, want.RenamedFrom)
		switch {
		case name == s.server().Superuser:
			s.conflict(path, "it is the bootstrap superuser, which ram needs")
		case want.Ensure == spec.Absent:
			if exists && s.mayDrop(path) {
				s.dropRole(want, have)
			}
		case !exists:
			s.warnOfNoRename(path, want.RenamedFrom)
			if s.emit(PhaseRoles, path, "CREATE ROLE %s%s", ident(name), roleOptions(want, role{Inherit: true, ConnectionLimit: -1})) {
				present = append(present, want)
			}
		default:
			present = append(present, want)
			if options := roleOptions(want, have); options != "" {
				s.emit(PhaseRoles, path, "ALTER ROLE %s%s", ident(name), options)
			}
		}
	}
	for _, want := range present { // after all roles exist, because a parameter can name one
		s.configureRole(want, observed[s.role(want.Name)])
	}
	listUndeclared(s.differ, s.Catalog.Roles, known, spec.RolePath)
	s.warnOfMD5Passwords()
}

// maxNamed limits the objects that one warning names.
const maxNamed = 5

// someOf lists up to maxNamed names, and counts the others.
func someOf(names []string) string {
	if len(names) <= maxNamed {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:maxNamed], ", "), len(names)-maxNamed)
}

// warnOfMD5Passwords names the roles, declared or not, that the poolers reject because they only use SCRAM.
func (s *scope) warnOfMD5Passwords() {
	if !s.Spec.EndpointIsPooled() {
		return
	}
	changes := map[string]bool{} // the roles whose password the plan replaces or drops, by their observed name
	for _, want := range s.Spec.Roles {
		changes[s.role(want.Name)] = want.Ensure == spec.Absent || s.StalePasswords[want.Name]
	}
	var names []string
	for _, have := range s.Catalog.Roles {
		mayUsePoolers := have.Login && !have.Superuser
		if mayUsePoolers && have.hasMD5Password() && !changes[have.Name] {
			names = append(names, have.Name)
		}
	}
	if len(names) > 0 {
		s.warn("pooler: roles whose password is an MD5 hash cannot log in through the poolers: %s; set each password "+
			"again, in clear text or as a SCRAM verifier", someOf(names))
	}
}

// configureRole adds the statements for the password, the parameters and the name of a role.
func (s *scope) configureRole(want spec.Role, have role) {
	name, path := s.role(want.Name), spec.RolePath(want.Name)
	if s.StalePasswords[want.Name] {
		set := s.statement(PhaseRoles, path, "ALTER ROLE %s PASSWORD %s", ident(name), VerifierPlaceholder)
		set.PasswordOf = want.Name
		set.Drift = false // a changed password file is indistinguishable from a manual change
		s.add(set)
	}
	s.diffSettings(PhaseRoles, path, "ROLE "+ident(name), want.Parameters, have.Settings)
	if name != want.Name {
		rename := s.statement(PhaseRenames, path, "ALTER ROLE %s RENAME TO %s", ident(name), ident(want.Name))
		rename.renames = true
		if have.hasMD5Password() && !s.StalePasswords[want.Name] {
			rename.Details = []string{"the rename clears the role's MD5 password"}
		}
		s.add(rename)
	}
}

// roleOptions returns the options of CREATE ROLE or ALTER ROLE that differ, each after a space.
func roleOptions(want spec.Role, have role) (options string) {
	for _, flag := range []struct {
		keyword    string
		want, have bool
	}{
		{"LOGIN", want.Login, have.Login},
		{"SUPERUSER", want.Superuser, have.Superuser},
		{"CREATEDB", want.CreateDB, have.CreateDB},
		{"CREATEROLE", want.CreateRole, have.CreateRole},
		{"REPLICATION", want.Replication, have.Replication},
		{"BYPASSRLS", want.BypassRLS, have.BypassRLS},
		{"INHERIT", valueOr(want.Inherit, true), have.Inherit},
	} {
		if flag.want && !flag.have {
			options += " " + flag.keyword
		} else if !flag.want && flag.have {
			options += " NO" + flag.keyword
		}
	}
	if limit := valueOr(want.ConnectionLimit, -1); limit != have.ConnectionLimit {
		options += fmt.Sprintf(" CONNECTION LIMIT %d", limit)
	}
	until, _ := time.Parse(time.RFC3339, want.ValidUntil)
	switch seconds := max(until.Unix(), 0); {
	case want.ValidUntil == "" && have.ValidUntil != nil:
		options += " VALID UNTIL 'infinity'" // it cannot become NULL again
	case want.ValidUntil != "" && valueOr(have.ValidUntil, -1) != seconds:
		options += " VALID UNTIL " + literal(time.Unix(seconds, 0).UTC().Format(time.RFC3339))
	}
	return options
}

// dropRole removes the role's dependencies in every database, and then the role. It never drops an object that the role
// owns; the spec must name a new owner. A superuser is not the default owner, because the role's views and SECURITY
// DEFINER functions would then run with superuser privileges.
//
// See https://www.postgresql.org/docs/current/role-removal.html.
func (s *scope) dropRole(want spec.Role, have role) {
	path, name := spec.RolePath(want.Name), ident(want.Name)
	var disown []Statement
	var details []string
	var needs []string // the blocks that drop the role's objects, or give them another owner
	for _, dep := range s.Catalog.Dependencies {
		dropped := func(db spec.Database) bool {
			return db.Name == dep.Database && db.Ensure == spec.Absent && s.pending[spec.DatabasePath(db.Name)]
		}
		if dep.Role != want.Name {
			continue
		}
		if slices.ContainsFunc(s.Spec.Databases, dropped) {
			// A database that this plan drops is gone before the role is.
			needs = append(needs, spec.DatabasePath(dep.Database))
			continue
		}
		owned, blocks := s.stillOwned(dep)
		needs = append(needs, blocks...)
		in := &scope{differ: s.differ, name: dep.Database}
		where := "in database " + dep.Database
		if dep.Database == "" {
			where = "among the databases and tablespaces"
		}
		if owned > 0 && want.ReassignTo == "" {
			s.obstacle(path, "the role owns %s %s; name their new owner with reassign_to", state.Count(owned, "object"), where)
			return
		}
		if owned > 0 {
			details = append(details, fmt.Sprintf("%s receives %s %s", want.ReassignTo, state.Count(owned, "object"), where))
		}
		if want.ReassignTo != "" {
			disown = append(disown, in.statement(PhaseDisown, path, "REASSIGN OWNED BY %s TO %s", name, ident(s.role(want.ReassignTo))))
		}
		for _, grantee := range dep.Grantees {
			details = append(details, fmt.Sprintf("%s loses the privileges that the role has granted %s", grantee.Name, where))
		}
		drop := in.statement(PhaseDisown, path, "DROP OWNED BY %s", name)
		drop.RequireNoObjectsOf = want.Name
		disown = append(disown, drop)
	}
	var members []string
	for _, m := range s.Catalog.Memberships {
		grantedByRole := m.Grantor == want.Name && s.major() >= membershipOptionsVersion
		if m.Role == want.Name || grantedByRole {
			details = append(details, fmt.Sprintf("%s loses its membership in %s", m.Member, m.Role))
			members = append(members, m.Member)
		}
	}
	if have.Login { // disable logins first, because a lock in any database can postpone the drop
		s.add(destructive(s.statement(PhaseLockOut, path, "ALTER ROLE %s NOLOGIN", name)))
	}
	for _, statement := range disown {
		// The members lose the role's privileges, so the statement waits for the grants that may replace them.
		statement.disinherits = members
		statement.Needs = slices.Clone(needs)
		statement.LocksTables = true
		s.add(destructive(statement))
	}
	drop := destructive(s.statement(PhaseDropRoles, path, "DROP ROLE %s", name), details...)
	// It is attempted only if the statements above have succeeded.
	drop.Needs = append([]string{path}, needs...)
	drop.disinherits = members
	s.add(drop)
}
