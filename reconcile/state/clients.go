package state

import (
	"time"

	"github.com/ramhq/ram/pg"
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

// ClientKind is what sessions have in common if the same rules admit them.
type ClientKind struct {
	// Client describes the connection to the server or, with a Route, to the pooler.
	Client pg.Client `json:"client"`
	Route  Route     `json:"route,omitempty"`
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
}

// LoginChange is the effect of a spec on the catalogs that decide a login.
type LoginChange struct {
	Before LoginRights `json:"before"`
	// After is nil if no statement has to be executed for the spec.
	After *LoginRights `json:"after,omitempty"`
}

// LoginRights has all roles and databases of a server, by name.
type LoginRights struct {
	Roles     map[string]RoleRights     `json:"roles"`
	Databases map[string]DatabaseRights `json:"databases"`
}

// RoleRights are the properties of a role that decide a login.
type RoleRights struct {
	Login       bool `json:"login,omitempty"`
	Superuser   bool `json:"superuser,omitempty"`
	Replication bool `json:"replication,omitempty"`
	// NoConnections is set if the connection limit is zero.
	NoConnections bool `json:"no_connections,omitempty"`
	// ValidUntil is when the password expires; zero for never.
	ValidUntil time.Time `json:"valid_until,omitzero"`
	// NewPassword is set in LoginChange.After if the password is replaced.
	NewPassword bool `json:"new_password,omitempty"`
	// MemberOf are the roles of which it is a direct member, and Inherits those of them whose privileges it has.
	MemberOf []string `json:"member_of,omitempty"`
	Inherits []string `json:"inherits,omitempty"`
}

// DatabaseRights are the properties of a database that decide a login.
type DatabaseRights struct {
	Owner string `json:"owner"`
	// NoConnections is set if the connection limit is zero.
	NoConnections bool `json:"no_connections,omitempty"`
	// Connect are the grantees of the privilege CONNECT, which may include spec.Public.
	Connect []string `json:"connect,omitempty"`
}
