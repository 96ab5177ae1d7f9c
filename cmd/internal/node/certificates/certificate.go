package certificates

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// certificateFile caches the file with the server's certificate and key.
type certificateFile struct {
	// current is the cached certificate, last checked at checkedAt. purpose is the cache key: the required names and
	// the CA's secret, or the paths of an operator-provided certificate and its CA.
	current transport.ServerCertificate
	// names are the host names and addresses in current. They are set only if one of the cluster's CAs signed current,
	// because they cannot be trusted otherwise.
	names     []string
	purpose   string
	checkedAt time.Time
	// problem is the reason why other nodes reject an operator-provided certificate, or empty.
	problem string
	// expiryWarning is a warning if the certificate expires soon.
	expiryWarning string
	operatorFile  string // path of an operator-provided certificate; empty if ramd issued it
}

// status is what the agent's latest observation has found about the server's certificate.
type status struct {
	// version is the state.Rotation.Version of the cluster secrets from which the signing CA is derived.
	version uint64
	// expected is the certificate that the server should present, and target identifies it for the verification. target
	// is zero if there is nothing to verify.
	expected transport.ServerCertificate
	target   target
	// problem is known without a verification, and takes precedence over its result.
	problem       string
	expiryWarning string // see certificateFile
	inUse         []state.Certificate
}

// certificateInterval is the time between two checks of the certificate's age.
const certificateInterval = time.Minute

const withoutOpenSSL = `PostgreSQL is built without OpenSSL, so it cannot use TLS: ` +
	`install another build, or write tls = "off" in the postgres block`

// Keeper issues, renews and verifies the server's certificate. Only the agent's goroutine calls Update and Ensure; the
// other methods are safe for concurrent use. A Keeper is a local.Worker.
type Keeper struct {
	env             local.Environment
	latest          *local.Latest
	certificateFile certificateFile // used only by the agent's goroutine

	status       atomic.Pointer[status] // never nil
	verification *local.Check[target, struct{}]
}

// NewKeeper returns a Keeper that has not read or verified a certificate yet.
func NewKeeper(env local.Environment, latest *local.Latest) *Keeper {
	k := &Keeper{env: env, latest: latest}
	k.status.Store(&status{})
	k.verification = newVerification(k)
	return k
}

// Update renews the certificate of a running server when due, and publishes the status for reports. A background check
// then verifies, by connecting, that the server presents that certificate.
func (k *Keeper) Update(inst *instance.Instance, rec *state.Record, a state.Assignment, observed nodeplan.HostState) {
	previous := *k.status.Load()
	var next status
	switch {
	case a.TLS == state.TLSOff:
		k.warnOfRenewal(nil)
		next = statusWithoutTLS(previous, inst, rec, a, observed.Server)
	case observed.Server.State != pg.ServerRunning:
		next = statusWithoutServer(previous, rec)
	default:
		next = k.renew(previous, inst, rec, a, observed)
	}
	k.status.Store(&next)
	if next.target != previous.target {
		k.verification.Expire() // a rollout of TLS waits for the result
	}
}

// statusWithoutTLS returns the status of a server that is not assigned to use TLS. Such a server needs no certificate,
// so the status has the current version of the secrets, and delays no rotation.
func statusWithoutTLS(
	previous status, inst *instance.Instance, rec *state.Record, a state.Assignment, server pg.Server,
) status {
	next := status{version: rec.Rotation.Version}
	if a.Serial == 0 && server.State == pg.ServerRunning {
		// Until a restarted ramd has an assignment, it does not know whether its running server uses TLS.
		next.version = previous.version
	}
	if !inst.SupportsTLS() {
		next.problem = withoutOpenSSL
	}
	return next
}

// statusWithoutServer returns the status of a server that should use TLS, but does not run. The server receives a
// current certificate when it starts.
func statusWithoutServer(previous status, rec *state.Record) status {
	next := status{version: rec.Rotation.Version, expiryWarning: previous.expiryWarning}
	if previous.problem == withoutOpenSSL {
		next.problem = withoutOpenSSL // probably the reason why the server is down
	}
	return next
}

