package transport

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"
)

// Credentials authenticate this ramd to the other members of its cluster, and verify their identity. They are safe for
// concurrent use.
type Credentials struct {
	self Member
	// secrets returns the valid cluster secrets, the current one first: none before this ramd belongs to a cluster, and
	// two during a rotation.
	secrets func() []string
	// suffix follows the CA's ID in the SNI name; see joinSuffix.
	suffix string
	// tokenHash returns the token hash from which a CA is derived; see ServeTokenCAs. It may be nil.
	tokenHash func(caID string) string

	names     []string // names, caSecret, files and fromFiles are described at ServeClients
	caSecret  func() string
	files     func() CertificateFiles
	fromFiles loadedCertificate

	refusals refusals

	mu    sync.Mutex // guards known
	known []issuer   // one per secret; the elements are immutable
}

// issuer is a CA with the latest certificates that it issued to this ramd.
type issuer struct {
	*CA
	secret string
	own    *tls.Certificate
	// forClients is for clients that verify host names. It is nil unless ServeClients was given names.
	forClients *tls.Certificate
	caSecret   string // the result of Credentials.caSecret when forClients was issued
	issued     time.Time
}

// isFresh reports whether the certificates are not yet due for renewal, and were issued for caSecret.
func (i issuer) isFresh(now time.Time, caSecret string) bool {
	age := now.Round(0).Sub(i.issued)
	isRecent := age >= 0 && age <= renewAfter // the age is negative if the clock was set back
	return i.own != nil && isRecent && i.caSecret == caSecret
}

var errNoCluster = errors.New("this ramd does not belong to a cluster yet")

// NewCredentials returns the credentials of a member. The secrets function is called for each new connection.
func NewCredentials(self Member, secrets func() []string) *Credentials {
	return &Credentials{self: self, secrets: secrets}
}

// joinSuffix is appended to the SNI name by a client that uses the credentials of NewJoining.
const joinSuffix = ".join"

// NewJoining returns the credentials with which hosts that hold the cluster key authenticate before they are members.
// The keys function returns this host's keys, newest first.
func NewJoining(self Member, keys func() []string) *Credentials {
	return &Credentials{self: self, secrets: keys, suffix: joinSuffix}
}

// issuers returns the CAs of the valid secrets, renewing their certificates if necessary.
func (c *Credentials) issuers() ([]issuer, error) {
	secrets, now := c.secrets(), time.Now()
	if len(secrets) == 0 {
		return nil, errNoCluster
	}
	var caSecret string
	if c.caSecret != nil {
		caSecret = c.caSecret()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	current := func(i issuer, secret string) bool { return i.secret == secret && i.isFresh(now, caSecret) }
	if slices.EqualFunc(c.known, secrets, current) {
		return c.known, nil
	}
	next := make([]issuer, 0, len(secrets))
	for _, secret := range secrets {
		var i issuer
		if at := slices.IndexFunc(c.known, func(k issuer) bool { return k.secret == secret }); at >= 0 {
			i = c.known[at]
		} else {
			ca, err := NewCA([]byte(secret))
			if err != nil {
				return nil, err
			}
			i = issuer{CA: ca, secret: secret}
		}
		if !i.isFresh(now, caSecret) {
			cert, err := i.issue(c.self, now)
			if err != nil {
				return nil, err
			}
			i.own, i.issued = cert, now.Round(0) // the wall clock, by which peers verify the certificate
			i.forClients, i.caSecret = c.issueForClients(cmp.Or(caSecret, secret), now), caSecret
		}
		next = append(next, i)
	}
	c.known = next
	return next, nil
}

// issueForClients returns a certificate for the names given to ServeClients, or nil. Failure is not an error, because a
// host name may be invalid in a certificate and connections between members must still work.
func (c *Credentials) issueForClients(caSecret string, now time.Time) *tls.Certificate {
	if len(c.names) == 0 {
		return nil
	}
	ca, err := NewCA([]byte(caSecret))
	if err != nil {
		return nil
	}
	server, err := ca.IssueServer(c.names, now, Replaced{})
	if err != nil {
		return nil
	}
	pair, err := tls.X509KeyPair(server.PEM, server.PEM)
	if err != nil {
		return nil
	}
	return &pair
}

// CAIDOf returns the ID of the CA derived from secret. It returns the errors of NewCA.
func CAIDOf(secret string) (string, error) {
	a, err := NewCA([]byte(secret))
	if err != nil {
		return "", err
	}
	return a.id, nil
}

// CAID returns the ID of the cluster's CA, which is the fingerprint of its public key. It returns an error until
// the ramd belongs to a cluster.
func (c *Credentials) CAID() (string, error) {
	issuers, err := c.issuers()
	if err != nil {
		return "", err
	}
	return issuers[0].id, nil
}

// verify returns the member of this cluster that a certificate was issued to, and the ID of the issuing CA.
func (c *Credentials) verify(issuers []issuer, certs []*x509.Certificate) (m Member, ca string, err error) {
	if len(certs) == 0 {
		return m, "", errors.New("it has no certificate")
	}
	for _, i := range issuers {
		if m, err = i.verify(certs[0], time.Now()); err != nil {
			continue
		}
		if m.Cluster != c.self.Cluster {
			return m, "", fmt.Errorf("it belongs to cluster %q", m.Cluster)
		}
		return m, i.id, nil
	}
	return m, "", err
}

// DialMember connects to the ramd of a node and authenticates it before any data is sent: while a ramd is stopped, any
// user of its host can listen on its port. A failed handshake returns an *AuthenticationError.
//
// While an address keeps refusing connections, DialMember mostly returns that error without an attempt; see Streak.
func (c *Credentials) DialMember(ctx context.Context, addr, node string) (net.Conn, error) {
	if err := c.refusals.current(node, addr); err != nil {
		return nil, err
	}
	conn, err := c.dialMember(ctx, addr, node)
	c.refusals.record(node, addr, err)
	return conn, err
}

// ForgetRefusals makes the next DialMember for a node connect, because its ramd is known to run again.
func (c *Credentials) ForgetRefusals(node string) { c.refusals.forget(node) }

func (c *Credentials) dialMember(ctx context.Context, addr, node string) (net.Conn, error) {
	issuers, err := c.issuers()
	if err != nil {
		return nil, err
	}
	return dialTLS(ctx, addr, "the ramd of node "+node, DialTimeout, &tls.Config{
		MinVersion: tls.VersionTLS13,
		// The name selects the CA that this ramd trusts, because hosts switch to a new secret one at a time.
		ServerName: issuers[0].id + c.suffix,
		// The certificate names a node, not an address, so VerifyConnection replaces the standard verification.
		InsecureSkipVerify: true,
		VerifyConnection: func(s tls.ConnectionState) error {
			m, _, err := c.verify(issuers, s.PeerCertificates)
			if err != nil {
				return err
			}
			if m.Node != node {
				return fmt.Errorf("it is node %s", m.Node)
			}
			return nil
		},
		// During a rotation, present the certificate of a CA that the server accepts.
		GetClientCertificate: func(r *tls.CertificateRequestInfo) (*tls.Certificate, error) {
			for _, i := range issuers {
				if slices.ContainsFunc(r.AcceptableCAs, func(name []byte) bool { return bytes.Equal(name, i.cert.RawSubject) }) {
					return i.own, nil
				}
			}
			return issuers[0].own, nil
		},
	})
}

// dialTLS connects to addr and performs the TLS handshake within timeout. If the handshake fails, it returns an
// *AuthenticationError in which wanted describes the expected server.
func dialTLS(ctx context.Context, addr, wanted string, timeout time.Duration, config *tls.Config) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	raw, err := Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	conn := tls.Client(raw, config)
	if err := conn.HandshakeContext(ctx); err != nil {
		raw.Close()
		return nil, &AuthenticationError{addr, wanted, err}
	}
	return conn, nil
}

