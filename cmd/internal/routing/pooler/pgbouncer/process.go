package pgbouncer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"reflect"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/reconcile/state"
)

// process is the state of the process that runs PgBouncer. Its methods may be called concurrently.
type process struct {
	bouncer   *bouncer // does not run if there is a hook
	hook      *hook    // nil if ramd runs the pooler
	log       zerolog.Logger
	refresher refresher

	mu       sync.Mutex // guards the following fields
	settings Settings
	version  pooling.Version
	// target is the server to which PgBouncer connects its clients.
	target pooling.Server
	// certificate identifies the version of the certificate files that PgBouncer has loaded.
	certificate string
	// startedTLS is the result of identifyTLS when PgBouncer was started.
	startedTLS string
	// loadedTLS is the value of Config.ClientTLS that PgBouncer has loaded. It replaces rejectedTLS, unless that is nil.
	loadedTLS   pooling.ClientTLS
	rejectedTLS *pooling.ClientTLS
	// outdated is set until PgBouncer has reloaded its files, or external poolers have been notified of target. restart
	// is set if PgBouncer must be restarted to load the files.
	outdated, restart bool
	hold              *hold // nil while clients are not held
	// stopFollowing stops the goroutine that waits for awaited to become the primary. It is nil if there is no such
	// goroutine.
	stopFollowing context.CancelFunc
	awaited       awaited
	// With Config.Reads, the goroutine that stopFollowing stops selects the standby instead. watched holds the settings
	// that the goroutine uses, and progress holds the replay progress that it has observed.
	watched  Settings
	progress pooling.Progress
	// hasReplaced is set while readers may have transactions on a previous server.
	hasReplaced bool
	background  sync.WaitGroup
}

// awaited is a new primary to which clients will be routed, with the parameters for checking that it accepts writes.
type awaited struct {
	server   pooling.Server
	config   pooling.Config
	password string
}

func newProcess(s Settings, logs io.Writer, log zerolog.Logger) *process {
	p := &process{bouncer: &bouncer{logs: logs, started: make(chan struct{}, 1)}, log: log, settings: s}
	if s.Hook != nil {
		p.hook = &hook{node: s.Node, log: log}
		p.outdated = true // a previous process may have left clients held
	}
	p.target, _ = s.server(s.Primary)
	if p.target == (pooling.Server{}) && len(s.Servers) > 0 {
		p.target = s.Servers[0] // until there is a primary
	}
	return p
}

func (p *process) close() {
	p.mu.Lock()
	if p.stopFollowing != nil {
		p.stopFollowing()
	}
	p.mu.Unlock()
	p.background.Wait()
}

// commandLine writes PgBouncer's files and returns its command line. It reads the version again, because the
// configuration depends on it, and the binary may have been upgraded.
func (p *process) commandLine(ctx context.Context) ([]string, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	version, err := Version(ctx, p.settings.Binary)
	if err != nil {
		return nil, err
	}
	p.version = version
	if err := p.writeFiles(); err != nil {
		return nil, err
	}
	p.outdated, p.restart = false, false
	p.startedTLS = p.identifyTLS()
	p.loadedTLS = p.clientTLS()
	return []string{p.settings.Binary, p.settings.Config.File()}, nil
}

// writeFiles writes PgBouncer's configuration for the current settings and target. The caller holds mu. The files are
// not synced to disk: they are not needed after a host crash, and clients may be waiting.
func (p *process) writeFiles() error {
	p.certificate = identify(p.settings.Config)
	c := p.settings.Config
	c.ClientTLS = p.clientTLS()
	return errors.Join(
		replaceFile(c.UsersFile(), pooling.Users(p.settings.Password)),
		replaceFile(c.HBAFile(), c.HBA),
		replaceFile(c.File(), c.Text(p.target, p.version)),
	)
}

func replaceFile(path, text string) error {
	written := path + ".new"
	if err := os.WriteFile(written, []byte(text), 0o600); err != nil {
		return err
	}
	return os.Rename(written, path)
}

