package transport

import (
	"crypto/tls"
	"testing"
)

// A health check over TLS must get a response while the file system of the operator's certificate hangs.
func TestHandshakeUsesTheLastCertificateWhileItsFilesHang(t *testing.T) {
	files, last := CertificateFiles{Certificate: "api.crt", Key: "api.key"}, &tls.Certificate{}
	c := NewCredentials(Member{Cluster: "demo", Node: "a"}, func() []string { return nil })
	c.ServeClients(nil, nil, func() CertificateFiles { return files })
	c.fromFiles.latest.Store(&certificateOf{files, last})

	c.fromFiles.mu.Lock() // as during a read that hangs
	defer c.fromFiles.mu.Unlock()
	for range 2 {
		if got := c.forClients(issuer{}); got != last {
			t.Errorf("got the certificate %p, want the last one, %p", got, last)
		}
	}
}
