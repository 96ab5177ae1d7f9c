package instance

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/pg/sysuser"
)

// Config describes a server.
type Config struct {
	// Cluster and Name, the name of the node, are written into the marker of the data
	// directory.
	Cluster string
	Name    string
	// Major is PostgreSQL's major version. BinDir is the directory of its programs; if it is
	// empty, they are searched for (see program.Find).
	Major  int
	BinDir string
	// User is the system user that PostgreSQL runs as if ramd is root. The default is
	// "postgres". If ramd is not root, PostgreSQL runs as ramd's user.
	User string
	// DataDir is PostgreSQL's data directory.
	DataDir string
	// StateDir is ramd's own directory. It contains sockets, logs and password files.
	StateDir string
	// Host and Port are the address for clients and other nodes.
	Host string
	Port int
	// SuperuserPassword is the password of the role pg.OwnSuperuser, and the first one of
	// pg.Superuser. SetSuperuserPassword changes it.
	SuperuserPassword string
	// GuardCommand is the program with arguments that runs guard.Main.
	GuardCommand []string
	// Env are further environment variables (name=value) for PostgreSQL's programs, and so for
	// the commands of ramd that PostgreSQL runs.
	Env []string
	// StallTimeout is program.Runner.StallTimeout for PostgreSQL's programs.
	StallTimeout time.Duration
	// Version is the version of ramd, for the guard's status.
	Version string
	Logger  zerolog.Logger
	// Step is called with the name of each step of a change to the data directory before the
	// step begins. Tests kill the process there. It may be nil.
	Step func(name string) `json:"-"`
}

// Instance is one local server, as the set of parts that manage it. All methods of the parts may be called concurrently.
// Those that change the data directory wait for each other.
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

// installation has what all parts of an Instance share: the configuration, PostgreSQL's programs and the paths.
type installation struct {
	cfg    Config
	logger zerolog.Logger
	dir    *datadir.Dir
	peers  []string
	// requiresSCRAM reports whether libpq knows pg.RequireAuth. The first call runs a program.
	requiresSCRAM func() bool
	supportsTLS   func() bool // likewise
}

// Open finds PostgreSQL's programs and system user, and checks the configuration. It changes
// nothing.
func Open(cfg Config) (*Instance, error) {
	if cfg.Port <= 0 || cfg.Port > 65535 {
		return nil, fmt.Errorf("port %d of PostgreSQL is not between 1 and 65535", cfg.Port)
	}
	var err error
	if cfg.StateDir, err = filepath.Abs(cfg.StateDir); err != nil {
		return nil, err
	}
	named := cfg.DataDir
	if cfg.DataDir, err = datadir.Resolve(named); err != nil {
		return nil, err
	}
	if err := CheckStateDir(cfg.StateDir, cfg.Port); err != nil {
		return nil, err
	}
	programs := program.Runner{Env: cfg.Env, StallTimeout: cfg.StallTimeout}
	if programs.User, err = program.LookUpUser(cfg.User); err != nil {
		return nil, err
	}
	if programs.User.Decides(named) { // it may have put a link there that leads to a directory of root's
		programs.User = programs.User.WithoutRoot()
	}
	if programs.Binaries, err = program.Find(cfg.BinDir, cfg.Major, programs.User); err != nil {
		return nil, err
	}
	return assemble(cfg, programs), nil
}

// assemble connects the parts of an Instance.
func assemble(cfg Config, programs program.Runner) *Instance {
	base := &installation{
		cfg: cfg, logger: cfg.Logger, peers: programs.User.PeerAuthUsers(),
		requiresSCRAM: sync.OnceValue(programs.KnowsRequireAuth), supportsTLS: sync.OnceValue(programs.SupportsTLS),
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
		Cluster: cfg.Cluster, Node: cfg.Name, Path: cfg.DataDir, StateDir: cfg.StateDir, Major: cfg.Major,
		SuperuserPassword: i.Sessions.superuserPassword, Runner: programs, Logger: cfg.Logger, Step: cfg.Step,
	})
	i.Data, i.Recovery = base.dir, recovery.New(base.dir, i.Sessions.login)
	return i
}

// maxSocketPath is the maximum length of a unix socket's path, in the kernel and in PostgreSQL.
const maxSocketPath = 107

// CheckStateDir returns an error if the path of ramd's directory is too long for the unix
// sockets in it.
func CheckStateDir(dir string, port int) error {
	i := installation{cfg: Config{StateDir: dir, Port: port}, dir: datadir.New(datadir.Config{StateDir: dir})}
	longest := max(len(i.serverSocket()), len(i.guardSocket()))
	if longest <= maxSocketPath {
		return nil
	}
	return fmt.Errorf("ramd's directory %s is %d bytes too long for the unix sockets in it; choose a shorter one (--data-dir)",
		dir, longest-maxSocketPath)
}

// Binaries returns PostgreSQL's programs.
func (in *installation) Binaries() program.Binaries { return in.dir.Binaries }

