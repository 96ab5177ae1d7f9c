package transport

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"slices"
	"strings"
	"testing"
	"time"
)

func issued(t *testing.T, secret string, names ...string) (*CA, ServerCertificate) {
	t.Helper()
	a, err := NewCA([]byte(secret))
	if err != nil {
		t.Fatal(err)
	}
	c, err := a.IssueServer(names, time.Now(), Replaced{})
	if err != nil {
		t.Fatal(err)
	}
	return a, c
}

func TestServerCertificateCoversItsAddresses(t *testing.T) {
	cas, err := CABundlePEM([]string{secretA, secretB})
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(cas)
	again, err := CABundlePEM([]string{secretA, secretB})
	if err != nil || !slices.Equal(cas, again) {
		t.Errorf("the hosts have different CAs: %v", err)
	}
	for _, secret := range []string{secretA, secretB} {
		_, c := issued(t, secret, "10.0.0.1", "::1", "db1.example.com")
		for name, valid := range map[string]bool{"10.0.0.1": true, "::1": true, "db1.example.com": true, "10.0.0.2": false, "db2.example.com": false} {
			if _, err := c.leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: name}); (err == nil) != valid {
				t.Errorf("%s: %v", name, err)
			}
		}
		if !slices.Contains(c.leaf.DNSNames, "10.0.0.1") {
			t.Error("libpq before version 15 does not find the address")
		}
	}
	_, untrusted := issued(t, strings.Repeat("c", 64), "10.0.0.1")
	if _, err := untrusted.leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: "10.0.0.1"}); err == nil {
		t.Error("a certificate of another cluster is accepted")
	}
}

// PostgreSQL's user can read the key of the server's certificate, and must not become a member of the cluster with it.
func TestServerCertificateDoesNotAuthenticateAMember(t *testing.T) {
	a, c := issued(t, secretA, "10.0.0.1", "b")
	if m, err := a.verify(c.leaf, time.Now()); err == nil {
		t.Errorf("a server certificate authenticates member %+v", m)
	}
	if err := verifyByID([]*x509.Certificate{c.leaf, a.cert}, a.id); err == nil {
		t.Error("ramctrl would send the admin token to the holder of a server certificate")
	}
}

func TestClientsTrustServersAfterCARotation(t *testing.T) {
	old, first := issued(t, secretA, "db1")
	next, _ := issued(t, secretB, "x")
	last, _ := issued(t, strings.Repeat("c", 64), "x")
	roots := x509.NewCertPool()
	roots.AddCert(old.cert)
	now := time.Now()
	during, err := next.IssueServer([]string{"db1"}, now, Replaced{first, old})
	if err != nil {
		t.Fatal(err)
	}
	renewed, err := next.IssueServer([]string{"db1"}, now, Replaced{Certificate: during})
	if err != nil {
		t.Fatal(err)
	}
	again, err := last.IssueServer([]string{"db1"}, now, Replaced{renewed, next})
	if err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		rule  string
		cert  ServerCertificate
		valid bool
	}{{"during the rotation", during, true}, {"after a renewal", renewed, true}, {"after a second rotation", again, false}} {
		intermediates := x509.NewCertPool()
		for _, v := range test.cert.crossCerts {
			intermediates.AddCert(v)
		}
		if _, err := test.cert.leaf.Verify(x509.VerifyOptions{Roots: roots, Intermediates: intermediates, DNSName: "db1"}); (err == nil) != test.valid {
			t.Errorf("%s: %v", test.rule, err)
		}
	}
	if _, err := old.verify(during.crossCerts[0], now); err == nil {
		t.Error("a CA certificate authenticates a member")
	}
}

func TestServerCertificateIsReplacedInTime(t *testing.T) {
	a, c := issued(t, secretA, "10.0.0.1", "b")
	other, _ := issued(t, secretB, "x")
	now := time.Now()
	for _, test := range []struct {
		rule  string
		cert  ServerCertificate
		by    *CA
		names []string
		at    time.Time
		want  bool
	}{
		{"kept until it is due for renewal", c, a, []string{"10.0.0.1"}, now.Add(renewServerAfter - time.Hour), true},
		{"replaced long before it expires", c, a, []string{"10.0.0.1"}, now.Add(renewServerAfter + time.Hour), false},
		{"replaced when the address changes", c, a, []string{"10.0.0.2"}, now, false},
		{"replaced when the CA changes", c, other, []string{"10.0.0.1"}, now, false},
		{"issued when there is none", ServerCertificate{}, a, []string{"10.0.0.1"}, now, false},
	} {
		if got := test.cert.Serves(test.by, test.names, test.at); got != test.want {
			t.Errorf("%s: Serves = %t, want the opposite", test.rule, got)
		}
	}
	if c.leaf.NotAfter.Sub(now) < 10*renewServerAfter {
		t.Errorf("the certificate expires too soon, on %s", c.leaf.NotAfter)
	}
}

