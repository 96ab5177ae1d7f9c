package localpg

import (
	"cmp"
	"context"
	"crypto/rand"
	"io"
	"path/filepath"
	"slices"
	"sync/atomic"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/base/logs"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/node/archive"
	"github.com/ramhq/ram/cmd/internal/node/backupcheck"
	"github.com/ramhq/ram/cmd/internal/node/certificates"
	"github.com/ramhq/ram/cmd/internal/node/control"
	"github.com/ramhq/ram/cmd/internal/node/declared"
	"github.com/ramhq/ram/cmd/internal/node/disks"
	"github.com/ramhq/ram/cmd/internal/node/hostcheck"
	"github.com/ramhq/ram/cmd/internal/node/jobs"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/provision"
	"github.com/ramhq/ram/cmd/internal/node/release"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/cmd/internal/node/roles"
	"github.com/ramhq/ram/cmd/internal/node/slotcopy"
	"github.com/ramhq/ram/cmd/internal/node/tablestats"
	"github.com/ramhq/ram/cmd/internal/node/upgrades"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hostfile"
)

// Manager manages the local PostgreSQL server. It implements agent.Host, whose comments state which methods may be
// called concurrently, and delegates the work to its parts. Each part guards its own state, and none refers back to
// the Manager.
type Manager struct {
	// CatchUp must receive the responses of the leader.
	CatchUp *local.CatchUp
	env     local.Environment
	cancel  context.CancelFunc // ends the lifetime of env

	// The daemon uses these parts directly. They are never nil.
	Server     *local.Server
	Lease      *local.Lease
	Archive    *archive.Archive
	Jobs       jobs.Runner
	Scratch    *jobs.Scratch
	Checker    *hostcheck.Checker
	Objects    *declared.Objects
	PrimaryWAL *PrimaryWAL
	SlotCopies *slotcopy.Keeper
	TableStats *tablestats.Restorer
	Upgrades   *upgrades.Upgrader
	Stager     *provision.Stager
	WorkLog    *WorkLog

	// These parts carry out actions.
	control  *control.Controller
	data     *provision.Provisioner
	releaser *release.Releaser
	walMover walMover

	// These parts measure in the background.
	disks      *disks.Monitor
	summarizer *archive.Summarizer
	kept       *keptFiles

	// These parts are updated by each observation.
	latest       *local.Latest
	passwords    *roles.PasswordKeeper
	certificates *certificates.Keeper
	needs        *roles.NeedsChecker
	diagnoser    *diagnoser
	sessions     *sessionSampler
	promotions   *provision.PromotionWatcher
	sync         syncWatcher
	coldStart    *nodeplan.ColdStart
	walEnd       walEndReader
	leftovers    atomic.Pointer[state.Leftovers]
	listens      listenWatcher
	stream       streamWatcher

	logins          loginHistory
	serverAvailable func(context.Context)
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
	Logger   zerolog.Logger
	// Warnings receives the lasting problems that no field of a report describes.
	Warnings *logs.Warnings
	// FetchBundle opens the stream on which another node calls Upgrades.ServeBundle. The stream ends when ctx is done.
	FetchBundle func(ctx context.Context, node string, attempt uint64) (io.ReadCloser, error)
	// RecordChanged and FetchStagedWAL are as in provision.StagerConfig.
	RecordChanged  func() <-chan struct{}
	FetchStagedWAL func(ctx context.Context, node string, b state.StagedBranch) (io.ReadCloser, error)
	// FirstUnarchived is as in repositories.Set.
	FirstUnarchived func(ctx context.Context, node string) (string, error)
	// ReportNow makes the agent send a report. It must not block.
	ReportNow func()
	// ServerAvailable is called in a goroutine when a server is observed to run, and the previous observation was not.
	ServerAvailable func(context.Context)
	// ArchiveLogger is for the archiving and restoring of WAL.
	ArchiveLogger zerolog.Logger
}

