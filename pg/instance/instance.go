package instance

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/recovery"
)

// Config describes a server.
type Config struct {
	// Cluster and Name are the names of the cluster and the node. They are written to the marker file in the data
	// directory.
	Cluster string
	Name    string
	// Major is PostgreSQL's major version. BinDir is the directory of its binaries; if it is empty, program.Find
	// searches for them.
	Major  int
	BinDir string
	// User is the system user that PostgreSQL runs as if ramd is root. The default is
	// "postgres". If ramd is not root, PostgreSQL runs as ramd's user.
	User string
	// DataDir is PostgreSQL's data directory.
	DataDir string
	// WALDir is as in datadir.Config.
	WALDir string
	// StateDir is ramd's private directory. It contains sockets, logs and password files.
	StateDir string
	// Host and Port are the address for clients and other nodes.
	Host string
	Port int
	// AddressOf, if not nil, returns the IP address of a host name without a lookup, or the name if it is not known.
	AddressOf func(host string) string `json:"-"`
	// SuperuserPassword is the password of the role pg.OwnSuperuser, and the initial password of pg.Superuser.
	// SetSuperuserPassword changes it.
	SuperuserPassword string
	// GuardCommand is the command line that runs guard.Main.
	GuardCommand []string
	// Env lists additional environment variables (name=value) for PostgreSQL's programs. The ramd commands that
	// PostgreSQL runs inherit them.
	Env []string
	// StallTimeout is program.Runner.StallTimeout for PostgreSQL's programs.
	StallTimeout time.Duration
	// Version is the version of ramd, for the guard's status.
	Version string
	Logger  zerolog.Logger
	// RecordsStarts is as in datadir.Config.
	RecordsStarts func() bool `json:"-"`
	// Failpoint is nil except in tests.
	Failpoint datadir.Failpoint `json:"-"`
}

// address returns Host, as an IP address if possible.
func (c Config) address() string {
	if c.AddressOf == nil {
		return c.Host
	}
	return c.AddressOf(c.Host)
}

// Instance is one local server, represented by the components that manage it. Their methods are safe for concurrent use
// unless documented otherwise. Methods that modify the data directory are serialized.
type Instance struct {
	*installation

	Data        *datadir.Dir
	Recovery    *recovery.Recoverer
	Process     *Process
	Sessions    *Sessions
	Monitor     *Monitor
	Roles       *Roles
	Slots       *Slots
	Clients     *Clients
	Replication *Replication
	History     *History
}

// installation holds the configuration, binaries and paths that all components of an Instance share.
type installation struct {
	cfg    Config
	logger zerolog.Logger
	dir    *datadir.Dir
	peers  []string
	// requiresSCRAM reports whether libpq supports pg.RequireAuth. The first call runs a subprocess.
	requiresSCRAM func() bool
	supportsTLS   func() bool // the first call runs a subprocess
	replay        replayWatch
	divergence    divergenceWatch
}

// Open locates PostgreSQL's binaries and system user, and validates the configuration. It modifies nothing. It returns
// an error if the port or a path is invalid, or if the user or the binaries cannot be found.
func Open(cfg Config) (*Instance, error) {
	if cfg.Port <= 0 || cfg.Port > 65535 {
		return nil, fmt.Errorf("port %d of PostgreSQL is not between 1 and 65535", cfg.Port)
	}
	var err error
	cfg.StateDir, err = filepath.Abs(cfg.StateDir)
	if err != nil {
		return nil, err
	}
	named := cfg.DataDir
	// Resolve follows symbolic links, so named keeps the original path for the check below.
	cfg.DataDir, err = datadir.Resolve(named)
	if err != nil {
		return nil, err
	}
	if err := CheckStateDir(cfg.StateDir, cfg.Port); err != nil {
		return nil, err
	}
	programs := program.Runner{Env: cfg.Env, StallTimeout: cfg.StallTimeout}
	programs.User, err = sysuser.LookUp(cfg.User)
	if err != nil {
		return nil, err
	}
	if programs.User.CanRedirect(named) { // the user could have made the path a symlink to a directory owned by root
		programs.User = programs.User.WithoutRoot()
	}
	programs.Binaries, err = program.Find(cfg.BinDir, cfg.Major, programs.User)
	if err != nil {
		return nil, err
	}
	return assemble(cfg, programs), nil
}

