package localpg

import (
	"context"
	"errors"
	"math"
	"net/netip"
	"path/filepath"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/base/buildinfo"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/pgraft"
	"github.com/ramhq/ram/pg/sysuser"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hostfile"
)

// Time limits for the local server.
const (
	probeTimeout = 2 * time.Second
	stopTimeout  = time.Minute
	// switchoverStopTimeout is short because no node accepts writes in the meantime.
	switchoverStopTimeout = 10 * time.Second
	startTimeout          = 10 * time.Minute
	reloadTimeout         = 3 * time.Second
)

// Manager manages the local PostgreSQL server. It implements agent.Host, whose comments say which
// methods may be called at the same time.
type Manager struct {
	cluster, node     string
	stateDir          string // ramd's own directory
	guardCommand, env []string
	watchdog          string
	leaseDuration     time.Duration          // as in the spec that ramd was started with
	configuredServer  func() state.Server    // from the spec, for the time before the first assignment
	existing          func() *state.Adoption // what the spec says of a server that somebody else has set up
	log, archiveLog   zerolog.Logger
	repositories      repositories.Set
	allowed           hostfile.Host // what a spec may ask of this host
	keptFiles         keptFiles
	exited            chan struct{} // holds one signal at most; never closed
	closed            chan struct{}
	lastFailedRestore failedRestore   // used only while the agent executes an action
	writtenByHand     writtenByHand   // used only while the agent observes
	certificateFile   certificateFile // used only by the agent

	mu sync.Mutex // guards what follows

	// inst is nil until the first call of instance. It was opened for instServer.
	inst       *instance.Instance
	instServer state.Server
	passwords  passwords

	certificate certificate
	// watchedExit is the exit channel that a goroutine of watchExit waits for.
	watchedExit <-chan struct{}
	// watchedSession is the backend that a goroutine of watchCrash waits for.
	watchedSession int

	// assignment is the one that the agent acted on last. lastObserved is what was observed
	// then: the next action was decided from it.
	assignment   state.Assignment
	lastObserved nodeplan.HostState
	// senderAddrs has, by application name, the address from which each replication client connected last.
	senderAddrs map[string]netip.Addr
	// stopping is set while the agent stops the server.
	stopping bool
	// appliedSerial is the assignment for which the replication role and the slots are in place.
	// appliedSerialRead is set once the value of an earlier ramd was looked for.
	appliedSerial     uint64
	appliedSerialRead bool
	serverPID         int

	// confirmedLease is the newest lease that the voters granted. A server that starts as the
	// primary begins with it.
	confirmedLease lease
	// guardLease is the lease that the guard of the running server knows of.
	guardLease lease
	// crashHold is what the guard was told last.
	crashHold crashHold

	// walService is nil until ServeArchive has started one.
	walService *walService
	// lastStreaming is when the server was last seen to receive WAL, or was no running standby.
	lastStreaming time.Time

	// primarySlots are the positions from which the primary keeps WAL, by slot. primaryLSN is
	// the last known end of the primary's WAL, and primaryLSNAt when this node heard of it.
	primarySlots    map[string]pg.LSN
	primaryLSN      pg.LSN
	primaryLSNAt    time.Time
	slotsAdvancedAt time.Time

	// lastStartSettings is what startSettingsFile holds, once startSettingsRead is set.
	lastStartSettings startSettings
	startSettingsRead bool

	needs needs

	diagnostics diagnostics
	// writeError is pg.Diagnostics.WriteError, from the latest call of Probe.
	writeError string

	logicalSlots logicalSlots

	syncNames syncNames

	// disks is what WatchDisks saw last, and unusableBackups what WatchBackups did.
	disks           []state.FileSystem
	unusableBackups map[string]state.UnusableBackup
}

