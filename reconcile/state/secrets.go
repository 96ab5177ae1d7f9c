package state

import (
	"crypto/hmac"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"errors"
	"fmt"
	"time"

	"github.com/ramhq/ram/reconcile/access"
)

// Secrets are generated at bootstrap and never shown: String and GoString mask
// them, and no plan, event or status holds one.
type Secrets struct {
	// AdminToken is the operator's bearer token.
	AdminToken string `json:"admin_token"`
	// PeerToken authenticates calls between ramds.
	PeerToken string `json:"peer_token"`
	// Superuser is the password of the role pg.OwnSuperuser, and the one that initdb gives to
	// pg.Superuser. Replication is that of ReplicationRole.
	Superuser   string `json:"superuser"`
	Replication string `json:"replication"`
	// PasswordKey is the age identity that decrypts the passwords in the spec. A rotation keeps it, because specs in
	// Git depend on it.
	PasswordKey string `json:"password_key,omitempty"`
}

// String masks the secrets.
func (Secrets) String() string { return "(secrets)" }

// GoString masks the secrets.
func (Secrets) GoString() string { return "(secrets)" }

// Pooler returns the password of the role with which poolers look up other roles. It follows from Superuser.
func (s Secrets) Pooler() string {
	mac := hmac.New(sha256.New, []byte(s.Superuser))
	mac.Write([]byte("ram: password of the poolers"))
	return hex.EncodeToString(mac.Sum(nil))
}

// Rotation is how far the replacement of all secrets has come. No member ever meets a secret that it does
// not accept: first all accept Next, then these take the place of Record.Secrets, and Previous has the old
// ones until every node uses the new ones. The zero Rotation has replaced nothing.
type Rotation struct {
	// Version counts the changes of the secrets. Nodes report the version that they have taken over.
	Version uint64 `json:"version"`
	// At most one of these is not nil. Both are nil when the rotation is complete.
	Next     *Secrets `json:"next,omitempty"`
	Previous *Secrets `json:"previous,omitempty"`
	// Replaced has the ReplacedMark of the latest peer tokens that are no longer valid. A node that still has
	// one of them was removed while its ramd did not run.
	Replaced []string `json:"replaced,omitempty"`
	// Retired has the latest passwords that are no longer valid, as Secrets.Superuser alone. A restore from an older backup
	// brings one of them back, and it is replaced again.
	Retired []Secrets `json:"retired,omitempty"`
}

// maxReplaced is how many earlier peer tokens and passwords the record remembers.
const maxReplaced = 20

// ReplacedMark returns what says of a peer token that it was replaced. Only who has the token can make it, so
// that the owner of the token can believe anybody who shows it.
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

// AcceptedSecrets returns the secrets that are valid now, those in use first.
func (r *Record) AcceptedSecrets() []Secrets {
	accepted := []Secrets{r.Secrets}
	for _, other := range []*Secrets{r.Rotation.Next, r.Rotation.Previous} {
		if other != nil {
			accepted = append(accepted, *other)
		}
	}
	return accepted
}

func (r *Record) beginRotation(next *Secrets) error {
	switch {
	case next == nil:
		return nil
	case r.Rotation.InProgress():
		return fmt.Errorf("%w: the tokens and passwords are being replaced already", ErrStale)
	case next.AdminToken == "" || next.PeerToken == "" || next.Superuser == "" || next.Replication == "":
		return errors.New("the command lacks new tokens or passwords")
	}
	r.Rotation.Version++
	r.Rotation.Next = next
	return nil
}

// advanceRotation makes the next change of a rotation that has come to a version; zero changes nothing.
func (r *Record) advanceRotation(from uint64) error {
	old := r.Secrets
	switch {
	case from == 0:
		return nil
	case from != r.Rotation.Version || !r.Rotation.InProgress():
		return fmt.Errorf("%w: the secrets have version %d, not %d", ErrStale, r.Rotation.Version, from)
	case r.Rotation.Next != nil:
		r.Secrets = *r.Rotation.Next
		r.Rotation.Version, r.Rotation.Next, r.Rotation.Previous = from+1, nil, &old
	default:
		previous := *r.Rotation.Previous
		r.Rotation = Rotation{
			Version: from + 1, Replaced: appendBounded(r.Rotation.Replaced, maxReplaced, ReplacedMark(previous.PeerToken)),
			Retired: appendBounded(r.Rotation.Retired, maxReplaced, Secrets{Superuser: previous.Superuser}),
		}
	}
	return nil
}

// HolderOf returns who shows the secret of a token. If the token is no longer valid, the holder has its name, and the
// error says why.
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
	if r.Tokens, err = r.Tokens.Changed(change, at, by); err != nil {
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
