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

// A token for operators can have a second part after a dot, the ID of the cluster's authority. With it a client finds out
// whether a ramd of the cluster answers before it shows the token.
const tokenSeparator = "."

// JoinToken returns a token that has both parts.
func JoinToken(secret, authority string) string { return secret + tokenSeparator + authority }

// SplitToken returns the parts of a token. Tokens of earlier versions have no authority.
func SplitToken(token string) (secret, authority string) {
	secret, authority, _ = strings.Cut(token, tokenSeparator)
	return secret, authority
}

// ForToken returns the URL scheme and an HTTP transport for requests with a token. If the token names the authority,
// nothing is sent to anybody else than a ramd of the cluster. The caller closes the transport as one of New.
func ForToken(token string) (scheme string, t *http.Transport) {
	t = New()
	_, authority := SplitToken(token)
	if authority == "" {
		return Scheme, t
	}
	t.DialTLSContext = func(ctx context.Context, _, addr string) (net.Conn, error) { return dialCluster(ctx, addr, authority) }
	return MemberScheme, t
}

func dialCluster(ctx context.Context, addr, authority string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*DialTimeout)
	defer cancel()
	raw, err := Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	conn := tls.Client(raw, &tls.Config{
		MinVersion: tls.VersionTLS13, ServerName: authority,
		// VerifyConnection does it: only the fingerprint of the authority is known.
		InsecureSkipVerify: true,
		VerifyConnection:   func(s tls.ConnectionState) error { return verifyByID(s.PeerCertificates, authority) },
	})
	if err := conn.HandshakeContext(ctx); err != nil {
		raw.Close()
		return nil, &UnprovenError{addr, "a ramd of the cluster that the token is for", err}
	}
	return conn, nil
}

// verifyByID verifies certificates against the authority among them that has the ID.
func verifyByID(certs []*x509.Certificate, authority string) error {
	for _, c := range certs {
		if c.IsCA && authorityID(c.RawSubjectPublicKeyInfo) == authority {
			_, err := verify(certs[0], c, time.Now())
			return err
		}
	}
	return errors.New("its certificate does not belong to this cluster. If the cluster's secret was rotated, copy admin.token from the data directory of a ramd again")
}

// ProveToTokens lets this ramd prove itself to clients whose tokens name an authority of their own. hashOf returns the
// hash of the token that belongs to an authority; empty if there is none. Call it before the first connection.
//
// Such an authority is good for nothing else: members do not trust it. Who has the token can derive it too, and could
// only deceive others who have the same one.
func (c *Credentials) ProveToTokens(hashOf func(authority string) string) { c.tokenHash = hashOf }

// provenToToken returns a certificate of the authority of a token; nil if there is none.
func (c *Credentials) provenToToken(authority string) *tls.Certificate {
	if c.tokenHash == nil || authority == "" {
		return nil
	}
	hash := c.tokenHash(authority)
	if hash == "" {
		return nil
	}
	a, err := NewAuthority([]byte(hash))
	if err != nil {
		return nil
	}
	cert, err := a.issue(c.self, time.Now())
	if err != nil {
		return nil
	}
	return cert
}
