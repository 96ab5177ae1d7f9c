package transport

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"time"
)

const (
	// serverLifetime is the validity period of a server certificate. It is long because a stopped ramd cannot renew it.
	serverLifetime = 2 * 365 * 24 * time.Hour
	// renewServerAfter is the age at which a server certificate is renewed.
	renewServerAfter = 30 * 24 * time.Hour
)

// ServerCertificate is the certificate and private key of a server other than ramd, such as PostgreSQL. It cannot be
// used to authenticate as a cluster member.
type ServerCertificate struct {
	// PEM holds the key and the certificate, so that both can be replaced atomically in one file.
	PEM  []byte
	leaf *x509.Certificate
	// expiry is the earliest expiration time in the chain. Zero means that of leaf.
	expiry time.Time
	// crossCerts are cross-certificates in which previous CAs sign the CA of leaf.
	crossCerts []*x509.Certificate
}

// Replaced describes the predecessors of a new certificate. The zero value means none.
type Replaced struct {
	Certificate ServerCertificate
	// CA is the previous CA during a rotation, and otherwise nil.
	CA *CA
}

// IssueServer returns a new server certificate for names, which are host names or IP addresses and must not be empty.
// Clients that trust only the replaced CA accept it too.
func (a *CA) IssueServer(names []string, now time.Time, before Replaced) (ServerCertificate, error) {
	// SCRAM in libpq 15 to 19 cannot use certificates with Ed25519.
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return ServerCertificate{}, err
	}
	template := &x509.Certificate{
		// Without an organization, this certificate cannot be used as a member certificate; see verify.
		Subject:   pkix.Name{CommonName: names[0]},
		NotBefore: now.Add(-clockTolerance), NotAfter: now.Add(serverLifetime),
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
		// libpq before version 15 looks for IP addresses among the DNS names.
		DNSNames: names,
	}
	for _, name := range names {
		if ip := net.ParseIP(name); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, key.Public(), a.key)
	if err != nil {
		return ServerCertificate{}, err
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return ServerCertificate{}, err
	}
	text := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})
	text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
	// Keep the unexpired cross-certificates for this CA's key. If there is none during a rotation, the previous CA
	// signs one.
	crossCerts := slices.DeleteFunc(slices.Clone(before.Certificate.crossCerts), func(v *x509.Certificate) bool {
		return now.After(v.NotAfter) || !a.key.PublicKey.Equal(v.PublicKey)
	})
	if before.CA != nil && len(crossCerts) == 0 {
		crossCert, err := before.CA.crossSign(a, now)
		if err != nil {
			return ServerCertificate{}, err
		}
		crossCerts = append(crossCerts, crossCert)
	}
	for _, v := range crossCerts {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: v.Raw})...)
	}
	return ParseServerCertificate(text)
}

// crossSign returns a cross-certificate for the key of the CA that replaces this one.
func (a *CA) crossSign(next *CA, now time.Time) (*x509.Certificate, error) {
	template := &x509.Certificate{
		Subject: next.cert.Subject, SubjectKeyId: next.cert.SubjectKeyId, NotBefore: now.Add(-clockTolerance),
		NotAfter: now.Add(serverLifetime),
		IsCA:     true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, next.key.Public(), a.key)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}

// ParseServerCertificate parses ServerCertificate.PEM. It fails unless text contains a certificate and the matching
// key.
func ParseServerCertificate(text []byte) (ServerCertificate, error) {
	pair, err := tls.X509KeyPair(text, text)
	if err != nil {
		return ServerCertificate{}, err
	}
	c := ServerCertificate{PEM: text, leaf: pair.Leaf}
	for _, der := range pair.Certificate[1:] {
		crossCert, err := x509.ParseCertificate(der)
		if err != nil {
			return ServerCertificate{}, err
		}
		c.crossCerts = append(c.crossCerts, crossCert)
	}
	return c, nil
}

// ParseOperatorCertificate parses an operator-supplied server certificate. It returns an error if clients that trust
// the given CAs (PEM) and connect to host would reject it. If only the verification fails, the certificate is returned
// together with the error.
func ParseOperatorCertificate(text, cas []byte, host string) (ServerCertificate, error) {
	var chain []*x509.Certificate
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return ServerCertificate{}, err
		}
		chain = append(chain, cert)
	}
	if len(chain) == 0 {
		return ServerCertificate{}, errors.New("it has no certificate in PEM format")
	}
	own := ServerCertificate{PEM: text, leaf: chain[0]}
	if own.leaf.SignatureAlgorithm == x509.PureEd25519 {
		return own, errEd25519
	}
	roots, intermediates := x509.NewCertPool(), x509.NewCertPool()
	roots.AppendCertsFromPEM(cas)
	for _, cert := range chain[1:] {
		intermediates.AddCert(cert)
	}
	verified, err := own.leaf.Verify(x509.VerifyOptions{Roots: roots, Intermediates: intermediates, DNSName: host})
	// Clients need only one valid chain, so the one that lasts longest determines the expiry.
	for _, path := range verified {
		if expiry := chainExpiry(path); expiry.After(own.expiry) {
			own.expiry = expiry
		}
	}
	return own, err
}

