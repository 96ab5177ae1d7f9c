package state

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/reconcile/state/access"
)

// Secrets are generated at bootstrap and never displayed: String and GoString mask them, and no plan, event or status
// contains one.
type Secrets struct {
	// AdminToken is the operator's bearer token.
	AdminToken string `json:"admin_token"`
	// PeerToken authenticates calls between ramds.
	PeerToken string `json:"peer_token"`
	// Superuser is the password of the role pg.OwnSuperuser, and the one that initdb sets for pg.Superuser. Replication
	// is the password of ReplicationRole.
	Superuser   string `json:"superuser"`
	Replication string `json:"replication"`
	// PasswordKey is the age identity that decrypts the passwords in the spec. It comes from the cluster key file,
	// if that has one. Specs in Git depend on it, so a rotation keeps it unless that file has a new one.
	PasswordKey string `json:"password_key,omitempty"`
	// RetiredPasswordKeys has the earlier values of PasswordKey, oldest first. They still decrypt the passwords of the
	// current spec, but a plan rejects any other password that needs one. Spaces separate the keys, so that Secrets is
	// comparable.
	RetiredPasswordKeys string `json:"retired_password_keys,omitempty" since:"9"`
	// CA is zero if the hosts have no cluster key.
	CA DerivedCA `json:"ca,omitzero"`
}

// DerivedCA is a CA for the certificates that clients verify. It is derived from the cluster key, so that a cluster
// which is rebuilt with the same key has the same CA.
type DerivedCA struct {
	// Secret determines the CA's private key. The cluster key cannot be computed from it.
	Secret string `json:"secret"`
	// KeyID is the Report.KeyID of the cluster key.
	KeyID string `json:"key_id"`
}

// CASecret returns the secret of the CA in ca.crt. Without a cluster key, that is the CA of the members.
func (s Secrets) CASecret() string { return cmp.Or(s.CA.Secret, s.PeerToken) }

// PasswordKeys returns the retired password keys, oldest first, and then PasswordKey, even if that is empty.
func (s Secrets) PasswordKeys() []string {
	return append(strings.Fields(s.RetiredPasswordKeys), s.PasswordKey)
}

// String masks the secrets.
func (Secrets) String() string { return "(secrets)" }

// GoString masks the secrets.
func (Secrets) GoString() string { return "(secrets)" }

// Pooler returns the password of the role with which poolers look up other roles. It is derived from Superuser.
func (s Secrets) Pooler() string {
	mac := hmac.New(sha256.New, []byte(s.Superuser))
	mac.Write([]byte("ram: password of the poolers"))
	return hex.EncodeToString(mac.Sum(nil))
}

// Rotation is the progress of a rotation of all secrets. Its order ensures that no member is ever presented with a
// secret that it does not accept. First, all members accept Next. Then Next replaces Record.Secrets, and Previous holds
// the old secrets until every node uses the new ones. The zero Rotation means that the secrets were never rotated.
type Rotation struct {
	// Version is incremented by each change of the secrets. Nodes report the version that they have loaded.
	Version uint64 `json:"version"`
	// At most one of Next and Previous is set. Both are nil when the rotation is complete.
	Next     *Secrets `json:"next,omitempty"`
	Previous *Secrets `json:"previous,omitempty"`
	// Replaced holds the ReplacedMark of recently invalidated peer tokens. A node that still has one of those tokens
	// was removed while its ramd was down.
	Replaced []string `json:"replaced,omitempty"`
	// Retired holds recently invalidated passwords, with only Secrets.Superuser set. If a restore from an older backup
	// brings one of them back, it is replaced again.
	Retired []Secrets `json:"retired,omitempty"`
}

// maxReplaced limits Rotation.Replaced and Rotation.Retired.
const maxReplaced = 20

// ReplacedMark returns proof that a peer token was replaced. Computing the proof requires the token, so a node that
// holds the token can trust the proof even if the sender is unauthenticated.
func ReplacedMark(peerToken string) string {
	mac := hmac.New(sha256.New, []byte(peerToken))
	mac.Write([]byte("ram: this peer token was replaced"))
	return hex.EncodeToString(mac.Sum(nil))
}

// InProgress reports whether two sets of secrets are valid.
func (r Rotation) InProgress() bool { return r.Next != nil || r.Previous != nil }

