package local

import (
	"context"
	"errors"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/buildinfo"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/pgraft"
	"github.com/ramhq/ram/reconcile/state"
)

// Server opens the instance.Instance of the local server, and signals the server's exit. It is safe for concurrent
// use.
type Server struct {
	env              Environment
	guardEnv         []string               // added to the environment of the guard
	configuredServer func() state.Server    // from the spec, for the time before the first assignment
	existing         func() *state.Adoption // the spec's description of a server that is to be adopted
	policy           *Policy
	secrets          func() (state.Secrets, bool)
	lease            *Lease
	exited           chan struct{} // capacity 1; never closed
	// task is the major upgrade in the latest assignment, which may be newer than the cluster state.
	task atomic.Pointer[state.UpgradeTask]

	// opened is nil until InstanceFor has opened an instance and restored its lease. Heartbeats and reports read it
	// without mu, because the holder of mu may be waiting for a disk.
	opened atomic.Pointer[openedInstance]

	// mu is held while an instance is opened, and guards the fields below. It is the only lock of the node that is held
	// while other locks are acquired.
	mu sync.Mutex
	// watchedExit is the exit channel that a goroutine of watchExit waits for.
	watchedExit <-chan struct{}
	// watchedSession is the backend that a goroutine of watchCrash waits for.
	watchedSession int
}

// openedInstance is an instance, and the server for which it was opened.
type openedInstance struct {
	inst   *instance.Instance
	server state.Server
}

// ServerConfig is the argument of NewServer. All fields but GuardEnv are required. The functions may be called with the
// Server's lock held, so they must not call the Server.
type ServerConfig struct {
	// GuardEnv is added to the environment of the guard.
	GuardEnv []string
	// Configured returns the server to open if the caller names none.
	Configured func() state.Server
	// Existing returns the spec's description of a server that is to be adopted, or nil.
	Existing func() *state.Adoption
	// Secrets returns the passwords with which this node logs in, and false until it has received them.
	Secrets func() (state.Secrets, bool)
	Policy  *Policy
	Lease   *Lease
}

// NewServer returns a Server that has not opened an instance yet. The caller must close it.
func NewServer(env Environment, c ServerConfig) *Server {
	return &Server{
		env: env, guardEnv: c.GuardEnv, configuredServer: c.Configured, existing: c.Existing,
		policy: c.Policy, secrets: c.Secrets, lease: c.Lease, exited: make(chan struct{}, 1),
	}
}

// Exited returns a channel that receives a value when the server has exited or crashed. It is never closed.
func (s *Server) Exited() <-chan struct{} { return s.exited }

// SetUpgradeTask stores the major upgrade of the latest assignment, or nil, so that InstanceFor can choose the binaries
// that match the data directory.
func (s *Server) SetUpgradeTask(task *state.UpgradeTask) { s.task.Store(task) }

// Opened returns the instance without opening one. It is nil before the first call of InstanceFor. It never blocks.
func (s *Server) Opened() *instance.Instance {
	if opened := s.opened.Load(); opened != nil {
		return opened.inst
	}
	return nil
}

// OpenedFor is like Opened, but returns nil unless the instance was opened for want.
func (s *Server) OpenedFor(want state.Server) *instance.Instance {
	if opened := s.opened.Load(); opened != nil && opened.server == want {
		return opened.inst
	}
	return nil
}

// Close releases the connections to the server, which keeps running.
func (s *Server) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if inst := s.Opened(); inst != nil {
		inst.Close()
	}
}

// Watch ensures that Exited is signaled when the observed server exits and, for a running primary, when one of its
// processes crashes. The agent then observes the host at once. Repeated calls start no further goroutines.
func (s *Server) Watch(observed pg.Server) {
	s.mu.Lock()
	defer s.mu.Unlock()
	inst := s.Opened()
	if inst == nil {
		return
	}
	s.watchExit(inst)
	if observed.State == pg.ServerRunning && !observed.Recovery {
		s.watchCrash(inst)
	}
}

// WALDir returns the path of pg_wal in DataDir.
func (s *Server) WALDir() string { return filepath.Join(s.DataDir(), "pg_wal") }

// PostgresUser returns the system user that runs PostgreSQL. Unlike User, it does not check the host's policy.
func (s *Server) PostgresUser() (sysuser.User, error) {
	if inst := s.Opened(); inst != nil {
		return inst.SystemUser(), nil
	}
	return sysuser.LookUp(s.configuredServer().User)
}

