package transport

import (
	"bytes"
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
	// serverLifetime is how long the certificate of a server is valid. While ramd is stopped nobody renews it.
	serverLifetime = 2 * 365 * 24 * time.Hour
	// renewServerAfter is the age at which it is replaced.
	renewServerAfter = 30 * 24 * time.Hour
)

// ServerCertificate is the certificate with which a server that is no ramd, such as PostgreSQL, proves who it is, with its
// private key. It does not let anybody speak as a member of the cluster.
type ServerCertificate struct {
	// PEM has the key and the certificate. One file with both is never half replaced.
	PEM  []byte
	leaf *x509.Certificate
	// ends is when clients stop accepting it, because it or one that it depends on ends. Zero stands for the end of leaf.
	ends time.Time
	// vouchers are certificates by which earlier authorities vouch for that of leaf.
	vouchers []*x509.Certificate
}

// Replaced is what a new certificate takes the place of.
type Replaced struct {
	Certificate ServerCertificate
	// Authority is the former one while it is replaced, or nil.
	Authority *Authority
}

// IssueServer returns a new certificate for a server that clients reach under any of the names, which may be IP addresses.
// Clients that still know only the replaced authority accept it too.
func (a *Authority) IssueServer(names []string, now time.Time, before Replaced) (ServerCertificate, error) {
	// SCRAM in libpq 15 to 19 cannot use certificates with Ed25519.
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return ServerCertificate{}, err
	}
	template := &x509.Certificate{
		// Without an organisation it is no member's certificate: see verify.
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
	vouchers := slices.DeleteFunc(slices.Clone(before.Certificate.vouchers), func(v *x509.Certificate) bool {
		return now.After(v.NotAfter) || !a.key.PublicKey.Equal(v.PublicKey)
	})
	if before.Authority != nil && len(vouchers) == 0 {
		voucher, err := before.Authority.vouchFor(a, now)
		if err != nil {
			return ServerCertificate{}, err
		}
		vouchers = append(vouchers, voucher)
	}
	for _, v := range vouchers {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: v.Raw})...)
	}
	return ParseServerCertificate(text)
}

// vouchFor returns a certificate for the key of the authority that replaces this one.
func (a *Authority) vouchFor(next *Authority, now time.Time) (*x509.Certificate, error) {
	template := &x509.Certificate{
		Subject: next.cert.Subject, SubjectKeyId: next.cert.SubjectKeyId, NotBefore: now.Add(-clockTolerance), NotAfter: now.Add(serverLifetime),
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, next.key.Public(), a.key)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}

// ParseServerCertificate reads the PEM of a ServerCertificate.
func ParseServerCertificate(text []byte) (ServerCertificate, error) {
	pair, err := tls.X509KeyPair(text, text)
	if err != nil {
		return ServerCertificate{}, err
	}
	c := ServerCertificate{PEM: text, leaf: pair.Leaf}
	for _, der := range pair.Certificate[1:] {
		voucher, err := x509.ParseCertificate(der)
		if err != nil {
			return ServerCertificate{}, err
		}
		c.vouchers = append(c.vouchers, voucher)
	}
	return c, nil
}

// OwnCertificate reads the certificate that an operator has given to the server of a host, and returns an error if clients
// who trust the authorities would not accept it.
func OwnCertificate(text, authorities []byte, host string) (ServerCertificate, error) {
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
	roots, between := x509.NewCertPool(), x509.NewCertPool()
	roots.AppendCertsFromPEM(authorities)
	for _, cert := range chain[1:] {
		between.AddCert(cert)
	}
	ways, err := own.leaf.Verify(x509.VerifyOptions{Roots: roots, Intermediates: between, DNSName: host})
	for _, way := range ways {
		if ends := endOf(way); ends.After(own.ends) {
			own.ends = ends
		}
	}
	return own, err
}

// endOf returns when the first certificate of a chain ends.
func endOf(chain []*x509.Certificate) time.Time {
	ends := chain[0].NotAfter
	for _, c := range chain[1:] {
		if c.NotAfter.Before(ends) {
			ends = c.NotAfter
		}
	}
	return ends
}

// Ends returns when clients stop accepting the certificate; zero if there is none.
func (c ServerCertificate) Ends() time.Time {
	if c.ends.IsZero() && c.leaf != nil {
		return c.leaf.NotAfter
	}
	return c.ends
}

