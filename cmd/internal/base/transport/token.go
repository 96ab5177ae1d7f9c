package transport

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/http"
	"strings"
	"time"
)

// An operator token may have a second part after a dot: the ID of the cluster's CA. A client uses it to authenticate
// the ramd before sending the token.
const tokenSeparator = "."

// JoinToken returns the token made of a secret and a CA's ID.
func JoinToken(secret, ca string) string { return secret + tokenSeparator + ca }

// SplitToken returns the parts of a token. The CA ID is empty if the token has only one part.
func SplitToken(token string) (secret, ca string) {
	secret, ca, _ = strings.Cut(token, tokenSeparator)
	return secret, ca
}

// ForToken returns the URL scheme and an HTTP transport for requests with a token. If the token names a CA, the
// transport sends data only to an authenticated ramd of the cluster, and otherwise fails with an *AuthenticationError. The
// caller must call CloseIdleConnections when done.
func ForToken(token string) (scheme string, t *http.Transport) {
	t = New()
	_, ca := SplitToken(token)
	if ca == "" {
		return Scheme, t
	}
	t.DialTLSContext = func(ctx context.Context, _, addr string) (net.Conn, error) {
		return dialTLS(ctx, addr, "a ramd of the cluster that the token is for", 2*DialTimeout, &tls.Config{
			MinVersion: tls.VersionTLS13, ServerName: ca,
			// Only the CA's fingerprint is known, so VerifyConnection replaces the standard verification.
			InsecureSkipVerify: true,
			VerifyConnection:   func(s tls.ConnectionState) error { return verifyByID(s.PeerCertificates, ca) },
		})
	}
	return MemberScheme, t
}

// verifyByID verifies a chain against the CA certificate in it that has the given ID.
func verifyByID(certs []*x509.Certificate, ca string) error {
	for _, c := range certs {
		if c.IsCA && caID(c.RawSubjectPublicKeyInfo) == ca {
			_, err := verify(certs[0], c, time.Now())
			return err
		}
	}
	return errors.New("its certificate does not belong to this cluster. Each cluster has its own tokens. If the " +
		"cluster was rebuilt or its secrets were rotated, copy admin.token from the data directory of a ramd again; " +
		"after a rebuild, also create the other tokens again with ramctrl secrets token create")
}

// ServeTokenCAs lets this ramd authenticate itself to clients whose tokens have a separate CA. The hashOf function
// returns the hash of the token that belongs to a CA, or "" if there is none; it may delay the handshake. ServeTokenCAs
// must be called before the first connection.
//
// Members do not trust such a CA. A holder of the token can derive it too, but could deceive only other holders of the
// same token.
func (c *Credentials) ServeTokenCAs(hashOf func(ca string) string) { c.tokenHash = hashOf }

// tokenCertificate returns a certificate issued by the CA of a token, or nil if there is no such token.
func (c *Credentials) tokenCertificate(ca string) *tls.Certificate {
	if c.tokenHash == nil {
		return nil
	}
	hash := c.tokenHash(ca)
	if hash == "" {
		return nil
	}
	a, err := NewCA([]byte(hash))
	if err != nil {
		return nil
	}
	cert, err := a.issue(c.self, time.Now())
	if err != nil {
		return nil
	}
	return cert
}
