package backup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"filippo.io/age"

	"github.com/ramhq/ram/pg/secretfile"
)

// keyring holds the decryption keys and the encryption key. The zero value has no keys.
type keyring struct {
	file       string
	identities []age.Identity
	recipient  age.Recipient
	codeKeys   [][]byte // MAC keys, one per identity
}

// readKey reads and checks a key file. Its errors wrap ErrKey and never contain parts of the file.
func readKey(path string) (keyring, error) {
	if path == "" {
		return keyring{}, nil
	}
	text, err := secretfile.Read(path)
	if errors.Is(err, fs.ErrNotExist) {
		err = errors.New("the file does not exist; copy it from another node, or create the first one with `ramctrl backup keygen`")
	}
	if err != nil {
		return keyring{}, fmt.Errorf("key file %s: %w: %w", path, ErrKey, err)
	}
	identities, err := age.ParseIdentities(bytes.NewReader(text))
	if err != nil {
		return keyring{}, fmt.Errorf("key file %s: %w: it must contain age identities (lines that begin with AGE-SECRET-KEY-1), as age-keygen writes them", path, ErrKey)
	}
	recipient, err := recipientOf(identities[0])
	if err != nil {
		return keyring{}, fmt.Errorf("key file %s: %w: %w", path, ErrKey, err)
	}
	keys := keyring{file: path, identities: identities, recipient: recipient}
	for _, identity := range identities {
		codeKey, err := authenticationKey(identity)
		if err != nil {
			return keyring{}, fmt.Errorf("key file %s: %w: %w", path, ErrKey, err)
		}
		keys.codeKeys = append(keys.codeKeys, codeKey)
	}
	return keys, nil
}

// recipientOf returns the public key of an identity.
func recipientOf(identity age.Identity) (age.Recipient, error) {
	switch identity := identity.(type) {
	case *age.X25519Identity:
		return identity.Recipient(), nil
	case *age.HybridIdentity:
		return identity.Recipient(), nil
	}
	return nil, errors.New("its first identity cannot encrypt; use one that age-keygen has made")
}

// KeyPrints returns the fingerprints of the keys in the key file, in file order, or nil if there is no key file. The
// first key is used for encryption. A fingerprint is 16 hexadecimal digits of the SHA-256 of the public key, and
// reveals nothing about the secret key.
func (r *Repository) KeyPrints() []string {
	var prints []string
	for _, identity := range r.key.identities {
		if public, err := recipientOf(identity); err == nil {
			sum := sha256.Sum256([]byte(fmt.Sprint(public)))
			prints = append(prints, hex.EncodeToString(sum[:8]))
		}
	}
	return prints
}

// ConfirmKey verifies that this node has the same key as the other nodes, which could otherwise not restore its backups
// and WAL. The first caller creates a small encrypted object, and every node must be able to decrypt it. ConfirmKey
// returns ErrKey if this node cannot. It does nothing if the repository has no key.
func (r *Repository) ConfirmKey(ctx context.Context) error {
	if r.key.recipient == nil {
		return nil
	}
	_, err := r.readAll(ctx, keyObject, r.orNone)
	if errors.Is(err, ErrUnauthenticated) {
		return r.write(ctx, keyObject, nil, false) // written by an earlier version; the content is irrelevant
	}
	if errors.Is(err, ErrNotFound) {
		if err = r.write(ctx, keyObject, nil, true); errors.Is(err, ErrExists) {
			_, err = r.readAll(ctx, keyObject, r.orNone)
		}
	}
	if errors.Is(err, ErrKey) {
		return fmt.Errorf("repository %s: %w: other nodes write with a key that is not in %s; copy the same key file to every node, "+
			"or, if that key is lost for good, delete %s.* from the repository", r.place, ErrKey, r.key.file, keyObject)
	}
	return err
}

// ReencryptKeyCheck calls Reencrypt for the object used by ConfirmKey, if it exists.
func (r *Repository) ReencryptKeyCheck(ctx context.Context) error {
	if err := r.Reencrypt(ctx, keyObject); !errors.Is(err, ErrNotFound) {
		return err
	}
	return nil
}

// Reencrypt re-encrypts a small object with the current key if it was encrypted with an older one, so that the older
// key can be retired. It skips objects that no key can decrypt, and unauthenticated objects, which must not acquire a
// valid MAC this way. It returns ErrNotFound if the repository has a key and no such object.
func (r *Repository) Reencrypt(ctx context.Context, name string) error {
	if r.key.recipient == nil {
		return nil
	}
	current := &Repository{place: r.place, store: r.store, codec: r.codec, ext: r.ext, key: r.key}
	current.key.identities = r.key.identities[:1]
	_, err := current.readAll(ctx, name, false)
	if errors.Is(err, ErrUnauthenticated) {
		return nil
	}
	if !errors.Is(err, ErrKey) {
		return err
	}
	content, err := r.readAll(ctx, name, false)
	if errors.Is(err, ErrKey) || errors.Is(err, ErrUnauthenticated) {
		return nil
	}
	if err != nil {
		return err
	}
	return r.write(ctx, name, content, false)
}

func (r *Repository) write(ctx context.Context, name string, content []byte, ifAbsent bool) error {
	w, err := r.Create(ctx, name, CreateOptions{IfAbsent: ifAbsent})
	if err != nil {
		return err
	}
	defer w.Abort()
	if _, err := w.Write(content); err != nil {
		return err
	}
	_, err = w.Commit()
	return err
}

func (r *Repository) readAll(ctx context.Context, name string, orNone bool) ([]byte, error) {
	in, err := r.read(ctx, name, orNone)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	return io.ReadAll(in)
}
