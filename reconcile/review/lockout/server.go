package lockout

import (
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/hba"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// server is one node as its clients find it once the cluster has converged to a spec.
type server struct {
	spec     *spec.Cluster
	node     spec.Node
	settings map[string]string
	// hba has the rules of PostgreSQL, and poolerHBA those of the node's poolers.
	hba, poolerHBA hba.File
	offersTLS      bool
	limits         limits
	// rights is nil if the catalogs are unknown.
	rights *state.LoginRights
}

// newServer returns the server of a node, without rights. kept is the drift that the node keeps now.
func newServer(c *spec.Cluster, poolers state.PoolerAdmission, n spec.Node, kept []state.Drift) server {
	lines := pgconf.EffectiveHBA(c, poolers)
	if c.Drift.Keeps(spec.HBAPath, c.Postgres.Version) {
		for _, drift := range kept {
			if drift.Where == pg.HBAFile {
				lines = append(lines, drift.Have)
			}
		}
	}
	major := c.Postgres.Version
	s := server{spec: c, node: n, settings: pgconf.SettingsFor(c, n), hba: hba.Parse(lines, major)}
	ssl, _ := pg.LookupSetting("ssl", major)
	s.offersTLS = c.ManagesTLS() || ssl.Equal(s.settings["ssl"], "on")
	s.poolerHBA = hba.Parse(poolerRules(s, poolers), major)
	s.limits = limitsOf(s)
	return s
}

// poolerEncryption returns the encryption of a pooler's connections to the server.
func (s server) poolerEncryption() pg.Encryption {
	if s.offersTLS {
		return pg.EncryptionTLS
	}
	return ""
}

// hasSameTLS reports whether two servers have the same certificates, CAs, protocols and ciphers.
func (s server) hasSameTLS(other server) bool {
	tlsSettings := func(s server) map[string]string {
		settings := maps.Clone(s.settings)
		maps.DeleteFunc(settings, func(name, _ string) bool { return !strings.HasPrefix(name, "ssl_") })
		return settings
	}
	return s.spec.Postgres.TLSCAFile == other.spec.Postgres.TLSCAFile && maps.Equal(tlsSettings(s), tlsSettings(other))
}

// poolerPort returns the port of a route through a pooler, or zero if the spec has none.
func (s server) poolerPort(route state.Route) int {
	switch {
	case s.spec.Pooler == nil:
		return 0
	case route == state.ViaReadPooler:
		return s.spec.Pooler.ReadPort
	}
	return s.spec.Pooler.Port
}

// match returns the lines of pg_hba.conf that may apply to a client.
func (s server) match(c hba.Client) []hba.Match {
	var groups []string
	if s.rights != nil {
		groups = s.closure(c.Role, func(r state.RoleRights) []string { return r.MemberOf })
	}
	return s.hba.Match(c, groups)
}

// closure returns a role and all roles that can be reached from it through parents. The rights must be known.
func (s server) closure(role string, parents func(state.RoleRights) []string) []string {
	roles := []string{role}
	for i := 0; i < len(roles); i++ {
		for _, parent := range parents(s.rights.Roles[roles[i]]) {
			if !slices.Contains(roles, parent) {
				roles = append(roles, parent)
			}
		}
	}
	return roles
}

// denial returns the outcome for a client that the catalogs do not let log in, whatever pg_hba.conf contains. It
// returns the zero outcome if they do, or are unknown.
//
// See https://www.postgresql.org/docs/current/role-attributes.html and
// https://www.postgresql.org/docs/current/ddl-priv.html.
func (s server) denial(kind state.ClientKind) outcome {
	if s.rights == nil {
		return outcome{}
	}
	c := kind.Client
	roleObject, databaseObject := "role "+c.Role, "database "+c.Database
	role, hasRole := s.rights.Roles[c.Role]
	db, hasDatabase := s.rights.Databases[c.Database]
	switch {
	case !hasRole:
		return outcome{lockedOut, roleObject, "the role is dropped or renamed"}
	case !role.Login:
		return outcome{lockedOut, roleObject, "the role loses LOGIN"}
	case c.Database != "" && !hasDatabase:
		return outcome{lockedOut, databaseObject, "the database is dropped or renamed"}
	case kind.Route != "" && s.canBecomeSuperuser(c.Role):
		return outcome{lockedOut, roleObject, "poolers reject a role that is or can become a superuser"}
	case role.Superuser:
		return outcome{} // the remaining checks do not apply to superusers
	case c.Replication && !role.Replication:
		return outcome{lockedOut, roleObject, "the role loses REPLICATION"}
	case c.Database != "" && !s.mayConnect(c.Role, db):
		return outcome{lockedOut, databaseObject, "the role loses the privilege CONNECT"}
	case c.Replication:
		return outcome{} // connection limits count only ordinary sessions
	case role.NoConnections:
		return outcome{lockedOut, roleObject, "the connection limit of the role becomes 0"}
	case db.NoConnections:
		return outcome{lockedOut, databaseObject, "the connection limit of the database becomes 0"}
	}
	return outcome{}
}

func (s server) canBecomeSuperuser(role string) bool {
	groups := s.closure(role, func(r state.RoleRights) []string { return r.MemberOf })
	return slices.ContainsFunc(groups, func(group string) bool { return s.rights.Roles[group].Superuser })
}

func (s server) mayConnect(role string, db state.DatabaseRights) bool {
	grantees := s.closure(role, func(r state.RoleRights) []string { return r.Inherits })
	if slices.Contains(grantees, db.Owner) {
		grantees = append(grantees, "pg_database_owner")
	}
	grantees = append(grantees, spec.Public)
	return slices.ContainsFunc(grantees, func(grantee string) bool { return slices.Contains(db.Connect, grantee) })
}
