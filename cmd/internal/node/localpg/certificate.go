package localpg

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/sysuser"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

// certificateFile is what the server's file with its certificate and key has.
type certificateFile struct {
	// current is the certificate. When it was last looked at, it was one for purpose.
	current transport.ServerCertificate
	// names are those of current if an authority of the cluster has signed it. Otherwise anybody may have chosen them.
	names    []string
	purpose  string
	lookedAt time.Time
	// problem is why others do not accept a certificate of an operator's; empty if they do.
	problem string
	// endsSoon says when others will not accept it any more, if that is soon.
	endsSoon string
	own      string // the file of an operator's; empty for ramd's
	logged   string // the latest error of a renewal
}

// certificate is how the local server proves who it is.
type certificate struct {
	// version is that of the secrets to whose authority the server's certificate belongs.
	version uint64
	// provedBy has shown its certificate to this ramd. proved and problem are as in state.Report.
	provedBy shownCertificate
	proved   bool
	problem  string
	endsSoon string // as in certificateFile
	inUse    []state.Certificate
	checking bool
	failures int // consecutive ones, of checks
	checkAt  time.Time
}

// shownCertificate is a postmaster with its certificate.
type shownCertificate struct {
	pid  int
	text string
}

const (
	certificateInterval = time.Minute // between two looks at the age of the certificate
	certificateTimeout  = 2 * time.Second
	// certificateFailures is how many checks have to fail, which takes some 5 s, before operators are told: a server that
	// has just started needs a moment.
	certificateFailures = 10
)

const withoutOpenSSL = `PostgreSQL is built without OpenSSL, so it cannot use TLS: install another build, or write tls = "off" in the postgres block`

// certificateKeeper issues, renews and verifies the server's certificate.
type certificateKeeper struct {
	environment
	latest          *latest
	certificateFile certificateFile // used only by the agent's goroutine

	mu          sync.Mutex // guards what follows
	certificate certificate
}

// update renews the certificate of a running server when that is due, and finds out whether the server shows it.
func (k *certificateKeeper) update(inst *instance.Instance, rec *state.Record, a state.Assignment, observed nodeplan.HostState) {
	running := observed.Server.State == pg.ServerRunning
	if a.TLS == state.TLSOff || !running {
		unable := a.TLS == state.TLSOff && !inst.SupportsTLS()
		k.mu.Lock()
		defer k.mu.Unlock()
		c := &k.certificate
		c.version, c.proved, c.inUse = rec.Rotation.Version, false, nil
		if unable {
			c.problem = withoutOpenSSL
		} else if a.TLS == state.TLSOff || c.problem != withoutOpenSSL {
			c.problem = ""
		}
		return
	}
	current, replaced, err := k.ensureCertificate(inst, a, false)
	if err == nil && replaced {
		err = inst.Process.Reload()
	}
	if err != nil {
		if text := err.Error(); text != k.certificateFile.logged { // it may be for want of disk space
			k.certificateFile.logged = text
			k.log.Warn().Err(err).Msg("could not renew the certificate of PostgreSQL; retrying")
		}
		return
	}
	if observed.LoadedSerial != a.Serial {
		return // it may have yet to hear of TLS
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	c := &k.certificate
	shown := shownCertificate{observed.Server.PID, string(current.PEM)}
	if a.TLSCAFile != "" { // the certificate does not depend on the cluster's secrets
		c.version = rec.Rotation.Version
	}
	c.endsSoon = k.certificateFile.endsSoon
	if ends := current.Ends(); !ends.IsZero() {
		c.inUse = []state.Certificate{state.NewCertificate(state.ForPostgres, k.certificateFile.own, ends, time.Now())}
	}
	if k.certificateFile.problem != "" { // perhaps it has expired since it was proved
		c.problem, c.proved, c.provedBy = k.certificateFile.problem, false, shownCertificate{}
		return
	}
	if c.provedBy == shown {
		c.version, c.proved = rec.Rotation.Version, true
		return
	}
	c.proved = false
	if !c.checking && time.Now().After(c.checkAt) {
		c.checking = true
		go k.checkCertificate(inst, a, current, shown)
	}
}

// version returns the version of the secrets whose CA has signed the server's certificate.
func (k *certificateKeeper) version() uint64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.certificate.version
}

func (k *certificateKeeper) addToReport(r *state.Report) {
	k.mu.Lock()
	defer k.mu.Unlock()
	r.TLSVerified, r.TLSProblem = k.certificate.proved, k.certificate.problem
	r.CertificateProblem = cmp.Or(r.CertificateProblem, k.certificate.endsSoon)
	r.Certificates = slices.Concat(r.Certificates, k.certificate.inUse)
}