// identify returns a fingerprint that changes when a TLS file that PgBouncer reads is replaced.
func identify(c pooling.Config) (text string) {
	for _, path := range []string{c.Certificate, c.Key, c.CAFile} {
		if info, err := os.Stat(path); err == nil {
			text += fmt.Sprintln(path, info.ModTime().UnixNano(), info.Size())
		}
	}
	return text
}

// identifyTLS returns a fingerprint of the TLS settings and certificates in the files. The caller holds mu.
func (p *process) identifyTLS() string {
	return p.settings.Config.TLSText() + fmt.Sprint(p.clientTLS()) + p.certificate
}

// execute runs a request from ramd.
func (p *process) execute(ctx context.Context, r request) (resp Response) {
	var err error
	switch {
	case r.Op == opStatus:
	case r.Op == opSettings && r.Settings != nil:
		p.extendHold(r.Settings.ExtendHold)
		err = p.apply(ctx, *r.Settings)
	case r.Op == opHold:
		resp.Idle, err = p.holdClients(ctx, r.HoldNS)
		if err == nil && !resp.Idle && p.hook == nil {
			resp.Open = p.openTransactions(ctx)
		}
	case r.Op == opDrain:
		err = p.drain(ctx, r.HoldNS)
	case r.Op == opResume:
		p.resumeClients()
	case r.Op == opClients:
		resp.Clients, err = p.sampleClients(ctx)
	case r.Op == opRefresh && r.Refresh != nil:
		if p.hook == nil {
			resp.Pools, err = p.refresh(ctx, *r.Refresh)
		}
	default:
		err = fmt.Errorf("the pooler process of an older ramd does not support operation %q", r.Op)
	}
	if err != nil {
		resp.Error = err.Error()
	}
	// Client.Refresh does not return the status, which takes a session of the console.
	if r.Op != opRefresh {
		resp.Status = p.status(ctx)
	}
	return resp
}

func (p *process) status(ctx context.Context) Status {
	p.mu.Lock()
	s := Status{Server: p.target.Node, Held: p.hold != nil, Hook: p.hook != nil}
	config, version := p.settings.Config, p.version
	p.mu.Unlock()
	if s.Hook {
		s.Problem = p.hook.problem()
		return s
	}
	pid, problem := p.bouncer.state()
	s.PID, s.Problem = pid, cmp.Or(problem, state.PoolerStarting)
	if pid == 0 {
		return s
	}
	pools, err := command(ctx, config, "SHOW POOLS")
	if err != nil {
		return s
	}
	s.Problem = ""
	s.Version = fmt.Sprintf("%d.%d", version.Major, version.Minor)
	s.Load = sum(pools, &p.bouncer.rejections)
	return s
}

// apply applies new settings, and retries any that PgBouncer failed to load. PgBouncer is restarted only if it cannot
// reload them.
func (p *process) apply(ctx context.Context, s Settings) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	before := p.settings
	if (s.Hook != nil) != (p.hook != nil) {
		return nil // ramd sees the mismatch in the status and starts a new process
	}
	p.settings = s
	if p.hook != nil {
		p.outdated = p.outdated || !reflect.DeepEqual(before.Hook, s.Hook)
		if p.hold == nil {
			p.follow(ctx)
		}
		return nil
	}
	if pooling.NeedsRestart(before.Config, s.Config) || before.Binary != s.Binary {
		p.restart = true
	}
	settingsChanged := before.Config != s.Config || before.Password != s.Password
	p.outdated = p.outdated || settingsChanged || p.certificate != identify(s.Config)
	// The current server may have a new address.
	if moved, ok := s.server(p.target.Node); ok && moved != p.target && p.hold == nil {
		p.target, p.outdated = moved, true
	}
	if p.hold == nil {
		p.follow(ctx)
	}
	switch {
	case !p.bouncer.running(): // it reads its files when it starts
		if before.Binary != s.Binary || before.Config != s.Config {
			p.bouncer.clearStartError()
		}
		if p.restart {
			p.bouncer.restart() // clear the startup error of the previous settings
		}
		return nil
	case p.restart:
		if err := p.writeFiles(); err != nil {
			return err
		}
		p.log.Info().Msg("restarting PgBouncer, because it cannot reload the new settings")
		p.bouncer.restart()
		return nil
	}
	if !p.outdated {
		return nil
	}
	return p.load(ctx)
}

