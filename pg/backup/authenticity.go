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

// age encrypts to a public key and therefore does not authenticate the writer. When a key file is configured, objects
// also carry a message authentication code (MAC): an HMAC-SHA-256 under a key derived from the secret in that file. The
// MAC covers the object's full name and the cluster's system identifier, so that objects cannot be swapped or copied
// from another cluster.
//
// In an encrypted object, a stanza in the age header holds the MAC of the file key. age authenticates each chunk with
// the file key, so a reader never returns unauthenticated content. See https://age-encryption.org/v1.
//
// In a JSON record, the second-to-last member holds the MAC of the preceding text.

const (
	// codeStanza is the type of the header stanza that holds the MAC. The age command ignores it.
	codeStanza = "ram-hmac-sha256"

	codeOfFileKey = "file key"
	codeOfRecord  = "record"
)

// origin is the context that a MAC binds to an object's content.
type origin struct {
	system pg.SystemID // of the cluster that owns the repository
	object string      // the full name
}

// mac returns the MAC of content.
func (o origin) code(key []byte, kind string, content []byte) []byte {
	mac := hmac.New(sha256.New, key)
	for _, field := range []string{kind, o.system.String(), o.object} {
		fmt.Fprintf(mac, "%d:%s,", len(field), field)
	}
	mac.Write(content)
	return mac.Sum(nil)
}

// authenticationKey derives the MAC key from an identity.
func authenticationKey(identity age.Identity) ([]byte, error) {
	secret, ok := identity.(fmt.Stringer)
	if !ok {
		return nil, errors.New("one of its identities is of an unknown type; use those that age-keygen has made")
	}
	return hkdf.Key(sha256.New, []byte(secret.String()), nil, "ram repository authentication", sha256.Size)
}

// origin returns the origin of an object in this repository.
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

// authenticRecipient wraps an age.Recipient and adds the MAC stanza to the header.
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

// authenticIdentity is an age.Identity that decrypts an object only if its MAC is valid.
type authenticIdentity struct {
	keys   keyring
	origin origin
	// orNone also accepts objects without a MAC.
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

// asidePrefix is the prefix of the copies made by SetAside.
const asidePrefix = "refused/"

// SetAside saves a copy of a damaged or unauthenticated object under "refused/", before the caller replaces the object.
// ram never reads the copy. The name has no encoding extensions. SetAside returns ErrNotFound if there is no such
// object.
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

// Authentication failures. Each message includes the remedy.
var (
	errNoCode = fmt.Errorf("%w: an earlier version of ram wrote it, or somebody without the key; "+
		"to restore from it nevertheless, set allow_unauthenticated = true in the encryption block and name the backup", ErrUnauthenticated)
	errNotEncrypted = fmt.Errorf("%w: it is not encrypted, so it was written before the repository had a key, or by somebody without the key; "+
		"to restore from it nevertheless, set allow_unauthenticated = true in the encryption block and name the backup", ErrUnauthenticated)
	errWrongCode = fmt.Errorf("%w: its authentication code is wrong: it was damaged, or put here by somebody without the key; "+
		"delete it, and find out who can write to the repository", ErrUnauthenticated)
)
