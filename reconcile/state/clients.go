package state

import (
	"cmp"
	"maps"
	"time"

	"github.com/ramhq/ram/pg/hba"
	"github.com/ramhq/ram/spec"
)

// MaxClientKinds limits the kinds of session that a node stores for its server, and again for its poolers.
const MaxClientKinds = 500

// Route is the way in which a client reaches PostgreSQL. The zero value is a direct connection.
type Route string

// The routes through ram's poolers.
const (
	ViaPooler     Route = "pooler"
	ViaReadPooler Route = "read_pooler"
)

// PoolerAdmission is the rule by which ram's poolers admit a client that has the password of a role.
type PoolerAdmission string

const (
	// AdmitAny admits it from any address and to any database, as the poolers of ram 0.1 did. A cluster that
	// began with that release keeps this rule until its next revision.
	AdmitAny PoolerAdmission = ""
	// AdmitByHBA admits it only if the spec's hba does.
	AdmitByHBA PoolerAdmission = "hba"
)

// PoolerIgnoresHBA is the code of a node whose poolers keep AdmitAny until the next revision, or until their supervisor
// is replaced.
const PoolerIgnoresHBA ConditionCode = "pooler_ignores_hba"

// PoolerAdmissionFor returns Record.PoolerAdmission after a spec is accepted as a new revision. An upgrade of ramd alone
// does not change the rule, because only a plan announces which clients are locked out.
func PoolerAdmissionFor(c *spec.Cluster) PoolerAdmission {
	if !c.EndpointIsPooled() {
		return AdmitAny
	}
	return AdmitByHBA
}

// ClientKind is what sessions have in common if the same rules admit them.
type ClientKind struct {
	// Client describes the connection to the server or, with a Route, to the pooler.
	Client hba.Client `json:"client"`
	Route  Route      `json:"route,omitempty"`
}

// SeenClient is a kind of session that a node has recently seen.
type SeenClient struct {
	Kind ClientKind `json:"kind"`
	// Sessions is the number of sessions now.
	Sessions int `json:"sessions,omitempty"`
	// Ago is the time since the latest sample with such a session.
	Ago time.Duration `json:"ago_ns,omitempty"`
}

// SeenClients are the recent clients of a node's server and poolers. They exist only in the memory of the node's ramd,
// and are sent only for a host check, so they cause neither Raft entries nor plans.
type SeenClients struct {
	Clients []SeenClient `json:"clients,omitempty"`
	// Period is how far back the samples reach.
	Period time.Duration `json:"period_ns,omitempty"`
	// PoolerAddress is the source address of the poolers' connections to PostgreSQL; empty if none has been seen.
	PoolerAddress string `json:"pooler_address,omitempty"`
	// Problem is why clients that are connected now may be missing; empty if none is.
	Problem string `json:"problem,omitempty"`
	// Peaks are the highest numbers in any sample of the period.
	Peaks SessionCounts `json:"peaks,omitzero"`
}

// SessionCounts are the numbers of sessions that count toward each connection limit.
type SessionCounts struct {
	// Server is the number of the applications' sessions on a server. Roles and Databases divide it by name.
	Server    int            `json:"server,omitempty"`
	Roles     map[string]int `json:"roles,omitempty"`
	Databases map[string]int `json:"databases,omitempty"`
	// Pooler is the number of clients of the pooler that has the most.
	Pooler int `json:"pooler,omitempty"`
}

// Max returns the higher of each pair of numbers. It modifies neither argument.
func (c SessionCounts) Max(other SessionCounts) SessionCounts {
	maxByName := func(a, b map[string]int) map[string]int {
		higher := map[string]int{}
		maps.Copy(higher, a)
		for name, count := range b {
			higher[name] = max(higher[name], count)
		}
		return higher
	}
	return SessionCounts{
		Server: max(c.Server, other.Server), Pooler: max(c.Pooler, other.Pooler),
		Roles: maxByName(c.Roles, other.Roles), Databases: maxByName(c.Databases, other.Databases),
	}
}

