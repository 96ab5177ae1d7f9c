package api

import (
	"time"

	"github.com/ramhq/ram/reconcile/state/access"
	"github.com/ramhq/ram/spec"
)

// TokenInfo describes a token, without its secret.
type TokenInfo struct {
	// Name is admin.token for the built-in token, which every ramd writes to the file of that name. All other tokens
	// are created by operators.
	Name string      `json:"name"`
	Role access.Role `json:"role"`
	// CreatedAt is omitted for admin.token.
	CreatedAt time.Time `json:"created_at,omitzero"`
	CreatedBy string    `json:"created_by,omitempty"`
	// Expires is omitted if the token does not expire. Expired is set once it has expired.
	Expires time.Time `json:"expires,omitzero"`
	Expired bool      `json:"expired,omitempty"`
	// OldUntil is when the token replaced by the latest rotation expires. It is omitted after that time.
	OldUntil time.Time `json:"old_until,omitzero"`
}

// CreateTokenRequest creates a token.
type CreateTokenRequest struct {
	Name string      `json:"name" audit:"token"`
	Role access.Role `json:"role" audit:"role"`
	// ValidFor is the lifetime of the token, such as 2160h. If it is omitted, the token does not expire.
	ValidFor spec.Duration `json:"valid_for,omitempty"`
	By       string        `json:"by,omitempty"`
}

// RotateTokenRequest replaces a token with a new one of the same name and role.
type RotateTokenRequest struct {
	Name string `json:"name" audit:"token"`
	// KeepOld is how long the old token stays valid, such as 24h. If it is omitted, the old token expires immediately.
	KeepOld spec.Duration `json:"keep_old,omitempty"`
	By      string        `json:"by,omitempty"`
}

// TokenResponse holds a new token. The cluster stores only its hash, so it cannot be retrieved again.
type TokenResponse struct {
	TokenInfo
	Token string `json:"token"`
}

// RevokeTokenRequest revokes a token.
type RevokeTokenRequest struct {
	Name string `json:"name" audit:"token"`
	By   string `json:"by,omitempty"`
}