// Config is the argument of New. All fields but Watchdog and Env are required.
type Config struct {
	// Spec is the spec that ramd was started with. Node is the entry of this node in it.
	Spec *spec.Cluster
	Node spec.Node
	// DataDir is ramd's own directory, not that of PostgreSQL.
	DataDir string
	// Host says what a spec may ask of this host.
	Host hostfile.Host
	// GuardCommand starts the guard, the parent process of the server. Env is added to its
	// environment.
	GuardCommand, Env []string
	// Watchdog is the device that resets this host when the guard hangs. It may be empty.
	Watchdog string
	// Record returns the replicated record of the cluster.
	Record func() *state.Record
	Logger zerolog.Logger
	// ArchiveLogger is for the archiving and restoring of WAL.
	ArchiveLogger zerolog.Logger
}

// New returns the manager of the local server. It does not look for a running server yet. The caller
// closes it.
func New(c Config) *Manager {
	return &Manager{
		cluster: c.Spec.Name, node: c.Node.Name, stateDir: c.DataDir,
		guardCommand: c.GuardCommand, env: c.Env, watchdog: c.Watchdog,
		leaseDuration: c.Spec.Failover.Lease.Std(),
		log:           c.Logger,
		archiveLog:    c.ArchiveLogger,
		repositories:  repositories.New(c.Record, c.DataDir), allowed: c.Host,
		exited: make(chan struct{}, 1), closed: make(chan struct{}),
		existing: func() *state.Adoption {
			if inForce := c.Record().Spec; inForce != nil {
				return state.ExistingData(inForce)
			}
			return state.ExistingData(c.Spec)
		},
		configuredServer: func() state.Server {
			rec := c.Record()
			// The spec may want another place, to which the data has yet to move.
			if a := rec.Assignments[c.Node.Name]; a.Role != "" {
				return a.Server
			}
			// The spec in force may have been corrected since ramd was started.
			if inForce := rec.Spec; inForce != nil {
				if n, ok := inForce.Node(c.Node.Name); ok && !n.Witness {
					return state.ServerOf(inForce, n)
				}
			}
			return state.ServerOf(c.Spec, c.Node)
		},
	}
}

// Close releases the connections to the server, which keeps running.
func (m *Manager) Close() {
	m.mu.Lock()
	defer m.mu.Unlock()
	close(m.closed)
	if m.inst != nil {
		m.inst.Close()
	}
}

// Exited implements agent.Host.
func (m *Manager) Exited() <-chan struct{} { return m.exited }

// instance returns the instance for the server that an assignment describes, or for the server
// of the spec if want is zero. While a server runs, the instance with which it was started is
// kept, because only that one can stop it.
func (m *Manager) instance(ctx context.Context, want state.Server) (*instance.Instance, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if want == (state.Server{}) {
		want = m.configuredServer()
	}
	secrets := m.passwords.secretsIn(m.repositories.Record())
	if m.inst != nil {
		m.inst.Sessions.SetSuperuserPassword(secrets.Superuser)
		m.inst.Sessions.SetOutsideRole(m.outsideRole())
	}
	if m.inst != nil && m.instServer == want {
		return m.inst, nil
	}
	if m.inst != nil {
		if server, err := m.inst.Monitor.Probe(ctx, nil); err == nil && server.State != pg.ServerStopped {
			return m.inst, nil
		}
	}
	if err := m.refusedOf(want).any(); err != nil {
		return nil, err
	}
	inst, err := instance.Open(instance.Config{
		Cluster: m.cluster, Name: m.node, Major: want.Version, BinDir: want.BinDir, User: want.User,
		DataDir: m.dataDirOf(want), StateDir: m.stateDir, Host: want.Host, Port: want.Port,
		SuperuserPassword: secrets.Superuser, GuardCommand: m.guardCommand, Env: m.env, Version: buildinfo.Version, Logger: m.log,
	})
	if err != nil {
		return nil, err
	}
	inst.Sessions.SetOutsideRole(m.outsideRole())
	m.rememberUsed(want)
	if m.inst != nil {
		m.inst.Close()
	}
	m.inst, m.instServer = inst, want
	if err := inst.Process.Attach(ctx); err != nil {
		m.log.Warn().Err(err).Msg("could not attach to the guard of the running PostgreSQL server")
	}
	if err := m.restoreLease(ctx, inst); err != nil && !errors.Is(err, guard.ErrNotRunning) {
		m.log.Warn().Err(err).Msg("could not give the running PostgreSQL server a lease; it gets one when a majority of the voters answers")
	}
	m.watchExit()
	go m.installExtension(inst)
	return inst, nil
}

