// Package daemon implements ramd, the process that runs on every host. It wires together the Raft store, the leader's
// loop, the agent and the local PostgreSQL server, serves requests, and joins the host to its cluster.
//
// A membership lasts from opening the Raft directory until ramd stops or the node is removed from the cluster. A
// removed node begins a new membership, in which it waits to be added again.
//
// A cluster's identity is its ID and its peer token, the secret with which members authenticate each other. Each member
// keeps it in a file. It is sent sealed, that is, encrypted with the receiver's JoinKey. A rotation replaces the
// secrets, and each of its steps increments Rotation.Version. The cluster key is a file that operators copy to each
// host, and that authenticates hosts before they are members.
//
// In a takeover, a site that cannot reach a majority of the voters continues without the others. One of its nodes, the
// founder, creates a new Raft group from the newest cluster state that the site has. That group supersedes the old one,
// and publishes a mark of it in its nodes' NodeInfo and in the backup repositories. Only members of the old group can
// compute that mark, so it proves the takeover without authentication. Two groups are rivals if both were founded by
// takeovers, and neither from the other. Absent nodes were removed from the cluster, but could still take over.
//
// A result named blocker is the reason why a checked action is impossible, or "".
package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/cmd/internal/base/buildinfo"
	"github.com/ramhq/ram/cmd/internal/base/logs"
	"github.com/ramhq/ram/cmd/internal/base/statedir"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/node/witness"
	"github.com/ramhq/ram/cmd/internal/server/clients"
	"github.com/ramhq/ram/cmd/internal/server/metrics"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Daemon is one ramd process.
type Daemon struct {
	opts      Options
	start     Start
	dataDir   string
	logs      *logs.Log
	log       zerolog.Logger
	warnings  logs.Warnings
	transport *http.Transport
	resolver  *transport.Resolver
	// credentials are for the calls between members.
	credentials *transport.Credentials
	// joining are the credentials for ramds that are not yet members; nil if this host has no cluster key.
	joining     *transport.Credentials
	identity    atomic.Pointer[peer.IdentityFile] // replaced by each membership
	limits      *clients.Limits
	started     time.Time
	audit       *auditLog
	instruments metrics.Instruments
	failovers   *metrics.Failovers
	sensitive   sensitiveCache

	membership  atomic.Pointer[membership]   // nil while there is none
	interrupted atomic.Pointer[interruption] // the latest since this node joined, or nil
	gitHead     atomic.Pointer[spec.Cluster] // see findReaddressedMembers; nil if it has fetched none

	cancel       context.CancelFunc // shuts down the process
	stopOnce     sync.Once
	stopPostgres atomic.Bool
}

// Run implements ramd start. It returns when ctx is done, after ramd stop, or on a fatal error such as a locked data
// directory or a port in use. PostgreSQL keeps running under its guard unless it was requested to stop too, or
// the host is shutting down.
func Run(ctx context.Context, opts Options, output *logs.Log) error {
	s, err := opts.Begin(ctx)
	if err != nil {
		return err
	}
	err = runAs(ctx, opts, s, output)
	if opts.Git.URL == "" || !errors.As(err, new(listenError)) {
		return err
	}
	// The node cannot listen on its address. It may have moved, and the head of the Git source then has the new one.
	moved, moveErr := opts.readdressAsInGit(ctx, s)
	if moveErr != nil {
		return fmt.Errorf("%w; %w", err, moveErr)
	}
	return runAs(ctx, opts, moved, output)
}