// Runner returns what runs PostgreSQL's programs.
func (in *installation) Runner() program.Runner { return in.dir.Runner }

// User returns the name of the system user that PostgreSQL runs as.
func (in *installation) User() string { return in.dir.User.Name }

// SystemUser returns the system user that PostgreSQL runs as.
func (in *installation) SystemUser() sysuser.User { return in.dir.User }

// PeerAuthUsers returns the system users that may log in as superuser without a password; see
// pgconf.HostValues.
func (in *installation) PeerAuthUsers() []string { return in.peers }

// RequiresSCRAM reports whether connection strings for the server may have pg.RequireAuth.
func (in *installation) RequiresSCRAM() bool { return in.requiresSCRAM() }

// SupportsTLS reports whether the server is built with OpenSSL.
func (in *installation) SupportsTLS() bool { return in.supportsTLS() }

// CertificateFile returns the path for the server's certificate and its key. Only ramd and PostgreSQL's user can read it.
func (in *installation) CertificateFile() string { return filepath.Join(in.SocketDir(), "server.pem") }

// DataDir returns the data directory without symbolic links.
func (in *installation) DataDir() string { return in.cfg.DataDir }

// SocketDir returns the directory of the server's unix socket. Only ramd and PostgreSQL's user
// may enter it.
func (in *installation) SocketDir() string { return in.dir.SocketDir() }

// LogFile returns the file to which the output of the postmaster is appended.
func (in *installation) LogFile() string { return LogFileIn(in.cfg.StateDir) }

// LogFileIn returns the log of a server that has yet to become the instance with a state directory.
func LogFileIn(stateDir string) string { return filepath.Join(stateDir, "postgresql.log") }

func (in *installation) serverSocket() string {
	return filepath.Join(in.SocketDir(), ".s.PGSQL."+strconv.Itoa(in.cfg.Port))
}

const guardSocketName = "guard.sock"

func (in *installation) guardSocket() string { return filepath.Join(in.cfg.StateDir, guardSocketName) }

func (in *installation) exitFile() string { return filepath.Join(in.cfg.StateDir, "guard.exit") }

func (in *installation) guardLog() string { return filepath.Join(in.cfg.StateDir, "guard.log") }

// PrepareStateDir creates the directories below StateDir. Call it before creating other sockets in
// SocketDir.
func (in *installation) PrepareStateDir() error { return in.dir.Locked(in.dir.PrepareState) }

// PasswordFile returns the path of the file that WritePasswordFile writes. Only ramd and
// PostgreSQL's user can read it.
func (in *installation) PasswordFile() string { return filepath.Join(in.SocketDir(), "password") }

// WritePasswordFile writes a password file that a connection string can name as its passfile. It
// leaves an unchanged file alone.
func (in *installation) WritePasswordFile(entry pg.PassfileEntry) error {
	line, err := entry.Line()
	if err != nil {
		return err
	}
	if err := in.dir.PrepareState(); err != nil {
		return err
	}
	have, exists, err := in.dir.User.ReadFile(in.PasswordFile())
	if err == nil && exists && string(have) == line {
		return nil
	}
	if err := in.dir.User.WriteFile(in.PasswordFile(), []byte(line)); err != nil {
		return fmt.Errorf("write the replication password file: %w", err)
	}
	return nil
}

// Close closes the connections to guard and server. Both keep running.
func (i *Instance) Close() error {
	i.Process.mu.Lock()
	client := i.Process.server
	i.Process.server = nil
	i.Process.mu.Unlock()
	i.Sessions.cached.close()
	i.Monitor.statistics.close()
	if client == nil {
		return nil
	}
	return client.Close()
}

// hasLockFile reports whether postmaster.pid may exist: a postmaster runs, or did not shut down
// cleanly. An unreadable directory does not prove that the file is absent.
func (in *installation) hasLockFile() bool {
	_, err := in.dir.User.Lstat(filepath.Join(in.cfg.DataDir, "postmaster.pid"))
	return !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR)
}

// readPostmasterPID returns the zero value if the file does not exist or is incomplete.
func (in *installation) readPostmasterPID() pg.PostmasterPID {
	text, exists, err := in.dir.User.ReadFile(filepath.Join(in.cfg.DataDir, "postmaster.pid"))
	if err != nil || !exists {
		return pg.PostmasterPID{}
	}
	file, err := pg.ParsePostmasterPID(string(text))
	if err != nil {
		return pg.PostmasterPID{}
	}
	return file
}

// UnusableSocketDirs returns those of the directories in which PostgreSQL cannot make a socket. Names that begin with @ are no files.
func (in *installation) UnusableSocketDirs(dirs []string) (unusable []string) {
	for _, dir := range dirs {
		if !strings.HasPrefix(dir, "@") && in.dir.User.WithoutRoot().CheckWritable(dir) != nil {
			unusable = append(unusable, dir)
		}
	}
	return unusable
}