// AuthenticationError reports that the server at an address could not be authenticated. No application data was sent to it.
type AuthenticationError struct {
	Addr, Wanted string
	Err          error
}

// Error implements error.
func (e *AuthenticationError) Error() string {
	return fmt.Sprintf("could not authenticate the server at %s as %s: %s", e.Addr, e.Wanted, e.Err)
}

// Unwrap returns the handshake error.
func (e *AuthenticationError) Unwrap() error { return e.Err }

// MemberTransport returns an HTTP transport for https URLs that connects to one node with DialMember. The caller must
// call CloseIdleConnections when done.
func (c *Credentials) MemberTransport(node string) *http.Transport {
	return NewToMember(node, c.DialMember)
}

// MemberDialer connects to the ramd of a node and authenticates it, as DialMember does.
type MemberDialer func(ctx context.Context, addr, node string) (net.Conn, error)

// NewToMember is like MemberTransport but uses the given dialer.
func NewToMember(node string, dial MemberDialer) *http.Transport {
	t := New()
	t.DialTLSContext = func(ctx context.Context, _, addr string) (net.Conn, error) { return dial(ctx, addr, node) }
	return t
}

// serverConfig returns the TLS configuration for one incoming connection. A client certificate is optional; verified is
// called if the client presents a valid one.
func (c *Credentials) serverConfig(verified func(m Member, ca string)) (*tls.Config, error) {
	issuers, err := c.issuers()
	if err != nil {
		return nil, err
	}
	accepted := x509.NewCertPool()
	for _, i := range issuers {
		accepted.AddCert(i.cert)
	}
	return &tls.Config{
		MinVersion: tls.VersionTLS13, SessionTicketsDisabled: true,
		ClientAuth: tls.RequestClientCert, ClientCAs: accepted,
		GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
			// The SNI name selects the certificate. Members and holders of a token send the ID of the CA that they
			// trust. Other clients send a host name, or none.
			for _, i := range issuers {
				if i.id+c.suffix == hello.ServerName {
					return i.own, nil
				}
			}
			if !isCAID(hello.ServerName) {
				return c.forClients(issuers[0]), nil
			}
			if own := c.tokenCertificate(hello.ServerName); own != nil {
				return own, nil
			}
			// For an unknown CA, the client receives this member's certificate and reports the mismatch.
			return issuers[0].own, nil
		},
		VerifyConnection: func(s tls.ConnectionState) error {
			if len(s.PeerCertificates) == 0 {
				return nil
			}
			m, ca, err := c.verify(issuers, s.PeerCertificates)
			if err != nil {
				return err
			}
			c.refusals.forget(m.Node)
			verified(m, ca)
			return nil
		},
	}, nil
}

// trusts reports whether the secret of a CA is still valid.
func (c *Credentials) trusts(ca string) bool {
	issuers, err := c.issuers()
	return err == nil && slices.ContainsFunc(issuers, func(i issuer) bool { return i.id == ca })
}