// runAs locks ramd's directory, creates the Daemon for the node of s, and runs it until ctx is done or it fails. If it
// cannot listen on the node's address, it returns a listenError before it has opened the Raft directory or touched
// PostgreSQL, so the caller can retry with another address.
func runAs(ctx context.Context, opts Options, s Start, output *logs.Log) (err error) {
	dataDir, err := opts.ChooseDataDir(s)
	if err != nil {
		return err
	}
	if s.Node.HasData() {
		if err := instance.CheckStateDir(dataDir, s.Node.Ports.Postgres); err != nil {
			return err
		}
	}
	output = output.OfNode(s.Node.Name)
	resolver := openResolver(output.Component(logs.Daemon), dataDir)
	own, _ := net.InterfaceAddrs() // without them, ramd listens on the name of its host
	s.address = localAddress(ctx, resolver, s.Node.Host, own)
	release, err := LockDataDir(dataDir, s)
	if err != nil {
		return err
	}
	defer release()
	stopLogCopy := output.KeepRecent(filepath.Join(dataDir, recentLogFile))
	defer stopLogCopy()
	// running outlasts ctx, so that ramd can still switch over when its host shuts down; see the AfterFunc below.
	running, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	d := &Daemon{
		opts: opts, start: s, dataDir: dataDir, logs: output, log: output.Component(logs.Daemon), transport: transport.New(),
		resolver: resolver, started: time.Now(), cancel: cancel, failovers: metrics.NewFailovers(time.Now()),
	}
	d.transport.DialContext = func(ctx context.Context, _, addr string) (net.Conn, error) {
		return transport.DialAny(ctx, resolver.Expand(ctx, addr), transport.Dial)
	}
	defer d.transport.CloseIdleConnections()
	output.Redact(func() *spec.Redactor { return d.sensitive.of(d.record()).Redactor() })
	if err := opts.noteSpecPath(dataDir); err != nil {
		d.log.Warn().Err(err).Msg("could not save the path of the spec file; it is needed only if that file becomes unusable")
	}
	d.audit, err = openAudit(filepath.Join(dataDir, auditFile))
	if err != nil {
		return err
	}
	defer d.audit.Close()
	identity, err := peer.OpenIdentity(dataDir)
	if err != nil {
		return err
	}
	d.identity.Store(identity) // clients may be waiting on a socket that systemd has kept
	if identity.Token() != "" {
		// This node is already a member. Requests wait briefly for its membership to open, instead of failing.
		d.interrupted.Store(&interruption{began: d.started})
	} else if _, err := os.Stat(peer.IdentityPath(dataDir)); err == nil {
		d.log.Warn().Str("file", peer.IdentityPath(dataDir)).Msg("ignored a damaged file, which ramd restores from the cluster state")
	}
	d.setUpCredentials(running)
	d.limits = clients.NewLimits(d.requestRules)
	d.logStart()
	// A warning about the previous stop of ramd no longer applies.
	d.setStopWarning("")
	defer func() { d.log.Info().Err(err).Msg("ramd has stopped") }()
	// When the whole host shuts down, a primary first switches over, and the node gives up the endpoint. When only ramd
	// stops, PostgreSQL keeps its role.
	defer context.AfterFunc(ctx, func() {
		defer cancel()
		if opts.Service.HostIsStopping(running) {
			d.prepareHostShutdown(running)
			d.leaveEndpoint(running)
		}
	})()
	return d.run(running)
}

// setUpCredentials creates the credentials for members and clients and, if this host has a cluster key, for joining.
func (d *Daemon) setUpCredentials(ctx context.Context) {
	self := transport.Member{Cluster: d.start.Spec.Name, Node: d.start.Node.Name}
	d.credentials = transport.NewCredentials(self, d.secrets)
	d.credentials.ServeTokenCAs(func(ca string) string {
		d.awaitRecord(ctx) // otherwise the client would conclude that its token belongs to another cluster
		return d.record().Tokens.SecretOf(ca).Hash
	})
	caSecret := func() string { return d.record().Secrets.CA.Secret }
	d.credentials.ServeClients(clientNames(d.start.Node), caSecret, func() transport.CertificateFiles {
		rules := d.clientRules()
		return transport.CertificateFiles{Certificate: rules.TLSCertFile, Key: rules.TLSKeyFile}
	})
	if d.start.key != nil {
		d.joining = transport.NewJoining(self, d.keys)
	}
}

// logStart logs the start of ramd, after any problems with its spec and cluster key.
func (d *Daemon) logStart() {
	s, log := d.start, d.log
	if names := s.loaded.Legacy.LeftOut(); len(names) > 0 {
		log.Warn().Strs("settings", names).
			Msg("these settings in the legacy ramd.conf have no effect; run ramctrl spec import for the reasons")
	}
	if d.opts.SpecPath == "" && d.opts.Git.URL == "" {
		log.Info().Str("cluster", s.Spec.Name).Msg("no spec file given, " +
			"starting a single-node cluster for evaluation; run ramctrl apply to set up PostgreSQL")
	}
	if err := s.key.Problem(); err != nil {
		log.Warn().Err(err).Msg("continuing without the cluster key; this node admits no other node until the file is restored")
	}
	if s.problem != "" {
		log.Warn().Msg(s.problem)
	}
	log.Info().Str("version", buildinfo.Short()).Str("cluster", s.Spec.Name).Str("data_dir", d.dataDir).Msg("ramd starts")
}