// Masked returns the rotation without its secrets.
func (r Rotation) Masked() Rotation {
	for _, secrets := range []**Secrets{&r.Next, &r.Previous} {
		if *secrets != nil {
			*secrets = &Secrets{}
		}
	}
	r.Retired = nil
	return r
}

// AcceptedSecrets returns the currently valid secrets, beginning with those in use.
func (r *Record) AcceptedSecrets() []Secrets {
	accepted := []Secrets{r.Secrets}
	for _, other := range []*Secrets{r.Rotation.Next, r.Rotation.Previous} {
		if other != nil {
			accepted = append(accepted, *other)
		}
	}
	return accepted
}

// HasSecretIn reports whether text contains one of the cluster's own secrets, or is the secret of an API token.
func (r *Record) HasSecretIn(text string) bool {
	isInText := func(secret string) bool { return secret != "" && strings.Contains(text, secret) }
	for _, s := range r.AcceptedSecrets() {
		own := []string{s.AdminToken, s.PeerToken, s.Superuser, s.Replication, s.CA.Secret, s.Pooler()}
		if slices.ContainsFunc(append(own, s.PasswordKeys()...), isInText) {
			return true
		}
	}
	// Only the hashes of the other tokens are stored. No token has expired at the zero time.
	_, err := r.Tokens.Holder(strings.TrimSpace(text), time.Time{})
	return err == nil
}

// beginRotation makes the members accept next in addition to the current secrets. It does nothing for nil.
func (r *Record) beginRotation(next *Secrets) error {
	switch {
	case next == nil:
		return nil
	case r.Rotation.InProgress():
		return fmt.Errorf("%w: the tokens and passwords are already being rotated", ErrStale)
	case next.AdminToken == "" || next.PeerToken == "" || next.Superuser == "" || next.Replication == "":
		return errors.New("the command lacks new tokens or passwords")
	}
	r.Rotation.Version++
	r.Rotation.Next = next
	return nil
}

// advanceRotation advances a rotation that is at version from to its next phase. It does nothing if from is zero.
func (r *Record) advanceRotation(from uint64) error {
	old := r.Secrets
	switch {
	case from == 0:
		return nil
	case from != r.Rotation.Version || !r.Rotation.InProgress():
		return fmt.Errorf("%w: the secrets have version %d, not %d", ErrStale, r.Rotation.Version, from)
	case r.Rotation.Next != nil:
		// Every member accepts the new secrets, so they can be used.
		r.Secrets = *r.Rotation.Next
		r.Rotation.Version = from + 1
		r.Rotation.Next = nil
		r.Rotation.Previous = &old
	default:
		// Every member uses the new secrets, so the old ones can be invalidated.
		previous := *r.Rotation.Previous
		r.Rotation = Rotation{
			Version: from + 1, Replaced: appendBounded(r.Rotation.Replaced, maxReplaced, ReplacedMark(previous.PeerToken)),
			Retired: appendBounded(r.Rotation.Retired, maxReplaced, Secrets{Superuser: previous.Superuser}),
		}
	}
	return nil
}

// HolderOf authenticates the secret of a token. It accepts the cluster's admin tokens, and otherwise behaves like
// [access.Tokens.Holder], including its errors.
func (r *Record) HolderOf(secret string, now time.Time) (access.Holder, error) {
	for _, accepted := range r.AcceptedSecrets() {
		want := accepted.AdminToken
		if want != "" && subtle.ConstantTimeCompare([]byte(secret), []byte(want)) == 1 {
			return access.Holder{Token: access.AdminToken, Role: access.Admin}, nil
		}
	}
	return r.Tokens.Holder(secret, now)
}

func (r *Record) changeTokens(at time.Time, by string, change access.Change) (err error) {
	r.Tokens, err = r.Tokens.Changed(change, at, by)
	if err != nil {
		return err
	}
	message := "token " + change.Revoke + " was revoked"
	switch {
	case change.Create != nil:
		message = fmt.Sprintf("token %s was created with the role %s", change.Create.Name, change.Create.Role)
	case change.Rotate != nil:
		message = "token " + change.Rotate.Name + " was replaced"
	}
	r.addEvent(at, Event{Kind: EventSecrets, Severity: Info, Message: message, Reason: "by " + by})
	return nil
}