// New returns the manager of the local server. It does not attach to a running server yet. The caller must close it.
func New(c Config) *Manager {
	lifetime, cancel := context.WithCancel(context.Background())
	env := local.Environment{
		Cluster: c.Spec.Name, Node: c.Node.Name, StateDir: c.DataDir, GuardCommand: c.GuardCommand,
		Repositories: repositories.New(c.Record, c.DataDir), Resolver: c.Resolver, Lifetime: lifetime,
		Log: c.Logger, Warnings: c.Warnings, CatchUp: local.NewCatchUp(c.Record), RecordChanged: c.RecordChanged,
	}
	env.Repositories.Node = env.Node
	env.Repositories.Allow = c.Host.CheckRepository
	env.Repositories.FirstUnarchived = c.FirstUnarchived
	m := &Manager{
		env:        env,
		cancel:     cancel,
		Lease:      local.NewLease(env.Log, c.Spec.Failover.Lease.Std()),
		CatchUp:    env.CatchUp,
		PrimaryWAL: &PrimaryWAL{log: env.Log},
		latest:     &local.Latest{},
		coldStart:  nodeplan.NewColdStart(rand.Text()),
		passwords:  roles.NewPasswordKeeper(env),
		needs:      roles.NewNeedsChecker(env.Log),
		diagnoser:  newDiagnoser(env.Log),
		stream:     newStreamWatcher(env.Log),
		promotions: provision.NewPromotionWatcher(env.Log),
		sync:       syncWatcher{log: env.Log},
		listens:    newListenWatcher(env.Log),

		serverAvailable: c.ServerAvailable,
	}
	m.WorkLog = newWorkLog(filepath.Join(env.StateDir, workLogFile))
	m.sessions = newSessionSampler(env, m.WorkLog)
	policy := local.NewPolicy(env, c.Host)
	m.Server = local.NewServer(env, local.ServerConfig{
		GuardEnv: c.Env, Configured: c.server, Existing: c.existing,
		Policy: policy, Secrets: m.passwords.Secrets, Lease: m.Lease,
	})
	m.walEnd = walEndReader{log: env.Log, done: m.Server.SignalExited}
	m.Archive = archive.New(env, c.ArchiveLogger, m.Server, m.latest, m.Lease)
	m.Archive.Withhold(true) // until the first observation
	m.summarizer = archive.NewSummarizer(env, m.Server, m.latest)
	m.disks = disks.NewMonitor(env, m.Server)
	m.kept = newKeptFiles(env.Log, m.Server)
	m.Scratch = jobs.NewScratch(env, m.Server)
	m.Objects = declared.New(env, m.Server, m.latest, policy)
	m.SlotCopies = slotcopy.New(env, slotcopy.Config{
		Opened: m.Server.Opened, Latest: m.latest, Secrets: m.passwords.Secrets, Position: m.PrimaryWAL.slotPosition,
	})
	m.TableStats = tablestats.New(env, m.Server, m.latest)
	m.certificates = certificates.NewKeeper(env, m.latest)
	m.control = control.New(env, control.Config{
		Watchdog: c.Watchdog, Latest: m.latest, Lease: m.Lease, Passwords: m.passwords, Certificates: m.certificates,
	})
	m.data = provision.New(env, provision.Config{
		Server: m.Server, Latest: m.latest, Passwords: m.passwords, Control: m.control,
		Archive: m.Archive,
	})
	m.Stager = provision.NewStager(m.data, provision.StagerConfig{
		RecordChanged: c.RecordChanged, FetchWAL: c.FetchStagedWAL, ReportNow: c.ReportNow,
	})
	m.Upgrades = upgrades.New(env, upgrades.Config{
		Server: m.Server, Policy: policy, Latest: m.latest, Control: m.control,
		FetchBundle: c.FetchBundle, ReportNow: c.ReportNow,
	})
	m.Checker = hostcheck.New(env, hostcheck.Config{
		Server: m.Server, Policy: policy, Objects: m.Objects, Upgrades: m.Upgrades,
	})
	m.releaser = release.New(env, release.Config{
		Latest: m.latest, Lease: m.Lease, Passwords: m.passwords, Control: m.control, Archive: m.Archive,
	})
	m.Jobs = jobs.NewRunner(env, jobs.Config{
		Server: m.Server, Latest: m.latest, Archive: m.Archive,
	})
	return m
}

// Workers returns the background loops and checks of the server. The caller must call it once, and run them.
func (m *Manager) Workers() []local.Worker {
	workers := []local.Worker{
		m.Objects, m.Stager, m.SlotCopies, local.Loop(m.Scratch.Run), local.Loop(m.TableStats.Run),
		m.certificates, m.summarizer, m.kept.list, m.kept.sizes,
		newDatabaseCheck(m.env.Log, m.Server, m.latest),
		newCopyCheck(m.env.Log, m.Server, m.latest),
		disks.NewSpeedCheck(m.disks, m.latest),
	}
	return slices.Concat(workers, m.Archive.Workers(), m.disks.Workers(), backupcheck.Workers(m.env, m.latest))
}

// Env returns the node's names and paths.
func (m *Manager) Env() local.Environment { return m.env }

// Latest returns the agent's latest assignment and observation. Only the Manager may set them.
func (m *Manager) Latest() *local.Latest { return m.latest }

// Passwords returns the keeper of the secrets that the server uses.
func (m *Manager) Passwords() *roles.PasswordKeeper { return m.passwords }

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
		if n, ok := applied.Node(c.Node.Name); ok && n.HasData() {
			// The binaries are those of the running system, because the spec names the new version before a major
			// upgrade has run.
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
	m.data.Prover.Close()
	m.Server.Close()
	m.WorkLog.close()
}

// Exited implements agent.Host.
func (m *Manager) Exited() <-chan struct{} { return m.Server.Exited() }