// checkCertificate connects to the local server as another node would.
func (k *certificateKeeper) checkCertificate(inst *instance.Instance, a state.Assignment, want transport.ServerCertificate, shown shownCertificate) {
	ctx, cancel := k.untilClosed(certificateTimeout)
	defer cancel()
	authorities, err := readLinked(inst.SystemUser(), cmp.Or(a.TLSCAFile, k.authoritiesFile()))
	if err == nil {
		err = transport.VerifyPostgres(ctx, a.Server.Host, a.Server.Port, want, authorities)
	}
	if errors.Is(err, transport.ErrOtherCertificate) {
		err = errors.Join(err, inst.Process.Reload())
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	c := &k.certificate
	c.checking = false
	if err == nil {
		c.provedBy, c.proved, c.problem, c.failures = shown, true, "", 0
		return
	}
	c.failures++
	c.checkAt = time.Now().Add(min(time.Duration(c.failures)*100*time.Millisecond, 5*time.Second))
	if c.failures >= certificateFailures {
		c.problem = fmt.Sprintf("could not verify the certificate of PostgreSQL: %v: see %s", err, inst.LogFile())
	}
}

// ensureCertificate makes sure that the server has a certificate of the cluster's authority for its addresses, and returns
// it. It reports whether it has replaced the one that was there. With look, it also looks whether the file is as it was.
func (k *certificateKeeper) ensureCertificate(inst *instance.Instance, a state.Assignment, look bool) (current transport.ServerCertificate, replaced bool, err error) {
	if a.TLSCAFile != "" {
		return k.ownCertificate(inst, a)
	}
	now, rec, f := time.Now(), k.repositories.Record(), &k.certificateFile
	purpose := func() string { return strings.Join(append(k.certificateNames(a), rec.Secrets.PeerToken), "\n") }
	known := f.purpose == purpose() && now.Sub(f.lookedAt) < certificateInterval
	if known && !look {
		return f.current, false, nil
	}
	text, _, err := inst.SystemUser().ReadFile(inst.CertificateFile())
	switch {
	case err != nil:
		return f.current, false, err
	case !bytes.Equal(text, f.current.PEM):
		f.current, _ = transport.ParseServerCertificate(text) // one that is damaged is replaced
	case known:
		return f.current, false, nil
	}
	authority, err := transport.NewAuthority([]byte(rec.Secrets.PeerToken))
	if err != nil {
		return f.current, false, err
	}
	before := transport.Replaced{Certificate: f.current}
	if previous := rec.Rotation.Previous; previous != nil {
		if before.Authority, err = transport.NewAuthority([]byte(previous.PeerToken)); err != nil {
			return f.current, false, err
		}
	}
	f.names = f.current.NamesSignedBy(authority, before.Authority)
	names := k.certificateNames(a)
	if !f.current.Serves(authority, names, now) {
		next, err := authority.IssueServer(names, now, before)
		if err != nil {
			return f.current, false, err
		}
		if err := inst.SystemUser().WriteFile(inst.CertificateFile(), next.PEM); err != nil {
			return f.current, false, fmt.Errorf("write the certificate of PostgreSQL: %w", err)
		}
		f.current, f.names, replaced = next, names, true
	}
	f.purpose, f.lookedAt, f.problem, f.endsSoon, f.own = purpose(), now, "", "", ""
	return f.current, replaced, nil
}

// ownCertificate returns the certificate that an operator has given to the server, and whether it has changed.
func (k *certificateKeeper) ownCertificate(inst *instance.Instance, a state.Assignment) (current transport.ServerCertificate, replaced bool, err error) {
	path := a.Settings["ssl_cert_file"]
	if !filepath.IsAbs(path) {
		path = filepath.Join(inst.DataDir(), path)
	}
	f, purpose, now := &k.certificateFile, path+"\n"+a.TLSCAFile, time.Now()
	if f.purpose == purpose && now.Sub(f.lookedAt) < certificateInterval {
		return f.current, false, nil
	}
	current, err = readOwnCertificate(inst.SystemUser(), path, a.TLSCAFile, a.Server.Host)
	problem := ""
	if err != nil {
		problem = "other nodes cannot replicate from it with its certificate: " + err.Error()
	}
	if problem != "" && problem != f.problem {
		k.log.Warn().Err(err).Msg("other nodes cannot replicate from PostgreSQL on this node with its certificate")
	}
	replaced = f.purpose == purpose && !bytes.Equal(current.PEM, f.current.PEM)
	f.current, f.purpose, f.lookedAt, f.problem, f.endsSoon, f.own = current, purpose, now, problem, "", path
	if err := current.EndsSoon(now); err != nil {
		f.endsSoon = fmt.Sprintf("%s: %v", path, err)
	}
	return current, replaced, nil
}

// readOwnCertificate reads a certificate of an operator's, and returns an error if it does not prove to others that a server
// is that of the host.
func readOwnCertificate(as sysuser.User, path, authoritiesPath, host string) (transport.ServerCertificate, error) {
	text, err := readLinked(as, path)
	if err != nil {
		return transport.ServerCertificate{}, err
	}
	authorities, err := readLinked(as, authoritiesPath)
	if err != nil {
		return transport.ServerCertificate{}, err
	}
	own, err := transport.OwnCertificate(text, authorities, host)
	if err != nil {
		err = fmt.Errorf("%s: %w", path, err)
	}
	return own, err
}

// readLinked reads a file with the rights of PostgreSQL's user. Programs that renew certificates often put a link there.
func readLinked(as sysuser.User, path string) (text []byte, err error) {
	real := path
	err = as.Do(func() (err error) {
		real, err = filepath.EvalSymlinks(path)
		return err
	})
	if err != nil {
		return nil, err
	}
	text, exists, err := as.ReadFile(real)
	if err == nil && !exists {
		err = fmt.Errorf("%s is not a regular file", path)
	}
	return text, err
}

// certificateNames returns the names by which others reach the server. While a node moves, that is also its former address,
// which the server's certificate has already. That the server says where it listens is not enough: a superuser in SQL could have
// it name another node, and be given a certificate with which to pass for that one.
func (k *certificateKeeper) certificateNames(a state.Assignment) []string {
	names := []string{a.Server.Host}
	if k.node != a.Server.Host {
		names = append(names, k.node)
	}
	if listens := pgconf.ReachableAt(k.latest.observation().Server.Settings[pgconf.ListenSetting], a.Server.Host); !slices.Contains(names, listens) && slices.Contains(k.certificateFile.names, listens) {
		names = append(names, listens)
	}
	return names
}