// EndsSoon returns an error if clients will not accept the certificate for much longer.
func (c ServerCertificate) EndsSoon(now time.Time) error { return endsSoon(c.Ends(), now) }

// expiryNotice is how long before its end a certificate becomes a problem. Programs that renew certificates do so earlier.
const expiryNotice = 10 * 24 * time.Hour

func endsSoon(ends, now time.Time) error {
	if ends.IsZero() || now.Add(expiryNotice).Before(ends) {
		return nil
	}
	return fmt.Errorf("it is valid until %s only", ends.UTC().Format(time.DateTime))
}

// Serves reports whether the certificate is of the authority, has the names, and is not due to be replaced.
func (c ServerCertificate) Serves(a *Authority, names []string, now time.Time) bool {
	if c.leaf == nil || now.Sub(c.leaf.NotBefore) > clockTolerance+renewServerAfter || now.Before(c.leaf.NotBefore) {
		return false
	}
	missing := slices.ContainsFunc(names, func(name string) bool { return !slices.Contains(c.leaf.DNSNames, name) })
	return !missing && c.leaf.CheckSignatureFrom(a.cert) == nil
}

// NamesSignedBy returns the names in the certificate if one of the authorities has signed it, which may be nil.
func (c ServerCertificate) NamesSignedBy(authorities ...*Authority) []string {
	for _, a := range authorities {
		if a != nil && c.leaf != nil && c.leaf.CheckSignatureFrom(a.cert) == nil {
			return c.leaf.DNSNames
		}
	}
	return nil
}

// AuthoritiesFile is the file in ramd's directory that has AuthoritiesPEM. Everybody may read it who may enter the directory.
const AuthoritiesFile = "ca.crt"

// AuthoritiesPEM returns the certificates of the authorities that belong to secrets, for clients that verify servers. The
// same secrets always give the same text.
func AuthoritiesPEM(secrets []string) ([]byte, error) {
	var text []byte
	for _, secret := range secrets {
		a, err := NewAuthority([]byte(secret))
		if err != nil {
			return nil, err
		}
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: a.cert.Raw})...)
	}
	return text, nil
}

// VerifyPostgres returns these errors for a server that does not offer TLS, or that has yet to load its certificate.
var (
	ErrNoTLS            = errors.New("it offers no TLS")
	ErrOtherCertificate = errors.New("it presents a certificate other than the configured one")
)

// errEd25519 is because of libpq 15 to 19, which finds no digest for the binding of SCRAM to the connection.
var errEd25519 = errors.New("the certificate is signed with an Ed25519 key, which prevents PostgreSQL clients from using SCRAM: have it signed with ECDSA or RSA")

// VerifyPostgres makes sure that the PostgreSQL server at an address shows the certificate, and that clients accept it which
// trust the authorities and connect to the host. It does not log in.
func VerifyPostgres(ctx context.Context, host string, port int, want ServerCertificate, authorities []byte) error {
	conn, err := DialPostgres(ctx, Address(host, port))
	if err != nil {
		return err
	}
	defer conn.Close()
	if deadline, ok := ctx.Deadline(); ok {
		if err := conn.SetDeadline(deadline); err != nil {
			return err
		}
	}
	// SSLRequest, see "Message Formats" in PostgreSQL's manual.
	if _, err := conn.Write([]byte{0, 0, 0, 8, 4, 210, 22, 47}); err != nil {
		return err
	}
	var answer [1]byte
	if _, err := io.ReadFull(conn, answer[:]); err != nil {
		return err
	}
	if answer[0] != 'S' {
		return ErrNoTLS
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authorities)
	encrypted := tls.Client(conn, &tls.Config{RootCAs: roots, ServerName: host, MinVersion: tls.VersionTLS12})
	if err := encrypted.HandshakeContext(ctx); err != nil {
		return err
	}
	defer encrypted.Close() // tells the server that this is the end, and not a broken connection that it logs
	shown := encrypted.ConnectionState().PeerCertificates[0]
	switch {
	case want.leaf != nil && !bytes.Equal(shown.Raw, want.leaf.Raw):
		return ErrOtherCertificate
	case shown.SignatureAlgorithm == x509.PureEd25519:
		return errEd25519
	}
	return nil
}
