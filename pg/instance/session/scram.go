package session

import (
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/text/secure/precis"
)

const (
	scramMethod     = "SCRAM-SHA-256"
	scramIterations = 4096
	// replicationIterations is the SCRAM iteration count for roles other than superusers. Iterations slow down password
	// guessing, but these passwords have 256 random bits and cannot be guessed anyway. The default count would take a
	// third of the time that a standby needs to connect to a new primary, and commits wait during that time.
	replicationIterations = 1
	// maxIterations limits the work of Verifies, because every role can store any verifier as its own password.
	maxIterations = 100_000
	scramSaltSize = 16
)

// Verifier returns the SCRAM verifier of a password, with a random salt and PostgreSQL's default iteration count.
func Verifier(password string) (string, error) { return makeVerifier(password, scramIterations) }

// hashedPassword matches an MD5 hash, and a SCRAM verifier with a salt and two keys of 32 bytes in base64.
var hashedPassword = regexp.MustCompile(strings.ReplaceAll(
	`^(md5[0-9a-f]{32}|SCRAM-SHA-256\$\d+:(@{4})*(@{4}|@{3}=|@{2}==)\$@{43}=:@{43}=)$`, "@", "[A-Za-z0-9+/]"))

// IsHashed reports whether a password is already in one of the formats of pg_authid.rolpassword. PostgreSQL stores such
// a password unchanged. It contains no character that needs quoting in an SQL literal.
//
// See https://www.postgresql.org/docs/current/sql-createrole.html.
func IsHashed(password string) bool { return hashedPassword.MatchString(password) }

// makeVerifier returns the verifier that PostgreSQL stores for a password:
// SCRAM-SHA-256$iterations:salt$StoredKey:ServerKey.
//
// See https://www.rfc-editor.org/rfc/rfc5803.
func makeVerifier(password string, iterations int) (string, error) {
	salt := make([]byte, scramSaltSize)
	_, _ = rand.Read(salt) // never fails
	return verifierWith(password, salt, iterations)
}

func verifierWith(password string, salt []byte, iterations int) (string, error) {
	salted, err := pbkdf2.Key(sha256.New, normalize(password), salt, iterations, sha256.Size)
	if err != nil {
		return "", err
	}
	stored := sha256.Sum256(sign(salted, "Client Key"))
	encode := base64.StdEncoding.EncodeToString
	return fmt.Sprintf("%s$%d:%s$%s:%s", scramMethod, iterations, encode(salt), encode(stored[:]), encode(sign(salted, "Server Key"))), nil
}

func sign(key []byte, text string) []byte {
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(text))
	return mac.Sum(nil)
}

// normalize prepares a password as PostgreSQL's clients do (SASLprep). A password that cannot
// be normalized is used as it is.
func normalize(password string) string {
	text, err := precis.OpaqueString.String(password)
	if err != nil {
		return password
	}
	return text
}

// Verifies reports whether a stored SCRAM-SHA-256 verifier matches password. It returns false for any other format.
func Verifies(verifier, password string) bool {
	method, rest, found := strings.Cut(verifier, "$")
	if !found || method != scramMethod {
		return false
	}
	parameters, _, _ := strings.Cut(rest, "$")
	count, saltText, _ := strings.Cut(parameters, ":")
	iterations, err := strconv.Atoi(count)
	if err != nil || iterations < 1 || iterations > maxIterations {
		return false
	}
	salt, err := base64.StdEncoding.DecodeString(saltText)
	if err != nil {
		return false
	}
	want, err := verifierWith(password, salt, iterations)
	return err == nil && hmac.Equal([]byte(want), []byte(verifier))
}

// VerifierCache caches the results of Verifies, which takes about a millisecond. The zero value is ready to use, and is
// safe for concurrent use.
type VerifierCache struct {
	mu      sync.Mutex
	results map[comparison]bool
}

type comparison struct{ verifier, password string }

// Verifies is like the function Verifies, but caches the result.
func (c *VerifierCache) Verifies(verifier, password string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	result, known := c.results[comparison{verifier, password}]
	if !known {
		result = Verifies(verifier, password)
		if c.results == nil {
			c.results = map[comparison]bool{}
		}
		c.results[comparison{verifier, password}] = result
	}
	return result
}
