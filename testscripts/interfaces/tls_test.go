package interfaces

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
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// changesTLS turns TLS off and on again while a client writes and the standbys keep reconnecting.
func changesTLS(c *cluster.Cluster, base cluster.Spec) func(t *testing.T) {
	return func(t *testing.T) {
		before := c.AwaitConverged()
		started := c.StartedAt(cluster.ABC...)
		c.CheckTLS(before.Primary, true)
		stop := workload.WriteWhileStandbysReconnect(t, c, before.Primary)
		off := base
		off.Postgres += "    tls = \"off\"\n"
		for _, s := range []cluster.Spec{off, base} {
			c.Apply(s.String())
			c.AwaitConverged()
			c.CheckTLS(before.Primary, s.Postgres == base.Postgres)
		}
		stop()
		if now := c.AwaitConverged(); now.Term != before.Term {
			t.Errorf("a failover happened: %+v", now)
		}
		if diff := cmp.Diff(started, c.StartedAt(cluster.ABC...)); diff != "" {
			t.Errorf("PostgreSQL was restarted (-before +now):\n%s", diff)
		}
		c.CheckHealthy()
	}
}

// ownCertificates switches the servers to certificates from an operator's CA, and back.
func ownCertificates(c *cluster.Cluster, base cluster.Spec) func(t *testing.T) {
	return func(t *testing.T) {
		primary := c.AwaitConverged().Primary
		started := c.StartedAt(cluster.ABC...)
		ecdsaKey, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			t.Fatal(err)
		}
		_, edKey, err := ed25519.GenerateKey(rand.Reader)
		if err != nil {
			t.Fatal(err)
		}
		own := base
		own.Postgres += fmt.Sprintf("    tls_ca_file = %q\n", filepath.Join(c.Dir("a"), "ca.pem"))
		own.Node = map[string]string{}
		for _, node := range cluster.ABC {
			file := filepath.Join(c.Dir(node), "own.pem")
			own.Node[node] = fmt.Sprintf("parameters = { ssl_cert_file = %q, ssl_key_file = %[1]q }", file)
		}
		issuer := func() string {
			conn, err := net.Dial("tcp", net.JoinHostPort(c.Host("b"), "5432"))
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			if _, err := conn.Write([]byte{0, 0, 0, 8, 4, 210, 22, 47}); err != nil {
				t.Fatal(err)
			}
			if _, err := conn.Read(make([]byte, 1)); err != nil {
				t.Fatal(err)
			}
			encrypted := tls.Client(conn, &tls.Config{InsecureSkipVerify: true})
			if err := encrypted.Handshake(); err != nil {
				t.Fatal(err)
			}
			defer encrypted.Close()
			return encrypted.ConnectionState().PeerCertificates[0].Issuer.CommonName
		}

		signCertificates(t, c, "theirs", edKey)
		r := c.TryApply(own.String())
		if r.Code == 0 || !strings.Contains(r.Stdout, "prevents PostgreSQL clients from using SCRAM") {
			t.Errorf("certificates that SCRAM cannot use: %s", r)
		}
		signCertificates(t, c, "theirs", ecdsaKey)
		c.Apply(own.String())
		c.AwaitConverged()
		c.CheckTLS(primary, true)
		if got := issuer(); got != "theirs" {
			t.Errorf("the certificate was issued by %q", got)
		}
		c.Until("health names the certificates, which expire within an hour", func() bool {
			text := c.Ctl("health", "-o", "json").Stdout
			return !slices.ContainsFunc(cluster.ABC, func(node string) bool {
				return !strings.Contains(text, filepath.Join(c.Dir(node), "own.pem")+": it is valid until")
			})
		})
		c.Apply(base.String())
		c.AwaitConverged()
		c.CheckTLS(primary, true)
		if got := issuer(); !strings.HasPrefix(got, "ram ") {
			t.Errorf("the certificate was issued by %q", got)
		}
		if diff := cmp.Diff(started, c.StartedAt(cluster.ABC...)); diff != "" {
			t.Errorf("PostgreSQL was restarted (-before +now):\n%s", diff)
		}
		c.CheckHealthy()
	}
}

// signCertificates writes a certificate and key to the directory of each node, and the CA certificate to the directory
// of node a.
func signCertificates(t *testing.T, c *cluster.Cluster, caID string, key crypto.Signer) {
	t.Helper()
	ca := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: caID}, NotBefore: time.Now().Add(-time.Hour),
		NotAfter: time.Now().Add(time.Hour),
		IsCA:     true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	write := func(path string, template *x509.Certificate, public any, private crypto.Signer) {
		der, err := x509.CreateCertificate(rand.Reader, template, ca, public, key)
		if err != nil {
			t.Fatal(err)
		}
		text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
		mode := os.FileMode(0o644)
		if private != nil {
			der, err := x509.MarshalPKCS8PrivateKey(private)
			if err != nil {
				t.Fatal(err)
			}
			text, mode = append(text, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})...), 0o600
		}
		if err := os.WriteFile(path, text, mode); err != nil {
			t.Fatal(err)
		}
		c.ChownToOwner("a", path)
	}
	write(filepath.Join(c.Dir("a"), "ca.pem"), ca, key.Public(), nil)
	for i, node := range cluster.ABC {
		own, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			t.Fatal(err)
		}
		write(filepath.Join(c.Dir(node), "own.pem"), &x509.Certificate{
			SerialNumber: big.NewInt(int64(i) + 2), Subject: pkix.Name{CommonName: node}, NotBefore: ca.NotBefore,
			NotAfter: ca.NotAfter,
			DNSNames: []string{c.Host(node)}, IPAddresses: []net.IP{net.ParseIP(c.Host(node))},
		}, own.Public(), own)
	}
}
