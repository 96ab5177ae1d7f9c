// Package password encrypts the passwords of roles for a cluster, in the age format with X25519 keys.
//
// See https://age-encryption.org/v1.
package password

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode"

	"filippo.io/age"
	"golang.org/x/text/unicode/norm"

	"github.com/ramhq/ram/spec"
)

// NewKey returns a new private key.
func NewKey() string {
	//lint:ignore SA1019 ram 0.1.0 and the age of Debian 12 read only X25519 keys.
	key, err := age.GenerateX25519Identity()
	if err != nil {
		panic("password: crypto/rand never fails: " + err.Error())
	}
	return key.String()
}

// PublicKey returns the public key for a private key, or "" if the private key is invalid.
func PublicKey(private string) string {
	key, err := age.ParseX25519Identity(private)
	if err != nil {
		return ""
	}
	return key.Recipient().String()
}

// Parse returns the password in a password file. It returns an error unless text is a single non-empty line without NUL
// bytes that SASLprep leaves unchanged. A trailing newline is optional.
func Parse(text []byte) (string, error) {
	line := strings.TrimSuffix(strings.TrimSuffix(string(text), "\n"), "\r")
	if line == "" || strings.ContainsAny(line, "\x00\r\n") {
		return "", errors.New("a password must be one line that is not empty")
	}
	if !norm.NFKC.IsNormalString(line) || strings.ContainsFunc(line, isMapped) {
		return "", errors.New("the password contains characters that clients normalize differently, such as a byte order mark, " +
			"a no-break space or a superscript: choose another password")
	}
	return line, nil
}

// isMapped reports whether SASLprep may remove or replace a character. libpq applies SASLprep, and other drivers apply
// its successor, PRECIS. If the two normalize a password differently, no SCRAM verifier works for all clients.
//
// See https://www.rfc-editor.org/rfc/rfc4013.
func isMapped(r rune) bool {
	if r <= unicode.MaxASCII {
		return false
	}
	return r == 0x034F || r == 0x1806 || unicode.In(r, unicode.Cf, unicode.Zs, unicode.Variation_Selector)
}

// padding hides the length of a password, which is padded with NUL bytes to a multiple of this size.
const padding = 32

// Encrypt encrypts a password for use in a role's password attribute. It returns an error if the public key is invalid.
func Encrypt(public, password string) (string, error) {
	//lint:ignore SA1019 ram 0.1.0 and the age of Debian 12 read only X25519 keys.
	recipient, err := age.ParseX25519Recipient(public)
	if err != nil {
		return "", errors.New("the public key is not valid: use the output of ramctrl secrets encrypt --show-key")
	}
	var ciphertext bytes.Buffer
	w, err := age.Encrypt(&ciphertext, recipient)
	if err != nil {
		return "", err
	}
	_, err = io.WriteString(w, password+strings.Repeat("\x00", padding-len(password)%padding))
	if err = errors.Join(err, w.Close()); err != nil {
		return "", err
	}
	return spec.EncryptedPrefix + base64.StdEncoding.EncodeToString(ciphertext.Bytes()), nil
}

// ErrDecrypt means that a value was damaged, or encrypted for another key.
var ErrDecrypt = errors.New("the password cannot be decrypted with this cluster's key: " +
	"run ramctrl secrets encrypt against this cluster, and replace the value")

// IsFor reports whether one of the private keys decrypts a value.
func IsFor(private []string, value string) bool {
	_, err := Decrypt(private, value)
	return err == nil
}

// Decrypt reverses Encrypt. The error wraps ErrDecrypt if the value is damaged, or if none of the private keys is valid
// and matches.
func Decrypt(private []string, value string) (string, error) {
	var keys []age.Identity
	for _, text := range private {
		if key, err := age.ParseX25519Identity(text); err == nil {
			keys = append(keys, key)
		}
	}
	ciphertext := base64.NewDecoder(base64.StdEncoding, strings.NewReader(strings.TrimPrefix(value, spec.EncryptedPrefix)))
	r, err := age.Decrypt(ciphertext, keys...)
	if err != nil {
		return "", ErrDecrypt
	}
	plain, err := io.ReadAll(r)
	if err != nil {
		return "", fmt.Errorf("%w (%w)", ErrDecrypt, err)
	}
	return Parse(bytes.TrimRight(plain, "\x00"))
}
