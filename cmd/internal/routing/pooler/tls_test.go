package pooler

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/state"
)

func TestPoolersEnforceTLSParameters(t *testing.T) {
	t.Run("installed", func(t *testing.T) { poolersEnforceTLSParameters(newHost(t)) })
	if !testenv.UseNewestPgBouncer(t) {
		return
	}
	t.Run("newest", func(t *testing.T) {
		h := newHost(t)
		poolersEnforceTLSParameters(h)
		tls13 := &tls.Config{MinVersion: tls.VersionTLS13}
		// Go does not have this cipher.
		h.wantTLS(map[string]string{"ssl_tls13_ciphers": "TLS_AES_128_CCM_SHA256"}, &tls.Config{MaxVersion: tls.VersionTLS12}, tls13)
		h.wantTLS(nil, tls13, nil)
	})
}

func poolersEnforceTLSParameters(h *host) {
	h.writeSelfSigned()
	tls12, tls13 := &tls.Config{MaxVersion: tls.VersionTLS12}, &tls.Config{MinVersion: tls.VersionTLS13}
	cipher := func(id uint16) *tls.Config {
		return &tls.Config{MaxVersion: tls.VersionTLS12, CipherSuites: []uint16{id}}
	}
	aes128, aes256 := cipher(tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256), cipher(tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384)
	curve := func(id tls.CurveID) *tls.Config {
		return &tls.Config{MinVersion: tls.VersionTLS13, CurvePreferences: []tls.CurveID{id}}
	}
	connected := h.mustConnect(h.pooler.Port)
	for _, c := range []struct {
		name, value        string
		admitted, rejected *tls.Config
	}{
		{"ssl_min_protocol_version", "TLSv1.3", tls13, tls12},
		{"ssl_max_protocol_version", "tlsv1.2", tls12, tls13},
		{"ssl_ecdh_curve", "secp384r1", curve(tls.CurveP384), curve(tls.CurveP256)},
		{"ssl_groups", "X25519:P-521", curve(tls.CurveP521), curve(tls.CurveP384)},
		{"ssl_ciphers", "HIGH !AES128", aes256, aes128},
		{"ssl_ciphers", "misspelled", aes256, aes128}, // the previous value stays
		{"ssl_groups", "X25519", aes128, nil},         // PgBouncer cannot enforce this, and the others are reset
	} {
		h.wantTLS(map[string]string{c.name: c.value}, c.admitted, c.rejected)
	}
	h.wantCompleted(h.query(connected))
}

// wantTLS assigns settings to the server, and checks two clients at both poolers. rejected may be nil.
func (h *host) wantTLS(settings map[string]string, admitted, rejected *tls.Config) {
	h.Helper()
	rec := *h.rec.Load()
	own := rec.Assignments["a"]
	own.TLS, own.Settings = state.TLSOffered, settings
	rec.Assignments = map[string]state.Assignment{"a": own}
	rec.Revision++
	h.rec.Store(&rec)
	for port, s := range map[int]*service{h.pooler.Port: h.node.writes, h.pooler.ReadPort: h.node.reads} {
		pgtest.WaitFor(h.T, fmt.Sprint("the pooler has loaded ", settings), func() bool {
			r := s.report.Load()
			return r.Revision == rec.Revision && r.Problem == ""
		})
		if err := h.logInWithTLS(port, admitted); err != nil {
			h.Errorf("%v: a conforming client is rejected: %v", settings, err)
		}
		if rejected != nil && h.logInWithTLS(port, rejected) == nil {
			h.Errorf("%v: port %d admits a client that does not conform", settings, port)
		}
	}
}

func (h *host) logInWithTLS(port int, client *tls.Config) error {
	config, err := pgconn.ParseConfig(fmt.Sprintf("postgres://app:secret@127.0.0.1:%d/postgres?sslmode=require", port))
	if err != nil {
		h.Fatal(err)
	}
	config.TLSConfig = client.Clone()
	config.TLSConfig.InsecureSkipVerify = true
	conn, err := pgconn.ConnectConfig(h.Context(), config)
	if err != nil {
		return err
	}
	_ = conn.Close(h.Context())
	return nil
}

// writeSelfSigned writes the certificate and the key that the poolers share with the server.
func (h *host) writeSelfSigned() {
	h.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		h.Fatal(err)
	}
	template := &x509.Certificate{NotBefore: time.Now(), NotAfter: time.Now().Add(time.Hour), DNSNames: []string{"a"}}
	certificate, certificateErr := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	private, keyErr := x509.MarshalPKCS8PrivateKey(key)
	text := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})...)
	if err := errors.Join(certificateErr, keyErr, h.server.SystemUser().WriteFile(h.server.CertificateFile(), text)); err != nil {
		h.Fatal(err)
	}
}