// run opens the ports, and runs the servers and memberships until ctx is done or one of them fails.
func (d *Daemon) run(ctx context.Context) error {
	n := d.start.Node
	// This port is tested first, because the others may be sockets that systemd has kept from an address that is gone.
	probe, err := transport.Listen(d.start.listenAddress(n.Ports.Raft))
	if err != nil {
		return cannotListen(n, "raft", err)
	}
	probe.Close()
	requests, err := d.opts.Service.Listen("api", d.start.listenAddress(n.Ports.API), transport.Listen)
	if err != nil {
		return cannotListen(n, "api", err)
	}
	defer requests.Close()
	scrapes, err := d.opts.Service.Listen("metrics", d.start.listenAddress(n.Ports.Metrics), transport.Listen)
	if err != nil {
		return cannotListen(n, "metrics", err)
	}
	defer scrapes.Close()
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error {
		return d.serveClients(ctx, d.credentials.WithTLS(requests, d.joining), d.requestHandler())
	})
	group.Go(func() error { return d.serveClients(ctx, scrapes, d.metricsHandler()) })
	group.Go(func() error { return d.serveConsole(ctx) })
	group.Go(func() error { return d.serveHealthPort(ctx) })
	group.Go(func() error { return d.runMemberships(ctx) })
	group.Go(func() error { return d.awaitNewAddress(ctx, requests.Addr()) })
	group.Go(func() error { return d.findReaddressedMembers(ctx) })
	group.Go(func() error { d.opts.Service.KeepAlive(ctx, d.checkLocks); return nil })
	d.opts.Service.Ready()
	context.AfterFunc(ctx, d.opts.Service.Stopping)
	group.Go(func() error {
		select {
		// Both signals stop PostgreSQL too. With Leave, a primary switches over first.
		case <-d.opts.StopAll:
			d.stop(true)
		case <-d.opts.Leave:
			d.prepareHostShutdown(ctx)
			d.stop(true)
		case <-ctx.Done():
		}
		return nil
	})
	return group.Wait()
}

// clientNames returns the names by which clients reach the API of a node.
func clientNames(n spec.Node) []string {
	names := []string{n.Host}
	if name, err := os.Hostname(); err == nil && name != n.Host {
		names = append(names, name)
	}
	return names
}

// checkLocks acquires ramd's main locks, so that it blocks if ramd is deadlocked.
func (d *Daemon) checkLocks() {
	if m := d.membership.Load(); m != nil {
		m.store.Record()
		m.agent.CurrentReport()
	}
}

// secrets returns the valid peer tokens.
func (d *Daemon) secrets() []string {
	if id := d.identity.Load(); id != nil {
		return id.Accepted()
	}
	return nil
}

// listenError is a failure to listen on the node's address.
type listenError struct{ error }

func (e listenError) Unwrap() error { return e.error }

// cannotListen returns a listenError that names the port attribute or the host in the spec that is at fault.
func cannotListen(n spec.Node, port string, err error) error {
	if errors.Is(err, syscall.EADDRNOTAVAIL) {
		return listenError{fmt.Errorf("node %s has host %s in the spec, which is not an address of this host: "+
			"start node %[1]s on the host that has this address, or name the node of this host (--node)", n.Name,
			n.Host)}
	}
	return listenError{fmt.Errorf("ramd cannot listen on ports.%s of node %s: %w", port, n.Name, err)}
}

// runMemberships runs memberships one after another. After a removal or another node's takeover, the next membership
// starts with an empty Raft directory. After a change of the Raft timeouts or raftstore.ErrOverwritten, it reuses the
// existing directory.
func (d *Daemon) runMemberships(ctx context.Context) error {
	for ctx.Err() == nil {
		err := d.runMembership(ctx)
		var takeover *founding
		switch {
		case errors.Is(err, errRemoved):
			err = d.forgetCluster("this node waits to be added to the cluster again: apply a spec that contains it",
				filepath.Join(d.dataDir, statedir.AdminToken))
			clock.Sleep(ctx, time.Second)
		case errors.As(err, new(*supersession)):
			// Another site has taken over. The next membership joins its Raft group.
			err = d.forgetCluster("this node has left its superseded Raft group")
		case errors.As(err, &takeover):
			// This node takes over for its site. The operator's request waits for the result.
			takeover.result <- d.foundGroup(takeover)
			err = nil
		}
		// These two errors only require Raft to be reopened. Any other is fatal.
		if err != nil && !errors.Is(err, errOldTimeouts) && !errors.Is(err, raftstore.ErrOverwritten) {
			return err
		}
	}
	return nil
}