// assemble wires the components of an Instance together.
func assemble(cfg Config, programs program.Runner) *Instance {
	base := &installation{
		cfg: cfg, logger: cfg.Logger, peers: programs.User.PeerAuthUsers(),
		requiresSCRAM: sync.OnceValue(programs.SupportsRequireAuth), supportsTLS: sync.OnceValue(programs.SupportsTLS),
	}
	i := &Instance{installation: base}
	i.Process = &Process{installation: base}
	i.Sessions = &Sessions{installation: base, process: i.Process}
	i.History = &History{installation: base, process: i.Process}
	i.Monitor = &Monitor{installation: base, process: i.Process, sessions: i.Sessions}
	i.Roles = &Roles{installation: base, sessions: i.Sessions}
	i.Slots = &Slots{installation: base, sessions: i.Sessions}
	i.Clients = &Clients{installation: base, process: i.Process, sessions: i.Sessions}
	i.Replication = &Replication{installation: base, clients: i.Clients, process: i.Process, sessions: i.Sessions}
	i.Sessions.cached.busy = make(chan struct{}, 1)
	i.Sessions.SetSuperuserPassword(cfg.SuperuserPassword)
	base.dir = datadir.New(datadir.Config{
		Cluster: cfg.Cluster, Node: cfg.Name, Path: cfg.DataDir, WALDir: cfg.WALDir, StateDir: cfg.StateDir,
		Major: cfg.Major, SuperuserPassword: i.Sessions.superuserPassword, Runner: programs, Logger: cfg.Logger,
		RecordsStarts: cfg.RecordsStarts, Failpoint: cfg.Failpoint,
	})
	i.Data, i.Recovery = base.dir, recovery.New(base.dir, i.Sessions.login)
	return i
}

// maxSocketPath is the maximum length of a unix socket's path, in the kernel and in PostgreSQL.
const maxSocketPath = 107

// CheckStateDir returns an error if the path of ramd's directory is too long for the Unix sockets in it.
func CheckStateDir(dir string, port int) error {
	server := datadir.New(datadir.Config{StateDir: dir}).State.SocketPath(port)
	longest := max(len(server), len(filepath.Join(dir, guardSocketName)))
	if longest <= maxSocketPath {
		return nil
	}
	return fmt.Errorf("ramd's directory %s is %d bytes too long for the unix sockets in it; choose a shorter one (--data-dir)",
		dir, longest-maxSocketPath)
}

// Binaries returns the location of PostgreSQL's binaries.
func (in *installation) Binaries() program.Binaries { return in.dir.Binaries }

// Runner returns the runner for PostgreSQL's programs.
func (in *installation) Runner() program.Runner { return in.dir.Runner }

// SystemUser returns the system user that PostgreSQL runs as.
func (in *installation) SystemUser() sysuser.User { return in.dir.User }

// PeerAuthUsers returns the system users that may log in as superuser without a password; see
// pgconf.HostValues.
func (in *installation) PeerAuthUsers() []string { return in.peers }

// RequiresSCRAM reports whether connection strings for the server may include pg.RequireAuth.
func (in *installation) RequiresSCRAM() bool { return in.requiresSCRAM() }

// SupportsTLS reports whether the server is built with OpenSSL.
func (in *installation) SupportsTLS() bool { return in.supportsTLS() }

// CertificateFile returns the path of the file that holds the server's certificate and key. Only ramd and PostgreSQL's
// user can read it.
func (in *installation) CertificateFile() string { return filepath.Join(in.SocketDir(), "server.pem") }

// DataDir returns the path of the data directory, with symbolic links resolved.
func (in *installation) DataDir() string { return in.cfg.DataDir }

