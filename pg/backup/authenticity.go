package backup

import (
	"context"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"

	"filippo.io/age"

	"github.com/ramhq/ram/pg"
)

// age encrypts for a public key, which says nothing about who has encrypted. So everything that ram writes with
// a key file also has an authentication code, an HMAC-SHA-256 with a key that is derived from the secret in that
// file. It covers the full name of the object and the system identifier of the cluster, so that objects can be
// neither exchanged for each other nor taken from another cluster.
//
//	encrypted objects   a stanza in age's header has the code of the file key. age authenticates each chunk
//	                    of the content with that key, so nothing is returned that is not authentic
//	records             the last member but one has the code of the text before it

const (
	// codeStanza is the type of the stanza with the authentication code. The age program ignores it.
	codeStanza = "ram-hmac-sha256"

	codeOfFileKey = "file key"
	codeOfRecord  = "record"
)

// origin is what an authentication code says about an object besides its content.
type origin struct {
	system pg.SystemID // of the cluster that owns the repository
	object string      // the full name
}

// code returns the authentication code of some content.
func (o origin) code(key []byte, kind string, content []byte) []byte {
	mac := hmac.New(sha256.New, key)
	for _, field := range []string{kind, o.system.String(), o.object} {
		fmt.Fprintf(mac, "%d:%s,", len(field), field)
	}
	mac.Write(content)
	return mac.Sum(nil)
}

// authenticationKey derives the key for authentication codes from an identity.
func authenticationKey(identity age.Identity) ([]byte, error) {
	secret, ok := identity.(fmt.Stringer)
	if !ok {
		return nil, errors.New("one of its identities is of an unknown type; use those that age-keygen has made")
	}
	return hkdf.Key(sha256.New, []byte(secret.String()), nil, "ram repository authentication", sha256.Size)
}

// origin returns the origin of an object of this repository.
func (r *Repository) origin(ctx context.Context, object string) (origin, error) {
	if id := r.system.Load(); id != 0 {
		return origin{pg.SystemID(id), object}, nil
	}
	owner, err := r.Owner(ctx)
	if errors.Is(err, ErrNotFound) {
		return origin{object: object}, nil // nothing has been written yet
	}
	if err != nil {
		return origin{}, err
	}
	r.system.CompareAndSwap(0, uint64(owner.SystemID))
	return origin{owner.SystemID, object}, nil
}

// authenticRecipient adds the authentication code to what a recipient writes into the header.
type authenticRecipient struct {
	age.Recipient
	key    []byte
	origin origin
}

// Wrap implements age.Recipient.
func (r authenticRecipient) Wrap(fileKey []byte) ([]*age.Stanza, error) {
	stanzas, _, err := r.WrapWithLabels(fileKey)
	return stanzas, err
}

// WrapWithLabels implements age.RecipientWithLabels.
func (r authenticRecipient) WrapWithLabels(fileKey []byte) (stanzas []*age.Stanza, labels []string, err error) {
	if labelled, ok := r.Recipient.(age.RecipientWithLabels); ok {
		stanzas, labels, err = labelled.WrapWithLabels(fileKey)
	} else {
		stanzas, err = r.Recipient.Wrap(fileKey)
	}
	if err != nil {
		return nil, nil, err
	}
	code := r.origin.code(r.key, codeOfFileKey, fileKey)
	return append(stanzas, &age.Stanza{Type: codeStanza, Body: code}), labels, nil
}

// authenticIdentity decrypts an object only if its authentication code is valid.
type authenticIdentity struct {
	keys   keyring
	origin origin
	// orNone also accepts an object without an authentication code.
	orNone bool
}

// Unwrap implements age.Identity.
func (i authenticIdentity) Unwrap(stanzas []*age.Stanza) ([]byte, error) {
	for n, identity := range i.keys.identities {
		fileKey, err := identity.Unwrap(stanzas)
		if errors.Is(err, age.ErrIncorrectIdentity) {
			continue
		}
		if err != nil {
			return nil, err
		}
		return fileKey, i.check(stanzas, i.origin.code(i.keys.codeKeys[n], codeOfFileKey, fileKey))
	}
	return nil, age.ErrIncorrectIdentity
}

func (i authenticIdentity) check(stanzas []*age.Stanza, code []byte) error {
	for _, s := range stanzas {
		switch {
		case s.Type != codeStanza:
		case hmac.Equal(s.Body, code):
			return nil
		default:
			return errWrongCode
		}
	}
	if i.orNone {
		return nil
	}
	return errNoCode
}

// asidePrefix is where SetAside puts copies.
const asidePrefix = "refused/"

// SetAside keeps a copy of an object that is damaged or not authentic, before the caller replaces it. ram does not
// read the copy again.
func (r *Repository) SetAside(ctx context.Context, name string) error {
	object, err := r.Stat(ctx, name)
	if err != nil {
		return err
	}
	from, err := r.store.open(ctx, object.Stored)
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := r.store.create(ctx, asidePrefix+object.Stored, false)
	if err != nil {
		return err
	}
	defer to.abort()
	if _, err := io.Copy(to, from); err != nil {
		return err
	}
	return to.commit()
}

// Reasons why something is not authentic. Each says what to do.
var (
	errNoCode = fmt.Errorf("%w: an earlier version of ram wrote it, or somebody without the key; "+
		"to restore from it nevertheless, set allow_unauthenticated = true in the encryption block and name the backup", ErrUnauthenticated)
	errNotEncrypted = fmt.Errorf("%w: it is not encrypted, so it was written before the repository had a key, or by somebody without the key; "+
		"to restore from it nevertheless, set allow_unauthenticated = true in the encryption block and name the backup", ErrUnauthenticated)
	errWrongCode = fmt.Errorf("%w: its authentication code is wrong: it was damaged, or put here by somebody without the key; "+
		"delete it, and find out who can write to the repository", ErrUnauthenticated)
)
