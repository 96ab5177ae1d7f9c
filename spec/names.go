package spec

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// maxNameLength leaves room for a prefix within the 63 bytes that PostgreSQL allows for the names of replication slots
// and applications.
const maxNameLength = 50

var namePattern = regexp.MustCompile(`^[a-z]([a-z0-9-]*[a-z0-9])?$`)

// nameProblem returns why name is invalid for a cluster, node, repository or backup, or "" if it is valid. A valid name
// is a lower-case DNS label that begins with a letter, so it is usable as a host name and as a file name. pg.SlotName
// derives a slot name from it by replacing hyphens with underscores. Names contain no underscores, so slot names are
// unique.
func nameProblem(name string) string {
	switch {
	case name == "":
		return "it is empty"
	case len(name) > maxNameLength:
		return fmt.Sprintf("it has %d characters, more than %d", len(name), maxNameLength)
	case !namePattern.MatchString(name):
		return "only lower-case letters, digits and inner hyphens are allowed, beginning with a letter"
	}
	return ""
}

// IsName reports whether name is valid for a cluster, node, repository or backup.
func IsName(name string) bool { return nameProblem(name) == "" }

// LocalCopyName returns the name that ramctrl dev up gives its copy of a cluster. For a valid name, the result is valid
// and differs from it.
func LocalCopyName(cluster string) string {
	// The name is shortened so that the suffix fits in any case.
	const maxKept = 40
	name := strings.TrimRight(cluster[:min(len(cluster), maxKept)], "-") + "-dev"
	if name == cluster {
		return name + "2"
	}
	return name
}

// validateName reports an invalid name of a cluster or block, and returns whether the name is valid.
func validateName(p *problems, at, noun, name string) bool {
	reason := nameProblem(name)
	if reason == "" {
		return true
	}
	hint := `use lower-case letters, digits and hyphens, beginning with a letter, such as "db-1"`
	if suggestion := SuggestName(name); suggestion != "" {
		hint = `write "` + suggestion + `"`
	}
	p.errorf(at, hint, "%s name %q cannot be used: %s", noun, name, reason)
	return false
}

// usedNames detects duplicate names among the blocks of one kind.
type usedNames map[string]bool

func (used usedNames) claim(p *problems, at, noun, plural, name string) {
	if used[name] {
		p.errorf(at, "give each "+noun+" a unique name", "there are two %s named %q", plural, name)
	}
	used[name] = true
}

// SuggestName returns a valid name that is similar to an invalid one, or an empty string.
func SuggestName(name string) string {
	mapped := strings.Map(func(r rune) rune {
		switch {
		case r >= 'a' && r <= 'z', r >= '0' && r <= '9', r == '-':
			return r
		case r == '_', r == '.', r == ' ':
			return '-'
		}
		return -1
	}, strings.ToLower(name))
	mapped = strings.Trim(mapped, "-")
	if nameProblem(mapped) != "" {
		return ""
	}
	return mapped
}

// passwordPolicyPrefixes are prefixes of parameters that configure how passwords are handled, but do not contain a
// password. The parameters belong to PostgreSQL or to its password policy modules.
var passwordPolicyPrefixes = []string{
	"credcheck.", "md5_password_warnings", "password_encryption", "password_expiration_warning_threshold",
	"passwordcheck.", "ssl_passphrase_command",
}

// IsSecretName reports whether a parameter or attribute with this name probably holds a secret. A spec must not contain
// secrets, and a plan must not print them.
func IsSecretName(name string) bool {
	lower := strings.ToLower(name)
	hasPrefix := func(prefix string) bool { return strings.HasPrefix(lower, prefix) }
	if strings.HasSuffix(lower, "_file") || slices.ContainsFunc(passwordPolicyPrefixes, hasPrefix) {
		return false
	}
	return slices.ContainsFunc(secretWords, func(word string) bool { return strings.Contains(lower, word) })
}

var secretWords = []string{
	"password", "passwd", "passphrase", "secret", "token", "credential", "private_key", "access_key", "api_key", "apikey",
}