// InstanceFor returns the instance for want, or for the configured server if want is zero. An instance is ramd's handle
// for one combination of binaries, directories and address. Opening one starts no server, but attaches to a server that
// already runs.
//
// While a server runs, the instance that started it is kept even if want differs, because only that instance can stop
// it. An instance of another major version than the data directory is replaced nevertheless.
func (s *Server) InstanceFor(ctx context.Context, want state.Server) (*instance.Instance, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if want == (state.Server{}) {
		want = s.configuredServer()
	}
	// During a major upgrade, the data directory determines the version.
	want, upgrading := s.matchData(want)
	secrets, _ := s.secrets()
	current := s.opened.Load()
	if current != nil {
		// The password and the role for ramd's logins can change while the instance stays the same.
		current.inst.Sessions.SetSuperuserPassword(secrets.Superuser)
		current.inst.Sessions.SetExternalRole(s.outsideRole())
		if current.serves(ctx, want) {
			return current.inst, nil
		}
	}
	inst, err := s.open(want)
	if err != nil {
		return nil, err
	}
	inst.Sessions.SetExternalRole(s.outsideRole())
	// The host remembers the user and paths that its policy has allowed, except during a major upgrade.
	if !upgrading { // a rollback needs the old programs
		s.policy.rememberUsed(want)
	}
	if current != nil {
		current.inst.Close()
	}
	if err := inst.Process.Attach(ctx); err != nil {
		s.env.Log.Warn().Err(err).Msg("could not attach to the guard of the running PostgreSQL server")
	}
	// An earlier ramd may have let the primary run without an expiring lease.
	if err := s.lease.restoreLease(ctx, inst); err != nil && !errors.Is(err, guard.ErrNotRunning) {
		s.env.Log.Warn().Err(err).
			Msg("could not give the running PostgreSQL server a lease; it gets one when a majority of the voters responds")
	}
	s.opened.Store(&openedInstance{inst, want})
	s.watchExit(inst)
	go s.installExtension(inst)
	return inst, nil
}

// serves reports whether the opened instance is to be used for want: it was opened for want, or its server still runs
// and has not been superseded by a major upgrade of the data directory.
func (o *openedInstance) serves(ctx context.Context, want state.Server) bool {
	if o.server == want {
		return true
	}
	server, err := o.inst.Monitor.Probe(ctx, nil)
	if err != nil || server.State == pg.ServerStopped {
		return false
	}
	// Only the instance that started a server can stop it.
	return !o.predatesUpgrade(want)
}

// predatesUpgrade reports whether the data directory has the major version of want, and the opened instance does not.
// The first instance is opened from the startup spec or the local cluster state, and either may be out of date.
func (o *openedInstance) predatesUpgrade(want state.Server) bool {
	return o.server.Version != want.Version && datadir.VersionOf(sysuser.User{}, o.inst.DataDir()) == want.Version
}

// open returns a new instance for want, if the host allows it.
func (s *Server) open(want state.Server) (*instance.Instance, error) {
	if err := s.policy.Check(want).Err(); err != nil {
		return nil, err
	}
	secrets, _ := s.secrets()
	return instance.Open(instance.Config{
		Cluster: s.env.Cluster, Name: s.env.Node, Major: want.Version, BinDir: want.BinDir, User: want.User,
		DataDir: s.env.DataDirOf(want), WALDir: want.WALDir, StateDir: s.env.StateDir, Host: want.Host, Port: want.Port,
		AddressOf: s.env.Resolver.Address, SuperuserPassword: secrets.Superuser, GuardCommand: s.env.GuardCommand,
		Env: s.guardEnv, Version: buildinfo.Version, Logger: s.env.Log,
		RecordsStarts: func() bool { return s.env.Record().Format >= trustedStartFormat },
	})
}

// trustedStartFormat is the first format with datadir.Marker.TrustedStart.
const trustedStartFormat = 9

// InstanceOfVersion returns an instance that can run a temporary server of a major version, which need not be that of
// the local server. It uses the bin_dir of the latest revision with that version. The caller must call release.
func (s *Server) InstanceOfVersion(
	ctx context.Context, major int,
) (inst *instance.Instance, release func(), err error) {
	// The local server's own instance is shared, so release must not close it.
	if inst, err = s.Instance(ctx); err != nil || s.Address().Version == major {
		return inst, func() {}, err
	}
	want := s.Address()
	want.Version, want.BinDir = major, ""
	for _, r := range s.env.Record().History {
		if r.Spec.Postgres.Version == major {
			want.BinDir = r.Spec.Postgres.BinDir
		}
	}
	if inst, err = s.open(want); err != nil {
		return nil, nil, err
	}
	return inst, func() { inst.Close() }, nil
}