// chainExpiry returns the earliest expiration time in a chain.
func chainExpiry(chain []*x509.Certificate) time.Time {
	return slices.MinFunc(chain, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }).NotAfter
}

// Expiry returns when the certificate or its chain expires, or the zero time if there is no certificate.
func (c ServerCertificate) Expiry() time.Time {
	if c.expiry.IsZero() && c.leaf != nil {
		return c.leaf.NotAfter
	}
	return c.expiry
}

// CheckExpiry returns an error if the certificate has expired or expires within ten days.
func (c ServerCertificate) CheckExpiry(now time.Time) error { return checkExpiry(c.Expiry(), now) }

// expiryNotice is how long before expiration a certificate is reported as a problem. Renewal tools act earlier.
const expiryNotice = 10 * 24 * time.Hour

func checkExpiry(expiry, now time.Time) error {
	if expiry.IsZero() || now.Add(expiryNotice).Before(expiry) {
		return nil
	}
	return ExpiryError{NotAfter: expiry}
}

// ExpiryError is the problem of a certificate that has expired, or expires soon.
type ExpiryError struct{ NotAfter time.Time }

func (e ExpiryError) Error() string {
	return fmt.Sprintf("it is valid until %s only", e.NotAfter.UTC().Format(time.DateTime))
}

// Serves reports whether the certificate is signed by a, covers all names, and is not due for renewal.
func (c ServerCertificate) Serves(a *CA, names []string, now time.Time) bool {
	if c.leaf == nil || now.Sub(c.leaf.NotBefore) > clockTolerance+renewServerAfter || now.Before(c.leaf.NotBefore) {
		return false
	}
	missing := slices.ContainsFunc(names, func(name string) bool { return !slices.Contains(c.leaf.DNSNames, name) })
	return !missing && c.leaf.CheckSignatureFrom(a.cert) == nil
}

// NamesSignedBy returns the names in the certificate if one of the given CAs signed it, and otherwise nil. Nil CAs are
// ignored.
func (c ServerCertificate) NamesSignedBy(cas ...*CA) []string {
	for _, a := range cas {
		if a != nil && c.leaf != nil && c.leaf.CheckSignatureFrom(a.cert) == nil {
			return c.leaf.DNSNames
		}
	}
	return nil
}

// CABundleFile is the name of the world-readable file in ramd's directory that contains CABundlePEM.
const CABundleFile = "ca.crt"

// CABundlePEM returns the certificates of the CAs derived from secrets, for clients that verify servers. The result
// is deterministic. It returns the errors of NewCA.
func CABundlePEM(secrets []string) ([]byte, error) {
	var text []byte
	for _, secret := range secrets {
		a, err := NewCA([]byte(secret))
		if err != nil {
			return nil, err
		}
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: a.cert.Raw})...)
	}
	return text, nil
}

// Errors returned by VerifyPostgres if the server does not offer TLS, or has not yet loaded its certificate.
var (
	ErrNoTLS            = errors.New("it offers no TLS")
	ErrOtherCertificate = errors.New("it presents a certificate other than the configured one")
)

// errEd25519 rejects a certificate signed with Ed25519. libpq 15 to 19 cannot derive a digest for SCRAM channel binding
// from such a certificate.
var errEd25519 = errors.New("the certificate is signed with an Ed25519 key, " +
	"which prevents PostgreSQL clients from using SCRAM: have it signed with ECDSA or RSA")

// VerifyPostgres checks that the PostgreSQL server at addr (host:port) presents want, and that clients that trust the
// given CAs (PEM) accept it for the name host. It does not log in. It returns ErrNoTLS, ErrOtherCertificate, or a
// connection or verification error.
func VerifyPostgres(ctx context.Context, addr, host string, want ServerCertificate, cas []byte) error {
	conn, err := DialPostgres(ctx, addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	if deadline, ok := ctx.Deadline(); ok {
		if err := conn.SetDeadline(deadline); err != nil {
			return err
		}
	}
	// SSLRequest; see https://www.postgresql.org/docs/current/protocol-message-formats.html.
	if _, err := conn.Write([]byte{0, 0, 0, 8, 4, 210, 22, 47}); err != nil {
		return err
	}
	var response [1]byte
	if _, err := io.ReadFull(conn, response[:]); err != nil {
		return err
	}
	if response[0] != 'S' {
		return ErrNoTLS
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(cas)
	encrypted := tls.Client(conn, &tls.Config{RootCAs: roots, ServerName: host, MinVersion: tls.VersionTLS12})
	isOther := func(presented *x509.Certificate) bool { return want.leaf != nil && !presented.Equal(want.leaf) }
	err = encrypted.HandshakeContext(ctx)
	if rejected, ok := errors.AsType[*tls.CertificateVerificationError](err); ok && isOther(rejected.UnverifiedCertificates[0]) {
		return fmt.Errorf("%w: %w", ErrOtherCertificate, err) // it may have a previous CA, or previous names
	}
	if err != nil {
		return err
	}
	defer encrypted.Close() // close cleanly, so that the server does not log a broken connection
	presented := encrypted.ConnectionState().PeerCertificates[0]
	switch {
	case isOther(presented):
		return ErrOtherCertificate
	case presented.SignatureAlgorithm == x509.PureEd25519:
		return errEd25519
	}
	return nil
}
