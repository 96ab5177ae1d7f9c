package instance

import (
	"fmt"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/pg/instance/session"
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

// Instance is one local server. Its methods may be called concurrently. Those that change the
// data directory wait for each other.
type Instance struct {
	diagnosis

	cfg    Config
	logger zerolog.Logger
	peers  []string
	// requiresSCRAM reports whether libpq knows pg.RequireAuth. The first call runs a program.
	requiresSCRAM func() bool
	supportsTLS   func() bool // likewise
	dir           *datadir.Dir
	recoverer     *recovery.Recoverer

	trying sync.Mutex // held by TryStart, which has one directory for all calls

	mu     sync.Mutex
	server *guard.Client // nil while no guard is known

	password    atomic.Pointer[string] // of the superuser; never nil
	outsideRole atomic.Pointer[string] // see SetOutsideRole; nil for none

	monitor    monitor
	entrance   session.Entrance
	statistics statistics
	passwords  session.Comparisons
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
	i := &Instance{cfg: cfg, logger: cfg.Logger, peers: programs.User.PeerAuthUsers()}
	i.SetSuperuserPassword(cfg.SuperuserPassword)
	i.dir = datadir.New(datadir.Config{
		Cluster: cfg.Cluster, Node: cfg.Name, Path: cfg.DataDir, StateDir: cfg.StateDir, Major: cfg.Major,
		SuperuserPassword: i.superuserPassword, Runner: programs, Logger: cfg.Logger, Step: cfg.Step,
	})
	i.requiresSCRAM, i.supportsTLS = sync.OnceValue(programs.KnowsRequireAuth), sync.OnceValue(programs.SupportsTLS)
	i.recoverer = recovery.New(i.dir, i.login)
	i.monitor.busy = make(chan struct{}, 1)
	return i, nil
}

// maxSocketPath is the maximum length of a unix socket's path, in the kernel and in PostgreSQL.
const maxSocketPath = 107

// CheckStateDir returns an error if the path of ramd's directory is too long for the unix
// sockets in it.
func CheckStateDir(dir string, port int) error {
	i := Instance{cfg: Config{StateDir: dir, Port: port}, dir: datadir.New(datadir.Config{StateDir: dir})}
	longest := max(len(i.serverSocket()), len(i.guardSocket()))
	if longest <= maxSocketPath {
		return nil
	}
	return fmt.Errorf("ramd's directory %s is %d bytes too long for the unix sockets in it; choose a shorter one (--data-dir)",
		dir, longest-maxSocketPath)
}

// Binaries returns PostgreSQL's programs.
func (i *Instance) Binaries() program.Binaries { return i.dir.Binaries }

// Runner returns what runs PostgreSQL's programs.
func (i *Instance) Runner() program.Runner { return i.dir.Runner }

// SetSuperuserPassword says with which password ramd logs in from now on. It does not change the role.
func (i *Instance) SetSuperuserPassword(password string) { i.password.Store(&password) }

func (i *Instance) superuserPassword() string { return *i.password.Load() }

// User returns the name of the system user that PostgreSQL runs as.
func (i *Instance) User() string { return i.dir.User.Name }

// SystemUser returns the system user that PostgreSQL runs as.
func (i *Instance) SystemUser() sysuser.User { return i.dir.User }

// PeerAuthUsers returns the system users that may log in as superuser without a password; see
// pgconf.HostValues.
func (i *Instance) PeerAuthUsers() []string { return i.peers }

// RequiresSCRAM reports whether connection strings for the server may have pg.RequireAuth.
func (i *Instance) RequiresSCRAM() bool { return i.requiresSCRAM() }

// SupportsTLS reports whether the server is built with OpenSSL.
func (i *Instance) SupportsTLS() bool { return i.supportsTLS() }

// CertificateFile returns the path for the server's certificate and its key. Only ramd and PostgreSQL's user can read it.
func (i *Instance) CertificateFile() string { return filepath.Join(i.SocketDir(), "server.pem") }

// DataDir returns the data directory without symbolic links.
func (i *Instance) DataDir() string { return i.cfg.DataDir }

// SocketDir returns the directory of the server's unix socket. Only ramd and PostgreSQL's user
// may enter it.
func (i *Instance) SocketDir() string { return i.dir.SocketDir() }

// LogFile returns the file to which the output of the postmaster is appended.
func (i *Instance) LogFile() string { return LogFileIn(i.cfg.StateDir) }

// LogFileIn returns the log of a server that has yet to become the instance with a state directory.
func LogFileIn(stateDir string) string { return filepath.Join(stateDir, "postgresql.log") }

func (i *Instance) serverSocket() string {
	return filepath.Join(i.SocketDir(), ".s.PGSQL."+strconv.Itoa(i.cfg.Port))
}

const guardSocketName = "guard.sock"

func (i *Instance) guardSocket() string { return filepath.Join(i.cfg.StateDir, guardSocketName) }

func (i *Instance) exitFile() string { return filepath.Join(i.cfg.StateDir, "guard.exit") }

func (i *Instance) guardLog() string { return filepath.Join(i.cfg.StateDir, "guard.log") }

// PrepareStateDir creates the directories below StateDir. Call it before creating other sockets in
// SocketDir.
func (i *Instance) PrepareStateDir() error { return i.dir.Locked(i.dir.PrepareState) }

// PasswordFile returns the path of the file that WritePasswordFile writes. Only ramd and
// PostgreSQL's user can read it.
func (i *Instance) PasswordFile() string { return filepath.Join(i.SocketDir(), "password") }

// WritePasswordFile writes a password file that a connection string can name as its passfile. It
// leaves an unchanged file alone.
func (i *Instance) WritePasswordFile(entry pg.PassfileEntry) error {
	line, err := entry.Line()
	if err != nil {
		return err
	}
	if err := i.dir.PrepareState(); err != nil {
		return err
	}
	have, exists, err := i.dir.User.ReadFile(i.PasswordFile())
	if err == nil && exists && string(have) == line {
		return nil
	}
	if err := i.dir.User.WriteFile(i.PasswordFile(), []byte(line)); err != nil {
		return fmt.Errorf("write the replication password file: %w", err)
	}
	return nil
}
