package transport

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/ramhq/ram/pg/secretfile"
)

// CertificateFiles are the files with a certificate of an operator's and its key. Without names there is none.
type CertificateFiles struct{ Certificate, Key string }

// ServeClients lets clients such as curl and browsers, which know servers by their names, verify this ramd: with AuthoritiesPEM
// for the names, or by the certificate of an operator's that files returns. It must be called before the first connection.
func (c *Credentials) ServeClients(names []string, files func() CertificateFiles) {
	c.names, c.files = names, files
}

// ClientCertificateProblem returns why clients do not accept the certificate of an operator's, or soon will not; nil if they do.
func (c *Credentials) ClientCertificateProblem() error {
	if c.files == nil {
		return nil
	}
	_, err := c.fromFiles.load(c.files(), time.Now())
	return err
}

// Expiry says when the certificates end with which a ramd proves who it is.
type Expiry struct {
	// Members is for the one that members see, and Clients for the one that others see.
	Members, Clients time.Time
	// File has the one for clients if it is an operator's; otherwise it is empty.
	File string
}

// Expiry returns when the certificates of this ramd end. There are none before it belongs to a cluster.
func (c *Credentials) Expiry() (Expiry, error) {
	issuers, err := c.issuers()
	if err != nil {
		return Expiry{}, err
	}
	e := Expiry{Members: issuers[0].issued.Add(clockTolerance)}
	e.Clients = e.Members
	shown := c.forClients(issuers[0])
	if shown.Leaf != nil {
		e.Clients = shown.Leaf.NotAfter
	}
	if c.files != nil && shown != issuers[0].forClients && shown != issuers[0].own {
		e.File = c.files().Certificate
	}
	return e, nil
}

// forClients returns the certificate for a client that knows servers by their names.
func (c *Credentials) forClients(i issuer) *tls.Certificate {
	if c.files != nil {
		if cert, _ := c.fromFiles.load(c.files(), time.Now()); cert != nil {
			return cert
		}
	}
	if i.forClients != nil {
		return i.forClients
	}
	return i.own
}

// EncryptForClient begins TLS on a connection whose client has asked for it in a protocol of its own, such as PostgreSQL's. The
// client proves nothing by it. The caller has set a deadline.
func (c *Credentials) EncryptForClient(conn net.Conn) (net.Conn, error) {
	config, err := c.serverConfig(func(Member, string) {})
	if err != nil {
		return nil, err
	}
	config.ClientAuth = tls.NoClientCert
	encrypted := tls.Server(conn, config)
	return encrypted, encrypted.Handshake()
}

// isAuthority reports whether a client asks for the certificate of an authority instead of that of a host.
func isAuthority(serverName string) bool {
	id := strings.TrimSuffix(serverName, joinSuffix)
	return len(id) == authorityDigits && strings.Trim(id, "0123456789abcdef") == ""
}

// loadedCertificate is the certificate in CertificateFiles. Its methods may be called concurrently.
type loadedCertificate struct {
	mu      sync.Mutex // guards what follows
	files   CertificateFiles
	changed [2]time.Time // of the files
	cert    *tls.Certificate
	problem error
}

// readPair is tls.LoadX509KeyPair for names from a spec. Whatever the files are, such as /proc/kmsg, they neither keep ramd
// waiting nor take its memory.
func readPair(files CertificateFiles) (tls.Certificate, error) {
	cert, err := secretfile.ReadShared(files.Certificate)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := secretfile.ReadShared(files.Key)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}

// load returns the certificate, also if it has a problem. If the files were replaced by some that are of no use, it is the
// one before.
func (l *loadedCertificate) load(files CertificateFiles, now time.Time) (*tls.Certificate, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if files != l.files {
		l.files, l.changed, l.cert, l.problem = files, [2]time.Time{}, nil, nil
	}
	if files.Certificate == "" {
		return nil, nil
	}
	var changed [2]time.Time
	for i, name := range []string{files.Certificate, files.Key} {
		info, err := os.Stat(name)
		if err == nil && !info.Mode().IsRegular() {
			err = errors.New("it is not a regular file")
		}
		if err != nil {
			return l.cert, fmt.Errorf("%s: %w", name, err)
		}
		changed[i] = info.ModTime()
	}
	if changed != l.changed {
		cert, err := readPair(files)
		if l.changed, l.problem = changed, err; err == nil {
			l.cert = &cert
		} else {
			l.problem = fmt.Errorf("%s and %s: %w", files.Certificate, files.Key, err)
		}
	}
	if l.problem != nil {
		return l.cert, l.problem
	}
	if err := endsSoon(l.cert.Leaf.NotAfter, now); err != nil {
		return l.cert, fmt.Errorf("%s: %w", files.Certificate, err)
	}
	return l.cert, nil
}