// load writes PgBouncer's files for the current settings and target, and reloads it. The caller holds mu.
func (p *process) load(ctx context.Context) error { return p.loadAfterLogins(ctx, 0) }

// loadAfterLogins is like load, but waits up to maxWait for the logins that the reload would abort.
func (p *process) loadAfterLogins(ctx context.Context, maxWait time.Duration) error {
	err := p.writeFiles()
	switch {
	case err != nil, !p.bouncer.running():
	case !p.version.ReloadsTLS() && p.identifyTLS() != p.startedTLS:
		p.log.Info().Msg("restarting PgBouncer, because its version cannot reload TLS settings or certificates")
		p.bouncer.restart()
	default:
		err = p.reloadOrKeepTLS(ctx, maxWait)
	}
	p.outdated = err != nil
	return err
}

// follow starts or updates the goroutine that reroutes clients when their server should change. The caller holds mu.
func (p *process) follow(ctx context.Context) {
	if p.settings.Config.Reads {
		p.followStandbys(ctx)
	} else {
		p.followPrimary(ctx)
	}
}

// followPrimary routes clients to the primary in the cluster state as soon as it accepts writes. The caller holds mu.
func (p *process) followPrimary(ctx context.Context) {
	to, ok := p.settings.server(p.settings.Primary)
	next := awaited{to, p.settings.Config, p.settings.Password}
	if p.stopFollowing != nil {
		if ok && !p.routesTo(to) && next == p.awaited {
			return // keep the goroutine: settings arrive every second, and its login may take longer
		}
		p.stopFollowing()
		p.stopFollowing = nil
	}
	if !ok || p.routesTo(to) {
		return
	}
	p.awaited = next
	ctx, p.stopFollowing = context.WithCancel(ctx)
	settings := p.settings
	p.background.Go(func() {
		w := watchServers(ctx, settings, whileClientsWait, to)
		defer w.close()
		for {
			if w.observation(to.Node).Primary {
				if err := p.connectTo(ctx, to); err == nil || ctx.Err() != nil {
					return
				}
				clock.Sleep(ctx, restartDelay)
			}
			select {
			case <-ctx.Done():
				return
			case <-w.changed:
			case <-time.After(time.Second):
			}
		}
	})
}

// routesTo reports whether clients are already routed to a server.
func (p *process) routesTo(to pooling.Server) bool {
	return to == p.target && (p.hook == nil || !p.outdated)
}

var errHeld = errors.New("clients are held for a planned change")

// connectTo routes clients to another server. It returns errHeld during a hold.
func (p *process) connectTo(ctx context.Context, to pooling.Server) error {
	if p.hook != nil {
		return p.resumeAtPrimary(ctx, to)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if ctx.Err() != nil || p.hold != nil {
		return errHeld
	}
	return p.retarget(ctx, to)
}

// retarget is like connectTo, but the caller holds mu and a hold does not prevent it.
func (p *process) retarget(ctx context.Context, to pooling.Server) error {
	// The previous server of readers may still work, so its logins and transactions may finish.
	keepsPrevious := p.settings.Config.Reads
	var maxWait time.Duration
	if keepsPrevious {
		maxWait = loginWaitTimeout
	}
	before := p.target
	p.target = to
	if err := p.loadAfterLogins(ctx, maxWait); err != nil {
		p.target = before
		return err
	}
	if before == to {
		return nil
	}
	p.log.Info().Str("server", to.Node).Msg("routing clients to another server")
	if keepsPrevious {
		p.hasReplaced = p.bouncer.running()
		return nil
	}
	if err := p.dropReplaced(ctx, func(netip.AddrPort) bool { return true }); err != nil {
		p.log.Warn().Err(err).Msg("could not close the connections to the old primary; if its host is lost, " +
			"their transactions fail only after a TCP timeout")
	}
	return nil
}
