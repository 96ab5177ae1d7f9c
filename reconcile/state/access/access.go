// Package access implements role-based access control for a cluster's API: the roles, and the tokens that grant them.
package access

import (
	"slices"
	"strings"
)

// Role is a set of permissions. Each role includes the permissions of the roles before it.
type Role string

const (
	// Viewer can read everything except credentials, and cannot change anything.
	Viewer Role = "viewer"
	// Operator can also run routine operations: switchover, failover, restart, reload, reinit, pause, backups and their
	// verification. It cannot accept a loss of data.
	Operator Role = "operator"
	// Admin can also change the spec, read credentials and the audit log, restore, delete, create tokens, and accept a
	// loss of data.
	Admin Role = "admin"
)

// Roles returns all roles, least privileged first.
func Roles() []Role { return []Role{Viewer, Operator, Admin} }

// Includes reports whether r has the permissions of needed. It returns false if either role is unknown.
func (r Role) Includes(needed Role) bool {
	at, least := slices.Index(Roles(), r), slices.Index(Roles(), needed)
	return at >= 0 && least >= 0 && at >= least
}

// Holder identifies a client by the token that it presented.
type Holder struct {
	// Token is the name of the token.
	Token string
	Role  Role
}

// AdminToken is the name of the built-in token, which every ramd writes to a file of the same name. It is not in
// Tokens, which stores only hashes, because ramd needs it in clear text.
const AdminToken = "admin.token"

const maxName = 63

// validName reports whether name is a valid token name. Names appear in the audit log and in commands.
func validName(name string) bool {
	const special = ".-_@"
	if name == "" || len(name) > maxName || name == AdminToken {
		return false
	}
	isInvalid := func(c rune) bool {
		isLower := 'a' <= c && c <= 'z'
		isUpper := 'A' <= c && c <= 'Z'
		isDigit := '0' <= c && c <= '9'
		alphanumeric := isLower || isUpper || isDigit
		return !alphanumeric && !strings.ContainsRune(special, c)
	}
	beginsWithSpecial := strings.ContainsAny(name[:1], special)
	return !beginsWithSpecial && !strings.ContainsFunc(name, isInvalid)
}