// matchData returns server with the binaries that match the current data directory. During a major upgrade the
// directory may be of either version, regardless of the assignment. upgrading reports whether an upgrade is in
// progress.
func (s *Server) matchData(server state.Server) (matching state.Server, upgrading bool) {
	var systems []state.System
	if task := s.task.Load(); task != nil {
		systems = append(systems, task.From, task.To)
	}
	if up := s.env.Record().Upgrade; up != nil {
		systems = append(systems, up.From, up.To)
	}
	if len(systems) == 0 {
		return server, false
	}
	version := datadir.VersionOf(sysuser.User{}, s.env.DataDirOf(server))
	for _, system := range systems {
		if system.Version == version && server.Version != version {
			server.Version, server.BinDir = system.Version, system.BinDir
		}
	}
	return server, true
}

// Instance returns the local server, or an error if the host does not allow it or it cannot be opened. Only the agent
// may start, stop or configure it.
func (s *Server) Instance(ctx context.Context) (*instance.Instance, error) {
	return s.InstanceFor(ctx, state.Server{})
}

// User returns the system user that PostgreSQL runs as. It returns an error if the user does not exist or this host
// does not allow it.
func (s *Server) User() (sysuser.User, error) {
	server := s.Address()
	if err := s.policy.Check(server).User; err != nil {
		return sysuser.User{}, err
	}
	return sysuser.LookUp(server.User)
}

// DataDir returns the data directory of the opened instance, or the configured one.
func (s *Server) DataDir() string {
	if inst := s.Opened(); inst != nil {
		return inst.DataDir()
	}
	return s.env.DataDirOf(s.configuredServer())
}

// Address returns the address and binaries of the local server.
func (s *Server) Address() state.Server {
	if opened := s.opened.Load(); opened != nil {
		return opened.server
	}
	return s.configuredServer()
}

// watchExit signals Exited when the postmaster exits, and again when the server's last process does. The caller must
// hold mu.
func (s *Server) watchExit(inst *instance.Instance) {
	postmasterExited, allExited := inst.Process.PostmasterExited(), inst.Process.Exited()
	if allExited == nil || allExited == s.watchedExit {
		return
	}
	s.watchedExit = allExited
	go func() {
		for _, event := range []<-chan struct{}{postmasterExited, allExited} {
			select {
			case <-event:
				s.SignalExited()
			case <-s.env.Lifetime.Done():
				return
			}
		}
	}()
}

// watchCrash signals Exited when the backend of the probe's session exits, which is the first effect of a crash of any
// server process. Otherwise the agent would detect the crash only at its next interval. The caller must hold mu.
func (s *Server) watchCrash(inst *instance.Instance) {
	pid := inst.Monitor.SessionPID()
	if pid == 0 || pid == s.watchedSession {
		return
	}
	s.watchedSession = pid
	go func() {
		if guard.AwaitExit(s.env.Lifetime, pid) == nil {
			s.SignalExited()
		}
	}()
}

// SignalExited signals Exited, which makes the agent observe the host. It never blocks.
func (s *Server) SignalExited() {
	select {
	case s.exited <- struct{}{}:
	default:
	}
}

// installTimeout limits the installation of the extension's files.
const installTimeout = 2 * time.Second

// installExtension installs the files for CREATE EXTENSION pgraft. Functions that already exist in the database do not
// need these files. installExtension runs a subprocess, so callers must not wait for it: a primary's lease could expire
// meanwhile.
func (s *Server) installExtension(inst *instance.Instance) {
	ctx, cancel := context.WithTimeout(s.env.Lifetime, installTimeout)
	defer cancel()
	if err := pgraft.Install(ctx, inst.Runner()); err != nil {
		s.env.Log.Info().Err(err).
			Msg("the files of the extension pgraft could not be installed: if you need it, " +
				"install the package of ram, or copy the files from its sources")
	}
}

// outsideRole returns the role with which ramd logs in to a server that it adopts or releases. Otherwise it returns an
// empty string, and ramd connects only to servers that it started.
func (s *Server) outsideRole() string {
	if release := s.env.Record().Assignments[s.env.Node].Release(); release != nil {
		return release.Superuser
	}
	if existing := s.existing(); existing != nil {
		return existing.Superuser
	}
	return ""
}
