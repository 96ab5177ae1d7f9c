package transport

import (
	"crypto/tls"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ramhq/ram/pg/base/secretfile"
)

// CertificateFiles names an operator-supplied certificate and its key. The zero value means none.
type CertificateFiles struct{ Certificate, Key string }

// ServeClients lets clients that verify host names, such as curl and browsers, authenticate this ramd. It presents the
// operator-supplied certificate that files returns or, if there is none, a certificate for names from the CA of caSecret.
// If caSecret is nil or returns "", the CA is that of the members. ServeClients must be called before the first
// connection.
func (c *Credentials) ServeClients(names []string, caSecret func() string, files func() CertificateFiles) {
	c.names = names
	c.caSecret = caSecret
	c.files = files
}

// ClientCertificateProblem returns an error if the operator-supplied certificate cannot be loaded, has expired or
// expires soon.
func (c *Credentials) ClientCertificateProblem() error {
	if c.files == nil {
		return nil
	}
	_, err := c.fromFiles.load(c.files(), time.Now())
	return err
}

// Expiry holds the expiration times of a ramd's certificates.
type Expiry struct {
	// Members is the expiration time of the certificate presented to members, and Clients that of the certificate
	// presented to other clients.
	Members, Clients time.Time
	// File is the path of the certificate for clients if it is operator-supplied, and otherwise empty.
	File string
}

// Expiry returns when the certificates of this ramd expire. It returns an error until the ramd belongs to a cluster.
func (c *Credentials) Expiry() (Expiry, error) {
	issuers, err := c.issuers()
	if err != nil {
		return Expiry{}, err
	}
	e := Expiry{Members: issuers[0].issued.Add(clockTolerance)}
	e.Clients = e.Members
	presented := c.forClients(issuers[0])
	if presented.Leaf != nil {
		e.Clients = presented.Leaf.NotAfter
	}
	// A certificate that this ramd has not issued itself is the operator's.
	if c.files != nil && presented != issuers[0].forClients && presented != issuers[0].own {
		e.File = c.files().Certificate
	}
	return e, nil
}

// forClients returns the certificate for clients that verify host names.
func (c *Credentials) forClients(i issuer) *tls.Certificate {
	if c.files != nil {
		if cert := c.fromFiles.current(c.files()); cert != nil {
			return cert
		}
	}
	if i.forClients != nil {
		return i.forClients
	}
	return i.own
}

// isCAID reports whether an SNI name is the ID of a CA rather than a host name.
func isCAID(serverName string) bool {
	id := strings.TrimSuffix(serverName, joinSuffix)
	return len(id) == caIDDigits && strings.Trim(id, "0123456789abcdef") == ""
}

// loadedCertificate caches the certificate in CertificateFiles. It is safe for concurrent use.
type loadedCertificate struct {
	// latest is the result of the latest call of load that has returned; nil if there was none.
	latest atomic.Pointer[certificateOf]
	// loading is the call of load that current has started, until that call returns.
	loading atomic.Pointer[pendingLoad]

	mu      sync.Mutex // guards the fields below, and is held during disk I/O
	files   CertificateFiles
	changed [2]time.Time // modification times of the files
	cert    *tls.Certificate
	problem error
}

// certificateOf is the certificate that was loaded from files, or nil if they were not usable.
type certificateOf struct {
	files CertificateFiles
	cert  *tls.Certificate
}

// pendingLoad is a call of loadedCertificate.load in the background.
type pendingLoad struct {
	began time.Time
	done  chan struct{}
}

// reloadWait is how long handshakes wait for a check of the files, if they could use the previous certificate.
const reloadWait = 500 * time.Millisecond

// current is like load for a TLS handshake. If the file system hangs, it returns the certificate that was last loaded from
// the same files, so that health checks still get a response.
func (l *loadedCertificate) current(files CertificateFiles) *tls.Certificate {
	if files.Certificate == "" {
		return nil
	}
	previous := l.latest.Load()
	if previous == nil || previous.files != files {
		cert, _ := l.load(files, time.Now()) // there is no certificate to fall back to
		return cert
	}
	pending := l.startLoad(files)
	select {
	case <-pending.done:
	case <-time.After(time.Until(pending.began.Add(reloadWait))):
	}
	return l.latest.Load().cert
}

// startLoad calls load in the background, unless such a call is in progress. Each further call would block another thread.
func (l *loadedCertificate) startLoad(files CertificateFiles) *pendingLoad {
	pending := &pendingLoad{began: time.Now(), done: make(chan struct{})}
	for !l.loading.CompareAndSwap(nil, pending) {
		if other := l.loading.Load(); other != nil {
			return other
		}
	}
	go func() {
		_, _ = l.load(files, time.Now()) // ClientCertificateProblem reports the error
		l.loading.Store(nil)
		close(pending.done)
	}()
	return pending
}

// readPair is tls.LoadX509KeyPair for untrusted paths from a spec. A path such as /proc/kmsg can neither block ramd nor
// exhaust its memory.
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

// load returns the certificate, possibly together with an error. If the files were replaced by unusable ones, it
// returns the previous certificate.
func (l *loadedCertificate) load(files CertificateFiles, now time.Time) (*tls.Certificate, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer func() { l.latest.Store(&certificateOf{files, l.cert}) }()
	if files != l.files {
		l.files = files
		l.changed = [2]time.Time{}
		l.cert = nil
		l.problem = nil
	}
	if files.Certificate == "" {
		return nil, nil
	}
	var changed [2]time.Time
	for i, name := range []string{files.Certificate, files.Key} {
		info, err := os.Stat(name)
		if err != nil {
			return l.cert, fmt.Errorf("%s: %w", name, err)
		}
		if !info.Mode().IsRegular() {
			return l.cert, fmt.Errorf("%s: it is not a regular file", name)
		}
		changed[i] = info.ModTime()
	}
	if changed != l.changed {
		cert, err := readPair(files)
		l.changed = changed
		if err != nil {
			l.problem = fmt.Errorf("%s and %s: %w", files.Certificate, files.Key, err)
			return l.cert, l.problem
		}
		l.cert, l.problem = &cert, nil
	}
	if l.problem != nil {
		return l.cert, l.problem
	}
	if err := checkExpiry(l.cert.Leaf.NotAfter, now); err != nil {
		return l.cert, fmt.Errorf("%s: %w", files.Certificate, err)
	}
	return l.cert, nil
}