// renew renews the certificate of a running server if that is due, and returns the new status. The previous status
// remains if the renewal fails, or the server has not loaded the configuration of its assignment.
//
// The version in the status advances only once the server is verified to present the certificate, so that a rotation of
// the secrets waits for this server. An operator-provided certificate (a.TLSCAFile is set) is exempt from that.
func (k *Keeper) renew(
	previous status, inst *instance.Instance, rec *state.Record, a state.Assignment, observed nodeplan.HostState,
) status {
	current, err := k.ensureLoaded(inst, a)
	k.warnOfRenewal(err)
	if err != nil {
		return previous
	}
	if observed.LoadedSerial != a.Serial {
		return previous // the server may not have loaded the TLS settings yet
	}
	file := k.certificateFile
	next := status{version: previous.version, problem: file.problem, expiryWarning: file.expiryWarning}
	if ends := current.Expiry(); !ends.IsZero() {
		next.inUse = []state.Certificate{state.NewCertificate(state.ForPostgres, file.operatorFile, ends, time.Now())}
	}
	if a.TLSCAFile != "" {
		next.version = rec.Rotation.Version // the certificate does not depend on the cluster's secrets
	}
	if next.problem != "" {
		return next // an earlier verification does not count, because the certificate may have expired since
	}
	next.expected = current
	next.target = target{
		inst: inst, pid: observed.Server.PID, certificate: string(current.PEM),
		host: a.Server.Host, port: a.Server.Port, caFile: cmp.Or(a.TLSCAFile, k.env.CAFile()),
	}
	if next.target.isVerifiedBy(k.verification.Latest()) {
		next.version = rec.Rotation.Version
	}
	return next
}

// ensureLoaded is like Ensure, and makes the server reload a certificate that it has replaced.
func (k *Keeper) ensureLoaded(inst *instance.Instance, a state.Assignment) (transport.ServerCertificate, error) {
	current, replaced, err := k.Ensure(inst, a, false)
	if err != nil || !replaced {
		return current, err
	}
	return current, inst.Process.Reload()
}

func (k *Keeper) warnOfRenewal(err error) {
	k.env.Warnings.Update(k.env.Log, err, "could not renew the certificate of PostgreSQL",
		"remove the cause, and ramd retries")
}

// Version returns the version of the cluster secrets from which the CA of the server's certificate is derived.
func (k *Keeper) Version() uint64 { return k.status.Load().version }

// Run implements local.Worker. It verifies each certificate that Update finds.
func (k *Keeper) Run(ctx context.Context) error { return k.verification.Run(ctx) }

// AddToReport adds the result of the latest verification, and the expiry of the certificate in use.
func (k *Keeper) AddToReport(r *state.Report) {
	current, verification := k.status.Load(), k.verification.Latest()
	r.TLSVerified = current.target.isVerifiedBy(verification)
	r.TLSProblem = cmp.Or(current.problem, current.target.problemIn(verification))
	if r.CertificateProblem == "" && current.expiryWarning != "" {
		r.CertificateProblem, r.ExpiringCertificate = current.expiryWarning, state.ForPostgres
	}
	r.Certificates = slices.Concat(r.Certificates, current.inUse)
}

// Ensure ensures that the server's certificate file has a certificate for its addresses from the cluster's CA. It
// issues a new one if the file is missing or damaged, lacks a name, is from another CA, or is due for renewal. It
// returns the certificate and whether it was replaced, and does not reload the server. With an error, current is the
// cached certificate, if there is one.
//
// The result is cached for certificateInterval. reread bypasses the cache, so that a deleted file is replaced at once.
// An operator-provided certificate (a.TLSCAFile is set) is only read, and reread does not apply to it.
func (k *Keeper) Ensure(
	inst *instance.Instance, a state.Assignment, reread bool,
) (current transport.ServerCertificate, replaced bool, err error) {
	if a.TLSCAFile != "" {
		return k.operatorCertificate(inst, a)
	}
	now := time.Now()
	rec := k.env.Record()
	f := &k.certificateFile
	// purpose is the cache key. It is computed again at the end, because certificateNames depends on f.names.
	purpose := func() string { return strings.Join(append(k.certificateNames(a), rec.Secrets.CASecret()), "\n") }
	known := f.purpose == purpose() && now.Sub(f.checkedAt) < certificateInterval
	if known && !reread {
		return f.current, false, nil
	}
	// A missing file reads as empty, and is then replaced like a damaged one.
	text, _, err := inst.SystemUser().ReadFile(inst.CertificateFile())
	switch {
	case err != nil:
		return f.current, false, err
	case !bytes.Equal(text, f.current.PEM):
		f.current, _ = transport.ParseServerCertificate(text) // a damaged certificate is replaced
	case known:
		return f.current, false, nil
	}
	ca, err := transport.NewCA([]byte(rec.Secrets.CASecret()))
	if err != nil {
		return f.current, false, err
	}
	// During a rotation of the secrets, the current certificate may be from the previous CA. That CA also cross-signs
	// the new one, so that clients which trust only the previous CA accept the new certificate.
	before := transport.Replaced{Certificate: f.current}
	if previous := rec.Rotation.Previous; previous != nil && previous.CASecret() != rec.Secrets.CASecret() {
		before.CA, err = transport.NewCA([]byte(previous.CASecret()))
		if err != nil {
			return f.current, false, err
		}
	}
	f.names = f.current.NamesSignedBy(ca, before.CA)
	names := k.certificateNames(a)
	if !f.current.Serves(ca, names, now) {
		next, err := ca.IssueServer(names, now, before)
		if err != nil {
			return f.current, false, err
		}
		if err := inst.SystemUser().WriteFile(inst.CertificateFile(), next.PEM); err != nil {
			return f.current, false, fmt.Errorf("write the certificate of PostgreSQL: %w", err)
		}
		f.current = next
		f.names = names
		replaced = true
	}
	f.purpose = purpose()
	f.checkedAt = now
	f.problem = ""
	f.expiryWarning = ""
	f.operatorFile = ""
	return f.current, replaced, nil
}

