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

	"filippo.io/age"

	"github.com/ramhq/ram/spec"
)

// NewKey returns a new private key.
func NewKey() string {
	key, err := age.GenerateX25519Identity()
	if err != nil {
		panic("password: crypto/rand never fails: " + err.Error())
	}
	return key.String()
}

// PublicKey returns the public key of a private one, or an empty string if that is not valid.
func PublicKey(private string) string {
	key, err := age.ParseX25519Identity(private)
	if err != nil {
		return ""
	}
	return key.Recipient().String()
}

// Parse returns the password in the content of a file, which is one line with or without its line end.
func Parse(text []byte) (string, error) {
	line := strings.TrimSuffix(strings.TrimSuffix(string(text), "\n"), "\r")
	if line == "" || strings.ContainsAny(line, "\x00\r\n") {
		return "", errors.New("a password must be one line that is not empty")
	}
	return line, nil
}

// padding is the multiple of bytes to which a password is padded with NUL bytes, to hide its length.
const padding = 32

// Encrypt returns the value for the attribute password of a role.
func Encrypt(public, password string) (string, error) {
	recipient, err := age.ParseX25519Recipient(public)
	if err != nil {
		return "", errors.New("the public key is not valid: use the output of ramctrl encrypt --show-key")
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
var ErrDecrypt = errors.New("the password cannot be decrypted with this cluster's key: run ramctrl encrypt again")

// Decrypt reverses Encrypt.
func Decrypt(private, value string) (string, error) {
	key, err := age.ParseX25519Identity(private)
	if err != nil {
		return "", ErrDecrypt
	}
	ciphertext := base64.NewDecoder(base64.StdEncoding, strings.NewReader(strings.TrimPrefix(value, spec.EncryptedPrefix)))
	r, err := age.Decrypt(ciphertext, key)
	if err != nil {
		return "", ErrDecrypt
	}
	plain, err := io.ReadAll(r)
	if err != nil {
		return "", fmt.Errorf("%w (%w)", ErrDecrypt, err)
	}
	return Parse(bytes.TrimRight(plain, "\x00"))
}
