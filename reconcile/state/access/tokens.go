package access

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Secret is the stored form of a token's secret.
type Secret struct {
	// Hash is the result of HashOf for the secret.
	Hash string `json:"hash"`
	// CAID is the ID of the CA that is derived from Hash, and is the second part of the token. A ramd presents a
	// certificate from this CA to authenticate itself before the client sends the token. The members' CA cannot serve
	// this purpose, because it changes when the cluster's secrets are rotated.
	CAID string `json:"ca_id"`
}

// HashOf returns the SHA-256 of a secret in hexadecimal. Unlike a password, a token's secret has 256 random bits and
// cannot be guessed, so a slow hash is unnecessary.
func HashOf(secret string) string {
	sum := sha256.Sum256([]byte(secret))
	return hex.EncodeToString(sum[:])
}

// Token is an API token created by an operator.
type Token struct {
	Name   string `json:"name"`
	Role   Role   `json:"role"`
	Secret Secret `json:"secret"`
	// CreatedAt and CreatedBy record the creation of the token. IssuedAt is when its current secret was issued.
	CreatedAt time.Time `json:"created_at"`
	CreatedBy string    `json:"created_by,omitempty"`
	IssuedAt  time.Time `json:"issued_at"`
	// Expires is the expiry time; zero means never.
	Expires time.Time `json:"expires,omitzero"`
	// Previous is the secret before the latest rotation. It is valid until PreviousUntil.
	Previous      Secret    `json:"previous,omitzero"`
	PreviousUntil time.Time `json:"previous_until,omitzero"`
	// RevokedAt is when the token was revoked; zero if it was not. Recently revoked tokens are kept, so that a client
	// that presents one receives a specific error and is identified in the audit log.
	RevokedAt time.Time `json:"revoked_at,omitzero"`
}

// Revoked reports whether the token was revoked.
func (t Token) Revoked() bool { return !t.RevokedAt.IsZero() }

// Expired reports whether the token has expired.
func (t Token) Expired(now time.Time) bool { return !t.Expires.IsZero() && !now.Before(t.Expires) }

// Tokens are the tokens of a cluster: valid ones in order of creation, and revoked ones in order of revocation. Its
// methods never modify the list.
type Tokens []Token

const (
	maxTokens  = 200
	maxRevoked = 50
)

// ErrUnknown indicates that a secret belongs to no token.
var ErrUnknown = errors.New("there is no such token")

// Holder authenticates a secret. It returns ErrUnknown if the secret belongs to no token. If the token was revoked or
// replaced, or has expired, Holder returns an error, and the first result has the token's name but no role.
func (ts Tokens) Holder(secret string, now time.Time) (Holder, error) {
	hash := HashOf(secret)
	matches := func(s Secret) bool { return subtle.ConstantTimeCompare([]byte(s.Hash), []byte(hash)) == 1 }
	for _, t := range ts {
		current, previous := matches(t.Secret), matches(t.Previous)
		if !current && !previous {
			continue
		}
		none := Holder{Token: t.Name}
		switch {
		case t.Revoked():
			return none, fmt.Errorf("token %s was revoked at %s", t.Name, stamp(t.RevokedAt))
		case previous && !now.Before(t.PreviousUntil):
			return none, fmt.Errorf("token %s was replaced at %s, and the old one is no longer valid: use the new one",
				t.Name, stamp(t.IssuedAt))
		case current && t.Expired(now):
			return none, fmt.Errorf("token %s expired at %s: an admin can renew it with ramctrl secrets token rotate %[1]s",
				t.Name, stamp(t.Expires))
		}
		return Holder{Token: t.Name, Role: t.Role}, nil
	}
	return Holder{}, ErrUnknown
}

func stamp(t time.Time) string { return t.UTC().Format("2006-01-02 15:04 UTC") }

// SecretOf returns the secret with the given CA ID, even if it is no longer valid. It returns the zero Secret if there
// is none.
func (ts Tokens) SecretOf(caID string) Secret {
	for _, t := range ts {
		for _, s := range []Secret{t.Secret, t.Previous} {
			if s.CAID == caID && caID != "" {
				return s
			}
		}
	}
	return Secret{}
}

// Find returns the index of the unrevoked token with the given name, or -1.
func (ts Tokens) Find(name string) int {
	return slices.IndexFunc(ts, func(t Token) bool { return t.Name == name && !t.Revoked() })
}

// Change is a modification of Tokens. Exactly one of its fields is set.
type Change struct {
	Create *Create `json:"create,omitempty"`
	Rotate *Rotate `json:"rotate,omitempty"`
	// Revoke is the name of the token to revoke.
	Revoke string `json:"revoke,omitempty"`
}