// operatorCertificate returns the operator-provided certificate and whether it has changed. It reads the files at most
// once per certificateInterval. An unusable certificate is not an error: the reason is stored in
// k.certificateFile.problem for the node's report.
func (k *Keeper) operatorCertificate(
	inst *instance.Instance, a state.Assignment,
) (current transport.ServerCertificate, replaced bool, err error) {
	path := a.Settings["ssl_cert_file"]
	if !filepath.IsAbs(path) {
		path = filepath.Join(inst.DataDir(), path)
	}
	f := &k.certificateFile
	purpose := path + "\n" + a.TLSCAFile
	now := time.Now()
	if f.purpose == purpose && now.Sub(f.checkedAt) < certificateInterval {
		return f.current, false, nil
	}
	current, err = ReadOperatorCertificate(inst.SystemUser(), path, a.TLSCAFile, a.Server.Host)
	problem := ""
	if err != nil {
		problem = "its certificate is unusable, so other nodes cannot replicate from it: " + err.Error()
	}
	if problem != "" && problem != f.problem {
		k.env.Log.Warn().Err(err).
			Msg("the PostgreSQL certificate is unusable, so other nodes cannot replicate from this node")
	}
	// Only new content under the same paths counts. New paths are loaded with the configuration.
	replaced = f.purpose == purpose && !bytes.Equal(current.PEM, f.current.PEM)
	f.current = current
	f.purpose = purpose
	f.checkedAt = now
	f.problem = problem
	f.expiryWarning = ""
	f.operatorFile = path
	if err := current.CheckExpiry(now); err != nil {
		f.expiryWarning = fmt.Sprintf("%s: %v", path, err)
	}
	return current, replaced, nil
}

// ReadOperatorCertificate reads an operator-provided certificate. It returns an error if other nodes could not verify
// it for host.
func ReadOperatorCertificate(as sysuser.User, path, caPath, host string) (transport.ServerCertificate, error) {
	text, err := readLinked(as, path)
	if err != nil {
		return transport.ServerCertificate{}, err
	}
	caCerts, err := readLinked(as, caPath)
	if err != nil {
		return transport.ServerCertificate{}, err
	}
	own, err := transport.ParseOperatorCertificate(text, caCerts, host)
	if err != nil {
		err = fmt.Errorf("%s: %w", path, err)
	}
	return own, err
}

// readLinked reads a file as PostgreSQL's user. It follows symbolic links, which certificate renewal tools often use.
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
	if err != nil {
		return text, err
	}
	if !exists {
		return text, fmt.Errorf("%s is not a regular file", path)
	}
	return text, nil
}

// certificateNames returns the names by which nodes and clients reach the server. While a node moves, they include its
// previous address, provided that the current certificate contains that address. The server's listen address alone is
// not trusted: a SQL superuser could set it to another node's name and obtain a certificate to impersonate that node.
func (k *Keeper) certificateNames(a state.Assignment) []string {
	names := []string{a.Server.Host}
	if k.env.Node != a.Server.Host {
		names = append(names, k.env.Node)
	}
	for _, addr := range k.env.Resolver.Known()[a.Server.Host] { // poolers connect to these while DNS is down
		names = append(names, addr.String())
	}
	names = append(names, k.env.Record().Spec.EndpointHosts()...)
	listens := pgconf.ReachableAt(k.latest.Observation().Server.Settings[pgconf.ListenSetting], a.Server.Host)
	if !slices.Contains(names, listens) && slices.Contains(k.certificateFile.names, listens) {
		names = append(names, listens)
	}
	return names
}
