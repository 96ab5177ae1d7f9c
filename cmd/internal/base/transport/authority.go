package transport

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"errors"
	"fmt"
	"math/big"
	"time"
)

// Member is who a certificate was issued to: a node of a cluster.
type Member struct{ Cluster, Node string }

// Authority is the certificate authority of a cluster. Every ramd derives the same one from a secret of the
// cluster, so nothing has to be distributed, and no node has to be asked for a certificate.
type Authority struct {
	id   string
	key  *ecdsa.PrivateKey
	cert *x509.Certificate
}

// authorityInfo tells the key of the authority from others that may be derived from the same secret.
const authorityInfo = "ram certificate authority 1"

// NewAuthority derives the authority from a secret of at least 32 random bytes.
func NewAuthority(secret []byte) (*Authority, error) {
	if len(secret) < sha256.Size {
		return nil, errors.New("the cluster's secret is too short for a certificate authority")
	}
	key, err := deriveKey(secret)
	if err != nil {
		return nil, err
	}
	public, err := x509.MarshalPKIXPublicKey(key.Public())
	if err != nil {
		return nil, err
	}
	a := &Authority{id: authorityID(public), key: key}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), SubjectKeyId: []byte(a.id),
		Subject:   pkix.Name{Organization: []string{"ram"}, CommonName: "ram " + a.id},
		NotBefore: time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC),
		NotAfter:  time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC), // RFC 5280's date for "no end"
		IsCA:      true, BasicConstraintsValid: true, MaxPathLen: 1, // see vouchFor
		KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(nil, template, template, key.Public(), key) // without randomness, every host makes the same one
	if err != nil {
		return nil, err
	}
	a.cert, err = x509.ParseCertificate(der)
	return a, err
}

// authorityDigits is the length of the ID of an authority.
const authorityDigits = 32

// authorityID returns the fingerprint of an authority's public key, in hexadecimal digits.
func authorityID(publicKey []byte) string {
	sum := sha256.Sum256(publicKey)
	return hex.EncodeToString(sum[:authorityDigits/2])
}

// deriveKey returns the private key that belongs to a secret. Nearly every 32 bytes are a valid key; the
// counter is for the others.
func deriveKey(secret []byte) (*ecdsa.PrivateKey, error) {
	for n := range 100 {
		raw, err := hkdf.Key(sha256.New, secret, nil, fmt.Sprintf("%s.%d", authorityInfo, n), 32)
		if err != nil {
			return nil, err
		}
		if key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), raw); err == nil {
			return key, nil
		}
	}
	return nil, errors.New("no key can be derived from the cluster's secret")
}

const (
	// clockTolerance is how wrong the clock of a host may be. A certificate is valid for as long before and
	// after it was issued: failover must not depend on clocks that agree.
	clockTolerance = 30 * 24 * time.Hour
	// renewAfter is the age at which a ramd replaces its certificate.
	renewAfter = 24 * time.Hour
)

// issue returns a new certificate for a member, with a new key.
func (a *Authority) issue(m Member, now time.Time) (*tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject:   pkix.Name{Organization: []string{m.Cluster}, CommonName: m.Node},
		NotBefore: now.Add(-clockTolerance), NotAfter: now.Add(clockTolerance),
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, key.Public(), a.key)
	if err != nil {
		return nil, err
	}
	return &tls.Certificate{Certificate: [][]byte{der, a.cert.Raw}, PrivateKey: key}, nil
}

// verify returns the member that a certificate was issued to.
func (a *Authority) verify(cert *x509.Certificate, now time.Time) (Member, error) {
	return verify(cert, a.cert, now)
}

func verify(cert, authority *x509.Certificate, now time.Time) (Member, error) {
	roots := x509.NewCertPool()
	roots.AddCert(authority)
	_, err := cert.Verify(x509.VerifyOptions{Roots: roots, CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}})
	var invalid x509.CertificateInvalidError
	if errors.As(err, &invalid) && invalid.Reason == x509.Expired {
		return Member{}, fmt.Errorf("its certificate is valid from %s to %s: check the clocks of both hosts", cert.NotBefore.Format(time.DateOnly), cert.NotAfter.Format(time.DateOnly))
	}
	if err != nil {
		return Member{}, errors.New("its certificate does not belong to this cluster")
	}
	if len(cert.Subject.Organization) != 1 || cert.IsCA {
		return Member{}, errors.New("its certificate names no node")
	}
	return Member{Cluster: cert.Subject.Organization[0], Node: cert.Subject.CommonName}, nil
}
