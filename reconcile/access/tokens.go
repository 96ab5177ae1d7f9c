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

// Secret is what the cluster keeps of the secret of a token.
type Secret struct {
	// Hash is HashOf the secret.
	Hash string `json:"hash"`
	// Authority is the ID of the certificate authority that is derived from Hash. It is the second part of the token. With
	// a certificate of this authority a ramd proves to the client that it knows the token, before the client shows it.
	// The authority of the members would not do: it changes when the cluster's secrets are replaced.
	Authority string `json:"authority"`
}

// HashOf returns the SHA-256 of a secret in hexadecimal. Slow hashes are for passwords, which can be guessed. The
// secret of a token has 256 random bits: nobody finds it by trying, however fast the hash is.
func HashOf(secret string) string {
	sum := sha256.Sum256([]byte(secret))
	return hex.EncodeToString(sum[:])
}

// Token is a token that an operator has made.
type Token struct {
	Name   string `json:"name"`
	Role   Role   `json:"role"`
	Secret Secret `json:"secret"`
	// CreatedAt and CreatedBy are about the token, IssuedAt is about its present secret.
	CreatedAt time.Time `json:"created_at"`
	CreatedBy string    `json:"created_by,omitempty"`
	IssuedAt  time.Time `json:"issued_at"`
	// Expires is when the token becomes invalid; zero is never.
	Expires time.Time `json:"expires,omitzero"`
	// Previous is the secret before the latest rotation. It is valid until PreviousUntil.
	Previous      Secret    `json:"previous,omitzero"`
	PreviousUntil time.Time `json:"previous_until,omitzero"`
	// RevokedAt is when the token was revoked; zero if it was not. Revoked tokens are kept for a while, so that who
	// still shows one is told what has become of it, and has a name in the audit log.
	RevokedAt time.Time `json:"revoked_at,omitzero"`
}

// Revoked reports whether the token was revoked.
func (t Token) Revoked() bool { return !t.RevokedAt.IsZero() }

// Expired reports whether the token has expired.
func (t Token) Expired(now time.Time) bool { return !t.Expires.IsZero() && !now.Before(t.Expires) }

// Tokens are the tokens of a cluster: the valid ones in the order in which they were made, and revoked ones in the order in
// which they were revoked. Methods that change them return a new list.
type Tokens []Token

const (
	maxTokens  = 200
	maxRevoked = 50
)

// ErrUnknown says that a secret belongs to no token.
var ErrUnknown = errors.New("there is no such token")

// Holder returns who shows a secret. If the token is not valid any more, the holder has its name, and the error says why
// it is not.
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
			return none, fmt.Errorf("token %s was replaced at %s, and the old one is no longer valid: use the new one", t.Name, stamp(t.IssuedAt))
		case current && t.Expired(now):
			return none, fmt.Errorf("token %s expired at %s: an admin can renew it with ramctrl token rotate %[1]s", t.Name, stamp(t.Expires))
		}
		return Holder{Token: t.Name, Role: t.Role}, nil
	}
	return Holder{}, ErrUnknown
}

func stamp(t time.Time) string { return t.UTC().Format("2006-01-02 15:04 UTC") }

// SecretOf returns the secret whose authority has an ID, also if it is no longer valid; the zero Secret if there is none.
func (ts Tokens) SecretOf(authority string) Secret {
	for _, t := range ts {
		for _, s := range []Secret{t.Secret, t.Previous} {
			if s.Authority == authority && authority != "" {
				return s
			}
		}
	}
	return Secret{}
}

// Find returns the index of the token with a name; -1 if there is none that was not revoked.
func (ts Tokens) Find(name string) int {
	return slices.IndexFunc(ts, func(t Token) bool { return t.Name == name && !t.Revoked() })
}

// Change changes the tokens. Exactly one of its fields is set.
type Change struct {
	Create *Create `json:"create,omitempty"`
	Rotate *Rotate `json:"rotate,omitempty"`
	// Revoke names the token that becomes invalid.
	Revoke string `json:"revoke,omitempty"`
}

// Create makes a token.
type Create struct {
	Name   string `json:"name"`
	Role   Role   `json:"role"`
	Secret Secret `json:"secret"`
	// ValidFor is how long the token is valid; zero is for ever.
	ValidFor time.Duration `json:"valid_for_ns,omitempty"`
}

// Rotate gives a token another secret. If the token expires, it is valid for as long again as it was at first.
type Rotate struct {
	Name   string `json:"name"`
	Secret Secret `json:"secret"`
	// KeepOld is how long the old secret stays valid, unless it expires before.
	KeepOld time.Duration `json:"keep_old_ns,omitempty"`
}

// Errors of Tokens.Changed.
var (
	ErrNoToken = errors.New("there is no token with this name")
	ErrTaken   = errors.New("a token with this name already exists")
	ErrInvalid = errors.New("invalid token")
)

// Changed returns the tokens after a change that somebody has asked for.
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

// withoutOldRevoked forgets the tokens that were revoked first, so that at most maxRevoked of them are left.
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
		return ts, fmt.Errorf("%w: the name %q is not allowed: use up to %d letters, digits and . - _ @, beginning with a letter or digit", ErrInvalid, c.Name, maxName)
	case !slices.Contains(Roles(), c.Role):
		return ts, fmt.Errorf("%w: there is no role %q: use viewer, operator or admin", ErrInvalid, c.Role)
	case c.ValidFor < 0 || c.Secret.Hash == "":
		return ts, fmt.Errorf("%w: a secret is required, and the duration must not be negative", ErrInvalid)
	case ts.Find(c.Name) >= 0:
		return ts, fmt.Errorf("%w: %s. Use another name, or replace its secret with ramctrl token rotate %[2]s", ErrTaken, c.Name)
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
		if t.Expires.Before(t.PreviousUntil) {
			t.PreviousUntil = t.Expires
		}
		t.Expires = at.Add(t.Expires.Sub(t.IssuedAt))
	}
	t.Secret, t.IssuedAt = c.Secret, at
	return next, nil
}