// LoginChange is the effect of a spec on the catalogs that decide a login.
type LoginChange struct {
	Before LoginRights `json:"before"`
	// After is nil if no statement has to be executed for the spec.
	After *LoginRights `json:"after,omitempty"`
	// Existing describes the objects that exist, and that the spec is the first to declare.
	Existing ExistingObjects `json:"existing,omitzero"`
}

// ExistingObjects has the blocks that would declare objects as they are in the catalogs, without passwords.
type ExistingObjects struct {
	Roles []spec.Role `json:"roles,omitempty"`
	// Databases also has a database that is already declared, if it contains such objects.
	Databases []spec.Database `json:"databases,omitempty"`
}

// LoginRights has all roles and databases of a server, by name.
type LoginRights struct {
	Roles     map[string]RoleRights     `json:"roles"`
	Databases map[string]DatabaseRights `json:"databases"`
}

// RoleRights are the properties of a role that decide a login, and its powers.
type RoleRights struct {
	Login       bool `json:"login,omitempty"`
	Superuser   bool `json:"superuser,omitempty"`
	Replication bool `json:"replication,omitempty"`
	CreateDB    bool `json:"createdb,omitempty"`
	CreateRole  bool `json:"createrole,omitempty"`
	BypassRLS   bool `json:"bypassrls,omitempty"`
	// NoConnections is set if the connection limit is zero.
	NoConnections bool `json:"no_connections,omitempty"`
	// ValidUntil is when the password expires; zero for never.
	ValidUntil time.Time `json:"valid_until,omitzero"`
	// NewPassword is set in LoginChange.After if the password is replaced.
	NewPassword bool `json:"new_password,omitempty"`
	// MemberOf are the roles of which it is a direct member, and Inherits those of them whose privileges it has.
	MemberOf []string `json:"member_of,omitempty"`
	Inherits []string `json:"inherits,omitempty"`
	// Admin are those of MemberOf that it can grant, and NoSet those to which it cannot SET ROLE.
	Admin []string `json:"admin,omitempty"`
	NoSet []string `json:"no_set,omitempty"`
}

// DeclaredRights returns the rights of a role that matches its block.
func DeclaredRights(block spec.Role) RoleRights {
	r := RoleRights{
		Login: block.Login, Superuser: block.Superuser, Replication: block.Replication,
		CreateDB: block.CreateDB, CreateRole: block.CreateRole, BypassRLS: block.BypassRLS,
		NoConnections: block.ConnectionLimit != nil && *block.ConnectionLimit == 0,
	}
	// A value that is not a time, such as an empty one, means that the password never expires.
	if until, err := time.Parse(time.RFC3339, block.ValidUntil); err == nil {
		r.ValidUntil = until.UTC()
	}
	for _, m := range block.AllMemberships() {
		r.MemberOf = append(r.MemberOf, m.Name)
		// The role's own attribute is the default for its memberships.
		if inherit := cmp.Or(m.Inherit, block.Inherit); inherit == nil || *inherit {
			r.Inherits = append(r.Inherits, m.Name)
		}
		if m.Admin {
			r.Admin = append(r.Admin, m.Name)
		}
		if m.Set != nil && !*m.Set {
			r.NoSet = append(r.NoSet, m.Name)
		}
	}
	return r
}

// MapGroups returns a copy in which each role of which it is a member has the name that rename returns. An empty name
// ends the membership.
func (r RoleRights) MapGroups(rename func(group string) string) RoleRights {
	for _, list := range []*[]string{&r.MemberOf, &r.Inherits, &r.Admin, &r.NoSet} {
		var names []string
		for _, group := range *list {
			if name := rename(group); name != "" {
				names = append(names, name)
			}
		}
		*list = names
	}
	return r
}

// DatabaseRights are the properties of a database that decide a login.
type DatabaseRights struct {
	Owner string `json:"owner"`
	// NoConnections is set if the connection limit is zero.
	NoConnections bool `json:"no_connections,omitempty"`
	// Connect are the grantees of the privilege CONNECT, which may include spec.Public.
	Connect []string `json:"connect,omitempty"`
}
