// Package ident creates and validates backup names, identifiers and keys. It does not access a repository, so ramctrl
// can use it without linking the object store clients.
package ident

import (
	"fmt"
	"regexp"
	"strings"
	"time"

	"filippo.io/age"
)

// idTime is the layout of the timestamp that begins an ID: UTC, with a resolution of one second.
const idTime = "20060102T150405Z"

var namePattern = regexp.MustCompile(`^[a-z0-9][a-z0-9-]{0,40}$`)

// NewID returns the identifier of a backup that starts at the given time, such as "20260102T020000Z-nightly". The name
// comes from the schedule or the operator. NewID returns an error if ValidName rejects it.
func NewID(at time.Time, name string) (string, error) {
	if err := ValidName(name); err != nil {
		return "", err
	}
	return at.UTC().Format(idTime) + "-" + name, nil
}

// ValidName returns an error unless name consists of 1 to 41 lowercase letters, digits and hyphens, and does not begin
// with a hyphen.
func ValidName(name string) error {
	if !namePattern.MatchString(name) {
		return fmt.Errorf("the name %q cannot be used: use 1 to 41 characters of a-z, 0-9 and -, "+
			"beginning with a letter or a digit", name)
	}
	return nil
}

// ValidID returns an error unless id has the form produced by NewID. A valid identifier is safe to use in paths.
func ValidID(id string) error {
	if _, name, ok := split(id); !ok || !namePattern.MatchString(name) {
		return fmt.Errorf("%q is not the identifier of a backup, such as 20260102T020000Z-nightly; `ramctrl backup list` shows them", id)
	}
	return nil
}

// Started returns the start time encoded in an identifier, or the zero time if it has none.
func Started(id string) time.Time {
	at, _, _ := split(id)
	return at
}

func split(id string) (at time.Time, name string, ok bool) {
	text, name, found := strings.Cut(id, "-")
	at, err := time.Parse(idTime, text)
	if !found || err != nil || at.Format(idTime) != text {
		return time.Time{}, "", false
	}
	return at, name, true
}

// GenerateKey returns the content of a new key file in the format of age-keygen: one X25519 identity, with its public
// key in a comment. Backups encrypted with the key cannot be restored without this file.
func GenerateKey() (string, error) {
	//lint:ignore SA1019 ram 0.1.0 and the age of Debian 12 read only X25519 keys.
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("# public key: %s\n%s\n", identity.Recipient(), identity), nil
}
