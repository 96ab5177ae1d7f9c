package localpg

import (
	"cmp"
	"context"
	"io"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/base/logs"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg/delta"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hostfile"
)

// Time limits for the local server.
const (
	probeTimeout = 2 * time.Second
	stopTimeout  = time.Minute
	// switchoverStopTimeout is short because no node accepts writes during the shutdown.
	switchoverStopTimeout = 10 * time.Second
	startTimeout          = 10 * time.Minute
	reloadTimeout         = 3 * time.Second
)

// Manager manages the local PostgreSQL server. It implements agent.Host, whose comments state which methods may be
// called concurrently, and delegates the work to its parts. Each part guards its own state, and none refers back to
// the Manager.
type Manager struct {
	environment
	cancel context.CancelFunc // ends lifetime

	// The daemon uses these parts directly. They are never nil.
	Server     *Server
	Lease      *Lease
	Archive    *Archive
	Disks      *Disks
	Backups    *Backups
	Summarizer *Summarizer
	Databases  *DatabaseChecker
	Scratch    *Scratch
	Checker    *Checker
	Objects    *Objects
	PrimaryWAL *PrimaryWAL
	Upgrades   *Upgrades

	// These parts carry out actions.
	control  *controller
	data     *provisioner
	releaser *releaser
	clients  *clientHolder

	// These parts are updated by each observation.
	latest       *latest
	applied      *appliedSerials
	settings     *startSettingsStore
	passwords    *passwordKeeper
	certificates *certificateKeeper
	needs        needsChecker
	diagnoser    diagnoser
	promotions   promotionWatcher
	sync         syncWatcher
	coldStart    nodeplan.ColdStart
	walEnd       walEndReader
	keptFiles    keptFiles

	jobStalls stallWatch
}

// Config is the argument of New. All fields but Watchdog and Env are required.
type Config struct {
	// Spec is the spec that ramd was started with, and Node is this node's entry in it.
	Spec *spec.Cluster
	Node spec.Node
	// DataDir is ramd's own directory, not that of PostgreSQL.
	DataDir string
	// Host is the host's policy, which limits what a spec may use.
	Host hostfile.Host
	// GuardCommand starts the guard, the parent process of the server. Env is added to its
	// environment.
	GuardCommand, Env []string
	// Watchdog is the device that resets this host when the guard hangs. It may be empty.
	Watchdog string
	// Record returns the cluster state.
	Record func() *state.Record
	// Resolver resolves the host names of nodes.
	Resolver *transport.Resolver
	// RequestClone opens the stream on which another node serves a clone; see Manager.ServeClone.
	RequestClone func(ctx context.Context, node string, r delta.Request) (io.ReadWriteCloser, error)
	Logger       zerolog.Logger
	// Warnings receives the lasting problems that no field of a report describes.
	Warnings *logs.Warnings
	// FetchBundle opens the stream on which another node calls Upgrades.ServeBundle. The stream ends when ctx is done.
	FetchBundle func(ctx context.Context, node string, attempt uint64) (io.ReadCloser, error)
	// ReportNow makes the agent send a report. It must not block.
	ReportNow func()
	// ArchiveLogger is for the archiving and restoring of WAL.
	ArchiveLogger zerolog.Logger
}

// New returns the manager of the local server. It does not attach to a running server yet. The caller must close it.
func New(c Config) *Manager {
	lifetime, cancel := context.WithCancel(context.Background())
	env := environment{
		cluster: c.Spec.Name, node: c.Node.Name, stateDir: c.DataDir, guardCommand: c.GuardCommand, log: c.Logger,
		repositories: repositories.New(c.Record, c.DataDir), resolver: c.Resolver, lifetime: lifetime, warnings: c.Warnings,
	}
	env.repositories.Allow = c.Host.CheckRepository
	m := &Manager{
		environment: env,
		cancel:      cancel,
		Lease:       &Lease{log: env.log, leaseDuration: c.Spec.Failover.Lease.Std()},
		PrimaryWAL:  &PrimaryWAL{log: env.log},
		clients:     &clientHolder{environment: env},
		latest:      &latest{},
		applied:     &appliedSerials{environment: env},
		settings:    &startSettingsStore{environment: env},
		passwords:   &passwordKeeper{environment: env},
		needs:       needsChecker{log: env.log},
		diagnoser:   diagnoser{log: env.log},
		promotions:  promotionWatcher{log: env.log},
		sync:        syncWatcher{log: env.log},
	}
	policy := &hostPolicy{environment: env, allowed: c.Host}
	m.Server = &Server{
		environment: env, env: c.Env, configuredServer: c.server, existing: c.existing,
		policy: policy, passwords: m.passwords, lease: m.Lease, exited: make(chan struct{}, 1),
	}
	m.walEnd = walEndReader{log: env.log, done: m.Server.signalExited}
	m.Archive = &Archive{
		environment: env, archiveLog: c.ArchiveLogger, server: m.Server, latest: m.latest, lease: m.Lease,
	}
	m.Databases = &DatabaseChecker{log: env.log, server: m.Server, latest: m.latest}
	m.Backups = &Backups{environment: env, server: m.Server, latest: m.latest}
	m.Summarizer = &Summarizer{environment: env, server: m.Server, latest: m.latest}
	m.Disks = &Disks{environment: env, server: m.Server}
	m.Scratch = &Scratch{environment: env, server: m.Server, primary: primaryLogin{env, m.latest, m.passwords}}
	m.Objects = &Objects{environment: env, server: m.Server, latest: m.latest, policy: policy}
	m.certificates = &certificateKeeper{environment: env, latest: m.latest}
	m.control = &controller{
		environment: env, watchdog: c.Watchdog, latest: m.latest, lease: m.Lease, clients: m.clients,
		passwords: m.passwords, certificates: m.certificates, settings: m.settings, applied: m.applied,
	}
	m.data = &provisioner{
		environment: env, server: m.Server, latest: m.latest, passwords: m.passwords, control: m.control,
		archive: m.Archive, requestClone: c.RequestClone,
	}
	m.Upgrades = &Upgrades{
		environment: env, server: m.Server, policy: policy, latest: m.latest, control: m.control,
		fetchBundle: c.FetchBundle, reportNow: c.ReportNow,
	}
	m.Checker = &Checker{environment: env, server: m.Server, policy: policy, objects: m.Objects, upgrades: m.Upgrades}
	m.releaser = &releaser{
		environment: env, latest: m.latest, lease: m.Lease, passwords: m.passwords, control: m.control,
	}
	return m
}

// existing returns the spec's description of a server that is to be adopted, or nil.
func (c Config) existing() *state.Adoption {
	return state.ExistingData(cmp.Or(c.Record().Spec, c.Spec))
}

// server returns the local server as assigned or, before the first assignment, as in the spec.
func (c Config) server() state.Server {
	rec := c.Record()
	// The spec may name a new location to which the data has not moved yet.
	if a := rec.Assignments[c.Node.Name]; a.Role() != "" {
		return a.Server
	}
	// The applied spec may have been corrected since ramd was started.
	if applied := rec.Spec; applied != nil {
		if n, ok := applied.Node(c.Node.Name); ok && !n.Witness {
			server, running := state.ServerOf(applied, n), rec.System()
			server.Version, server.BinDir = running.Version, running.BinDir
			return server
		}
	}
	return state.ServerOf(c.Spec, c.Node)
}

// Close releases the connections to the server, which keeps running.
func (m *Manager) Close() {
	m.cancel()
	m.Server.close()
}

// Exited implements agent.Host.
func (m *Manager) Exited() <-chan struct{} { return m.Server.exited }