// runMembership runs one membership, the period from opening the Raft directory to closing it. Depending on why the
// membership has ended, it then stops PostgreSQL or leaves it running. The error is that of membership.run, unless
// opening or cleaning up has failed.
func (d *Daemon) runMembership(ctx context.Context) error {
	memberCtx, remove := context.WithCancelCause(ctx)
	defer remove(nil)
	m, err := d.openMembership(memberCtx, remove)
	if err != nil {
		return err
	}
	stoppedServer := false
	defer func() {
		m.close(d.log)
		// This comes last, because a successor waits until this node has released the endpoint and closed Raft.
		if stoppedServer {
			d.archiveLastWAL(context.WithoutCancel(ctx), m)
		}
	}()
	d.membership.Store(m)
	err = d.runUnlessBlocked(ctx, m, func() error { return m.run(memberCtx) })
	if ctx.Err() == nil { // otherwise ramd is exiting, and m serves the pending requests
		d.endMembership(m, err)
	}
	// The endpoint is the cluster's address for applications. This node releases it if it leaves or stops PostgreSQL.
	// Otherwise, if it holds the virtual address, HandOver starts a process that keeps it until the next membership.
	var superseded *supersession
	if errors.As(err, &superseded) || errors.Is(err, errRemoved) || d.stopPostgres.Load() {
		defer m.local.endpoint.Release() // after the server has closed its connections
	} else {
		m.local.endpoint.HandOver()
	}
	switch {
	case superseded != nil:
		// Another site has taken over, so a primary on this node must not keep running.
		return cmp.Or(d.leaveGroup(ctx, m, superseded), err)
	case errors.As(err, new(*founding)):
		// This node takes over, and its next membership continues with the running server.
	case errors.Is(err, errRemoved):
		// The node was removed from the cluster. It stops its services, and records which files remain on the host.
		remains := state.Leftovers{RamdDir: d.dataDir}
		if m.local.witness != nil {
			if err := witness.Remove(d.dataDir); err != nil {
				d.log.Warn().Err(err).Msg("could not delete the stored WAL, which contains user data; delete it manually")
			}
		}
		if m.local.host != nil {
			m.local.stopPooler(ctx, d.log)
			// Retire stops PostgreSQL and renames its data directory.
			m.local.host.Retire(ctx, m.identity.Get().SystemID)
			remains = m.local.host.Leftovers()
		}
		note := removal{Cluster: d.start.Spec.Name, At: time.Now().UTC(), Leftovers: remains}
		if noteErr := statedir.WriteJSON(removalPath(d.dataDir), note); noteErr != nil {
			d.log.Warn().Err(noteErr).Msg("could not record the removal of this node; ramd status will not list its remaining files")
		}
	case m.local.host == nil:
		// A witness has no server.
	case d.stopPostgres.Load():
		// PostgreSQL was requested to stop together with ramd.
		stopCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopServerTimeout)
		defer cancel()
		if liveness.MayRunWithoutLease(m.store.Record(), d.start.Node.Name) {
			// The shutdown may outlast the lease.
			m.local.host.LeaveUnattended(stopCtx, failoverTimeouts(d.start.Spec, m.store.Record()).Lease)
		}
		m.local.stopPooler(stopCtx, d.log)
		var stopErr error
		stoppedServer, stopErr = m.local.host.StopServer(stopCtx)
		if stopErr != nil {
			d.setStopWarning("could not stop PostgreSQL; check whether it still runs.\nCause: " + stopErr.Error())
			return errors.Join(err, fmt.Errorf("stop PostgreSQL: %w", stopErr))
		}
	case liveness.MayRunWithoutLease(m.store.Record(), d.start.Node.Name):
		// The primary keeps running without ramd. Its guard would otherwise stop it after the lease expires.
		m.local.host.LeaveUnattended(context.WithoutCancel(ctx), failoverTimeouts(d.start.Spec, m.store.Record()).Lease)
	}
	return err
}

// forgetCluster removes the files of a membership and the given ones, and logs a message. The Raft directory is only
// renamed.
func (d *Daemon) forgetCluster(message string, files ...string) error {
	kept, err := raftstore.RenameRemoved(filepath.Join(d.dataDir, "raft"))
	if err != nil {
		return err
	}
	for _, name := range append(files, peer.IdentityPath(d.dataDir)) {
		if err := os.Remove(name); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	d.log.Info().Str("kept", kept).Msg(message)
	return nil
}

// stop shuts down the process, stopping PostgreSQL first if postgres is set.
func (d *Daemon) stop(postgres bool) {
	d.stopOnce.Do(func() {
		d.stopPostgres.Store(postgres)
		// Leave time to respond to the stop request.
		time.AfterFunc(100*time.Millisecond, func() {
			if postgres {
				d.leaveEndpoint(context.Background())
			}
			d.cancel()
		})
	})
}