func TestParseOperatorCertificate(t *testing.T) {
	expiry := time.Now().Add(time.Hour).Truncate(time.Second)
	signed := func(public any, key crypto.Signer, issuer *x509.Certificate, names ...string) []byte {
		template := &x509.Certificate{
			SerialNumber: big.NewInt(1), DNSNames: names, NotBefore: time.Now().Add(-time.Hour), NotAfter: expiry,
			Subject: pkix.Name{CommonName: "x"}, IsCA: len(names) == 0, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
		}
		if issuer == nil {
			issuer = template
		}
		der, err := x509.CreateCertificate(rand.Reader, template, issuer, public, key)
		if err != nil {
			t.Fatal(err)
		}
		return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	}
	ecdsaKey, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	_, edKey, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		rule string
		key  crypto.Signer
		host string
		want string
	}{
		{"valid for its host", ecdsaKey, "db1", ""},
		{"invalid for another host", ecdsaKey, "db2", "not db2"},
		{"invalid with Ed25519, which breaks SCRAM", edKey, "db1", "SCRAM"},
	} {
		cas := signed(test.key.Public(), test.key, nil)
		block, _ := pem.Decode(cas)
		ca, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			t.Fatal(err)
		}
		expiry = expiry.Add(time.Minute)
		own, err := ParseOperatorCertificate(signed(ecdsaKey.Public(), test.key, ca, "db1"), cas, test.host)
		if err == nil && !own.Expiry().Equal(ca.NotAfter) {
			t.Errorf("%s: the certificate expires on %s, and its CA on %s", test.rule, own.Expiry(), ca.NotAfter)
		}
		if (err == nil) != (test.want == "") || err != nil && !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s: %v", test.rule, err)
		}
	}
	if _, err := ParseOperatorCertificate([]byte("x"), nil, "db1"); err == nil {
		t.Error("a file without a certificate is accepted")
	}
}

func TestServerMustPresentItsCertificate(t *testing.T) {
	_, c := issued(t, secretA, "127.0.0.1")
	_, newer := issued(t, secretA, "127.0.0.1")
	_, elsewhere := issued(t, secretA, "10.0.0.1")
	_, foreign := issued(t, secretB, "127.0.0.1")
	cas, err := CABundlePEM([]string{secretA})
	if err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		rule       string
		configured ServerCertificate
		presented  *ServerCertificate
		want       string
	}{
		{"the server's own certificate", c, &c, ""},
		{"a different certificate of the same host", c, &newer, ErrOtherCertificate.Error()},
		{"a different certificate of another host", c, &elsewhere, ErrOtherCertificate.Error()},
		{"a different certificate of another CA", c, &foreign, ErrOtherCertificate.Error()},
		{"a configured certificate of another host", elsewhere, &elsewhere, "10.0.0.1"},
		{"a configured certificate of another CA", foreign, &foreign, "unknown authority"},
		{"no certificate", c, nil, ErrNoTLS.Error()},
	} {
		t.Run(test.rule, func(t *testing.T) {
			listener, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer listener.Close()
			go func() {
				conn, err := listener.Accept()
				if err != nil {
					return
				}
				defer conn.Close()
				var request [8]byte
				if _, err := conn.Read(request[:]); err != nil || test.presented == nil {
					_, _ = conn.Write([]byte("N"))
					return
				}
				_, _ = conn.Write([]byte("S"))
				pair, _ := tls.X509KeyPair(test.presented.PEM, test.presented.PEM)
				_ = tls.Server(conn, &tls.Config{Certificates: []tls.Certificate{pair}}).Handshake()
			}()
			err = VerifyPostgres(t.Context(), listener.Addr().String(), "127.0.0.1", test.configured, cas)
			if (err == nil) != (test.want == "") || err != nil && !strings.Contains(err.Error(), test.want) {
				t.Errorf("got %v, want %q", err, test.want)
			}
		})
	}
}