// SocketDir returns the directory of the server's unix socket. Only ramd and PostgreSQL's user
// may enter it.
func (in *installation) SocketDir() string { return in.dir.State.SocketDir() }

// LogFile returns the file to which the output of the postmaster is appended.
func (in *installation) LogFile() string { return LogFileIn(in.cfg.StateDir) }

// LogFileIn returns the path that LogFile returns for an Instance with the given Config.StateDir.
func LogFileIn(stateDir string) string { return filepath.Join(stateDir, "postgresql.log") }

// GuardLogIn returns the path of the guard's log, given Config.StateDir.
func GuardLogIn(stateDir string) string { return filepath.Join(stateDir, "guard.log") }

const guardSocketName = "guard.sock"

func (in *installation) guardSocket() string { return filepath.Join(in.cfg.StateDir, guardSocketName) }

func (in *installation) exitFile() string { return filepath.Join(in.cfg.StateDir, "guard.exit") }

func (in *installation) guardLog() string { return GuardLogIn(in.cfg.StateDir) }

// PrepareStateDir creates the directories below StateDir. Call it before creating other sockets in SocketDir. It
// returns an error if they cannot be created, or if PostgreSQL's user cannot reach them.
func (in *installation) PrepareStateDir() error { return in.dir.Locked(in.dir.State.Prepare) }

// PasswordFile returns the path of the file that WritePasswordFile writes. Only ramd and
// PostgreSQL's user can read it.
func (in *installation) PasswordFile() string { return filepath.Join(in.SocketDir(), "password") }

// WritePasswordFile writes a password file for use as the passfile of a connection string. It does not rewrite a file
// that is up to date. It returns an error if the entry is invalid or the file cannot be written.
//
// See https://www.postgresql.org/docs/current/libpq-pgpass.html.
func (in *installation) WritePasswordFile(entry pg.PassfileEntry) error {
	line, err := entry.Line()
	if err != nil {
		return err
	}
	have, exists, err := in.dir.User.ReadFile(in.PasswordFile())
	if err == nil && exists && string(have) == line {
		// libpq ignores a file to which other users have access.
		if info, err := in.dir.User.Lstat(in.PasswordFile()); err == nil && info.Mode().Perm()&0o077 == 0 {
			return nil
		}
	}
	if err := in.dir.State.Prepare(); err != nil {
		return err
	}
	if err := in.dir.User.WriteFile(in.PasswordFile(), []byte(line)); err != nil {
		return fmt.Errorf("write the replication password file: %w", err)
	}
	return nil
}

// Close closes the connections to the guard and the server. Both keep running.
func (i *Instance) Close() error {
	i.Process.mu.Lock()
	client := i.Process.server
	i.Process.server = nil
	i.Process.mu.Unlock()
	i.Sessions.cached.close()
	i.Monitor.closeProbeSession()
	i.Monitor.statistics.close()
	if client == nil {
		return nil
	}
	return client.Close()
}

// hasLockFile reports whether postmaster.pid may exist, which means that a postmaster is running or did not shut down
// cleanly. It returns true if the directory is unreadable.
func (in *installation) hasLockFile() bool {
	_, err := in.dir.User.Lstat(filepath.Join(in.cfg.DataDir, "postmaster.pid"))
	return !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR)
}

// readPostmasterPID returns the zero value if the file does not exist or is incomplete.
func (in *installation) readPostmasterPID() pg.PostmasterPID {
	return datadir.ReadPostmasterPID(in.dir.User, in.cfg.DataDir)
}

// UnusableSocketDirs returns the directories among dirs in which PostgreSQL cannot create a socket. Names that begin
// with @ denote the abstract namespace and are not checked.
func (in *installation) UnusableSocketDirs(dirs []string) (unusable []string) {
	for _, dir := range dirs {
		if !strings.HasPrefix(dir, "@") && in.dir.User.WithoutRoot().CheckWritable(dir) != nil {
			unusable = append(unusable, dir)
		}
	}
	return unusable
}
