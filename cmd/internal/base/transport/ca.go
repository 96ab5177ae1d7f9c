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

// Member identifies the subject of a certificate: a node of a cluster.
type Member struct{ Cluster, Node string }

// CA is the certificate authority of a cluster. Every ramd derives the same CA from a cluster secret and
// issues its own certificate, so nothing has to be distributed.
type CA struct {
	id   string
	key  *ecdsa.PrivateKey
	cert *x509.Certificate
}

// caKeyInfo is the HKDF context that separates the CA key from other keys derived from the same secret.
const caKeyInfo = "ram certificate authority 1"

// NewCA derives the CA from a random secret. It returns an error if the secret is shorter than 32 bytes.
func NewCA(secret []byte) (*CA, error) {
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
	a := &CA{id: caID(public), key: key}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), SubjectKeyId: []byte(a.id),
		Subject:   pkix.Name{Organization: []string{"ram"}, CommonName: "ram " + a.id},
		NotBefore: time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC),
		NotAfter:  time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC), // no expiration; see RFC 5280, section 4.1.2.5
		IsCA:      true, BasicConstraintsValid: true, MaxPathLen: 1, // see crossSign
		KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(nil, template, template, key.Public(), key) // deterministic, so identical on every host
	if err != nil {
		return nil, err
	}
	a.cert, err = x509.ParseCertificate(der)
	return a, err
}

// caIDDigits is the length of a CA's ID.
const caIDDigits = 32

// caID returns the hexadecimal fingerprint of a CA's public key.
func caID(publicKey []byte) string {
	sum := sha256.Sum256(publicKey)
	return hex.EncodeToString(sum[:caIDDigits/2])
}

// deriveKey derives the private key from a secret. Almost every 32-byte value is a valid P-256 key; the counter handles
// the rest.
func deriveKey(secret []byte) (*ecdsa.PrivateKey, error) {
	for n := range 100 {
		raw, err := hkdf.Key(sha256.New, secret, nil, fmt.Sprintf("%s.%d", caKeyInfo, n), 32)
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
	// clockTolerance is the permitted clock skew between hosts. A certificate is valid for this long before and after
	// it is issued, because failover must not depend on synchronized clocks.
	clockTolerance = 30 * 24 * time.Hour
	// renewAfter is the age at which a ramd replaces its certificate.
	renewAfter = 24 * time.Hour
)

// issue returns a new certificate for a member, with a new key.
func (a *CA) issue(m Member, now time.Time) (*tls.Certificate, error) {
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
func (a *CA) verify(cert *x509.Certificate, now time.Time) (Member, error) {
	return verify(cert, a.cert, now)
}

func verify(cert, ca *x509.Certificate, now time.Time) (Member, error) {
	roots := x509.NewCertPool()
	roots.AddCert(ca)
	_, err := cert.Verify(x509.VerifyOptions{Roots: roots, CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}})
	var invalid x509.CertificateInvalidError
	if errors.As(err, &invalid) && invalid.Reason == x509.Expired {
		return Member{}, fmt.Errorf("its certificate is valid from %s to %s: check the clocks of both hosts",
			cert.NotBefore.Format(time.DateOnly), cert.NotAfter.Format(time.DateOnly))
	}
	if err != nil {
		return Member{}, errors.New("its certificate does not belong to this cluster")
	}
	// The CA also signs the certificates of PostgreSQL servers. Those have no organization, and are not members'.
	if len(cert.Subject.Organization) != 1 || cert.IsCA {
		return Member{}, errors.New("its certificate names no node")
	}
	return Member{Cluster: cert.Subject.Organization[0], Node: cert.Subject.CommonName}, nil
}
