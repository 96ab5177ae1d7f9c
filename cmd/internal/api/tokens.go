package api

import (
	"time"

	"github.com/ramhq/ram/reconcile/access"
	"github.com/ramhq/ram/spec"
)

// TokenInfo is what may be known of a token.
type TokenInfo struct {
	// Name is admin.token for the token that every ramd writes to the file of this name. The others were made by operators.
	Name string      `json:"name"`
	Role access.Role `json:"role"`
	// CreatedAt is missing for admin.token.
	CreatedAt time.Time `json:"created_at,omitzero"`
	CreatedBy string    `json:"created_by,omitempty"`
	// Expires is missing if the token does not expire. Expired is set once it has.
	Expires time.Time `json:"expires,omitzero"`
	Expired bool      `json:"expired,omitempty"`
	// OldUntil is how long the token before the latest rotation is valid. It is missing if that is over.
	OldUntil time.Time `json:"old_until,omitzero"`
}

// CreateTokenRequest asks for a new token.
type CreateTokenRequest struct {
	Name string      `json:"name"`
	Role access.Role `json:"role"`
	// ValidFor is how long the token is valid, such as 2160h; for ever if it is missing.
	ValidFor spec.Duration `json:"valid_for,omitempty"`
	By       string        `json:"by,omitempty"`
}

// RotateTokenRequest asks for another token with the same name and role.
type RotateTokenRequest struct {
	Name string `json:"name"`
	// KeepOld is how long the old token stays valid, such as 24h. It ends at once if this is missing.
	KeepOld spec.Duration `json:"keep_old,omitempty"`
	By      string        `json:"by,omitempty"`
}

// TokenMade has a new token. The cluster does not know it afterwards, only its hash.
type TokenMade struct {
	TokenInfo
	Token string `json:"token"`
}

// RevokeTokenRequest makes a token invalid.
type RevokeTokenRequest struct {
	Name string `json:"name"`
	By   string `json:"by,omitempty"`
}