// Instance returns the local server. The agent alone starts, stops and configures it.
func (m *Manager) Instance(ctx context.Context) (*instance.Instance, error) {
	return m.instance(ctx, state.Server{})
}

// User returns the system user that PostgreSQL runs as, if this host allows it.
func (m *Manager) User() (sysuser.User, error) {
	server := m.server()
	if err := m.refusedOf(server).user; err != nil {
		return sysuser.User{}, err
	}
	return sysuser.LookUp(server.User)
}

// dataDirOf returns the data directory of a server. By default it is inside ramd's own directory.
func (m *Manager) dataDirOf(server state.Server) string {
	if server.DataDir != "" {
		return server.DataDir
	}
	return filepath.Join(m.stateDir, "postgres")
}

// dataDir returns the data directory of the opened instance, or the configured one.
func (m *Manager) dataDir() string {
	m.mu.Lock()
	inst := m.inst
	m.mu.Unlock()
	if inst != nil {
		return inst.DataDir()
	}
	return m.dataDirOf(m.configuredServer())
}

// server returns the address and the programs of the local server.
func (m *Manager) server() state.Server {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.inst == nil {
		return m.configuredServer()
	}
	return m.instServer
}

// watchExit signals Exited when the running postmaster has ended, and again when the last
// process of the server has. The caller holds mu.
func (m *Manager) watchExit() {
	postmasterExited, allExited := m.inst.Process.PostmasterExited(), m.inst.Process.Exited()
	if allExited == nil || allExited == m.watchedExit {
		return
	}
	m.watchedExit = allExited
	go func() {
		for _, event := range []<-chan struct{}{postmasterExited, allExited} {
			select {
			case <-event:
				m.signalExited()
			case <-m.closed:
				return
			}
		}
	}()
}

// watchCrash signals Exited when the backend of the probe's session ends, which is the first effect of a crash of any
// process of the server. Without it the agent would notice the crash only at its next interval. The caller holds mu.
func (m *Manager) watchCrash() {
	pid := m.inst.Monitor.SessionPID()
	if pid == 0 || pid == m.watchedSession {
		return
	}
	m.watchedSession = pid
	go func() {
		ctx, cancel := m.untilClosed(math.MaxInt64)
		defer cancel()
		if guard.AwaitExit(ctx, pid) == nil {
			m.signalExited()
		}
	}()
}

func (m *Manager) signalExited() {
	select {
	case m.exited <- struct{}{}:
	default:
	}
}

// installTimeout is how long the files of the extension may take.
const installTimeout = 2 * time.Second

// installExtension makes CREATE EXTENSION pgraft possible. Functions that are in the database already do not need it. It runs a
// program, and nothing waits for it: the lease of a primary would end meanwhile.
func (m *Manager) installExtension(inst *instance.Instance) {
	ctx, cancel := m.untilClosed(installTimeout)
	defer cancel()
	if err := pgraft.Install(ctx, inst.Runner()); err != nil {
		m.log.Info().Err(err).Msg("the files of the extension pgraft could not be installed: if you need it, install the package of ram, or copy the files from its sources")
	}
}

// outsideRole returns the role with which ramd logs in to a server that it is to take over. It is empty if the spec has no such
// server: ramd then leaves strangers alone.
func (m *Manager) outsideRole() string {
	if given := m.repositories.Record().Assignments[m.node].Release; given != nil {
		return given.Superuser
	}
	if existing := m.existing(); existing != nil {
		return existing.Superuser
	}
	return ""
}