// Create creates a token.
type Create struct {
	Name   string `json:"name"`
	Role   Role   `json:"role"`
	Secret Secret `json:"secret"`
	// ValidFor is the lifetime of the token; zero means unlimited.
	ValidFor time.Duration `json:"valid_for_ns,omitempty"`
}

// Rotate replaces the secret of a token. A token with a limited lifetime is renewed for the same duration.
type Rotate struct {
	Name   string `json:"name"`
	Secret Secret `json:"secret"`
	// KeepOld is how long the old secret remains valid, unless it expires earlier.
	KeepOld time.Duration `json:"keep_old_ns,omitempty"`
}

// Errors of Tokens.Changed.
var (
	ErrNoToken   = errors.New("there is no token with this name")
	ErrNameTaken = errors.New("a token with this name already exists")
	ErrInvalid   = errors.New("invalid token")
)

// Changed returns the tokens with a change applied. The error wraps ErrNoToken if the named token does not exist,
// ErrNameTaken if the name of a new token is in use, and ErrInvalid for invalid attributes or too many tokens.
func (ts Tokens) Changed(c Change, at time.Time, by string) (Tokens, error) {
	switch {
	case c.Create != nil:
		return ts.created(*c.Create, at, by)
	case c.Rotate != nil:
		return ts.rotated(*c.Rotate, at)
	}
	i := ts.Find(c.Revoke)
	if i < 0 {
		return ts, fmt.Errorf("%w: %q", ErrNoToken, c.Revoke)
	}
	revoked := ts[i]
	revoked.RevokedAt = at
	return append(slices.Delete(slices.Clone(ts), i, i+1), revoked).withoutOldRevoked(), nil
}

// withoutOldRevoked drops the oldest revoked tokens, so that at most maxRevoked remain.
func (ts Tokens) withoutOldRevoked() Tokens {
	excess := -maxRevoked
	for _, t := range ts {
		if t.Revoked() {
			excess++
		}
	}
	return slices.DeleteFunc(ts, func(t Token) bool {
		if t.Revoked() {
			excess--
		}
		return t.Revoked() && excess >= 0
	})
}

func (ts Tokens) created(c Create, at time.Time, by string) (Tokens, error) {
	valid := 0
	for _, t := range ts {
		if !t.Revoked() {
			valid++
		}
	}
	switch {
	case !validName(c.Name):
		return ts, fmt.Errorf("%w: the name %q is not allowed: use up to %d letters, digits and . - _ @, beginning "+
			"with a letter or digit", ErrInvalid, c.Name, maxName)
	case !slices.Contains(Roles(), c.Role):
		return ts, fmt.Errorf("%w: there is no role %q: use viewer, operator or admin", ErrInvalid, c.Role)
	case c.ValidFor < 0 || c.Secret.Hash == "":
		return ts, fmt.Errorf("%w: a secret is required, and the duration must not be negative", ErrInvalid)
	case ts.Find(c.Name) >= 0:
		return ts, fmt.Errorf("%w: %s. Use another name, or replace its secret with ramctrl secrets token rotate %[2]s",
			ErrNameTaken, c.Name)
	case valid >= maxTokens:
		return ts, fmt.Errorf("%w: a cluster has at most %d tokens: revoke unused ones", ErrInvalid, maxTokens)
	}
	t := Token{Name: c.Name, Role: c.Role, Secret: c.Secret, CreatedAt: at, CreatedBy: by, IssuedAt: at}
	if c.ValidFor > 0 {
		t.Expires = at.Add(c.ValidFor)
	}
	return append(slices.Clone(ts), t), nil
}

func (ts Tokens) rotated(c Rotate, at time.Time) (Tokens, error) {
	i := ts.Find(c.Name)
	switch {
	case i < 0:
		return ts, fmt.Errorf("%w: %q", ErrNoToken, c.Name)
	case c.KeepOld < 0 || c.Secret.Hash == "":
		return ts, fmt.Errorf("%w: a secret is required, and the duration must not be negative", ErrInvalid)
	}
	next := slices.Clone(ts)
	t := &next[i]
	t.Previous, t.PreviousUntil = t.Secret, at.Add(c.KeepOld)
	if !t.Expires.IsZero() {
		// A rotation must not extend the life of the old secret.
		if t.Expires.Before(t.PreviousUntil) {
			t.PreviousUntil = t.Expires
		}
		// The new secret gets the lifetime that the old one had.
		t.Expires = at.Add(t.Expires.Sub(t.IssuedAt))
	}
	t.Secret, t.IssuedAt = c.Secret, at
	return next, nil
}
