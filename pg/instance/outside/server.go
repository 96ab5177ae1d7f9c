package outside

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/procfs"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/serverlog"
	"github.com/ramhq/ram/pg/instance/session"
)

// Server describes a running server and how it was started. The zero value means no server.
type Server struct {
	PID int `json:"pid"`
	// Port and SocketDir name its first Unix socket. SocketDir is empty if it has none.
	Port      int    `json:"port"`
	SocketDir string `json:"socket_dir"`
	// Args is its command line, and Env its environment.
	Args []string `json:"args"`
	Env  []string `json:"env"`
	// Log is the file to which it writes its standard error. It is empty if that is not a file.
	Log string `json:"log,omitempty"`
	// started is set by Start, and logged is the size of Log at that time.
	started time.Time
	logged  int64
	// Ready is set once the server has bound its port, and either is a standby or accepts connections.
	Ready bool `json:"-"`
}

// Find returns the server that is running on dataDir, regardless of how it was started, and whether there is one.
func Find(as sysuser.User, dataDir string) (Server, bool) {
	pid := guard.Postmaster(dataDir)
	lock := datadir.ReadPostmasterPID(as, dataDir)
	if pid == 0 || lock.PID != pid {
		return Server{}, false
	}
	return Server{PID: pid, Port: lock.Port, SocketDir: lock.SocketDir, Ready: lock.Ready()}, true
}

// Login returns the connection parameters for the server: ramd connects as the system user, with a role that needs no
// password.
func (s Server) Login(as sysuser.User, role string, major int) session.Config {
	return session.Config{SocketDir: s.SocketDir, Port: s.Port, Major: major, Role: role, As: as}
}

// ReadCommand sets Args, Env and Log from /proc. dataDir is the server's data directory, and configFile is its
// config_file setting. It returns an error if the process has exited or cannot be inspected.
func (s *Server) ReadCommand(dataDir, configFile string) error {
	if err := s.readArgsAndEnv(); err != nil {
		return fmt.Errorf("determine how PostgreSQL (process %d) was started: %w", s.PID, err)
	}
	process := filepath.Join("/proc", strconv.Itoa(s.PID))
	program, err := os.Readlink(filepath.Join(process, "exe"))
	if err != nil {
		return fmt.Errorf("determine the executable of PostgreSQL (process %d): %w", s.PID, err)
	}
	s.makeAbsolute(strings.TrimSuffix(program, " (deleted)"), dataDir, configFile) // an upgrade may have replaced the binary
	log := filepath.Join(process, "fd", "2")
	if info, err := os.Stat(log); err == nil && info.Mode().IsRegular() { // not a terminal or a pipe
		if path, err := os.Readlink(log); err == nil && !strings.HasSuffix(path, " (deleted)") {
			s.Log = path
		}
	}
	return nil
}

func (s *Server) readArgsAndEnv() error {
	proc, err := procfs.NewProc(s.PID)
	if err != nil {
		return err
	}
	if s.Args, err = proc.CmdLine(); err != nil {
		return err
	}
	if len(s.Args) == 0 {
		return os.ErrProcessDone
	}
	s.Env, err = proc.Environ()
	return err
}

// Variables returns the names of the variables in the server's environment, sorted.
func (s Server) Variables() (names []string) {
	for _, variable := range s.Env {
		if name, _, is := strings.Cut(variable, "="); is {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// makeAbsolute replaces relative paths in the command, because the original working directory is no longer known.
// program is the absolute path of the executable.
func (s *Server) makeAbsolute(program, dataDir, configFile string) {
	if !filepath.IsAbs(s.Args[0]) {
		s.Args[0] = program
	}
	// Option -D and PGDATA name the directory of postgresql.conf, unless another option names that file.
	dir := filepath.Dir(configFile)
	if strings.Contains(strings.ReplaceAll(strings.Join(s.Args, " "), "-", "_"), "config_file=") {
		dir = dataDir
	}
	for i, arg := range s.Args {
		value, attached := strings.CutPrefix(arg, "-D")
		switch {
		case i == 0 || filepath.IsAbs(value):
		case attached && value != "":
			s.Args[i] = "-D" + dir
		case s.Args[i-1] == "-D":
			s.Args[i] = dir
		}
	}
	for i, variable := range s.Env {
		if value, is := strings.CutPrefix(variable, "PGDATA="); is && !filepath.IsAbs(value) {
			s.Env[i] = "PGDATA=" + dir
		}
	}
}

// Start restarts the server with the same binary, arguments and environment. It returns as soon as the server has
// locked its data directory, which is before it is ready, or with an error if the server exits first. The server has no
// guard, and outlives ramd.
func (s *Server) Start(ctx context.Context, as sysuser.User, dataDir string) error {
	if len(s.Args) == 0 {
		return errors.New("the original command line of PostgreSQL is unknown")
	}
	cmd := exec.Command(s.Args[0], s.Args[1:]...)
	cmd.Dir, cmd.Env = "/", s.Env
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Credential: as.Credential()}
	if log := s.openLog(as); log != nil {
		defer log.Close()
		cmd.Stdout, cmd.Stderr = log, log
	}
	s.started, s.logged = time.Now(), serverlog.Size(as, s.Log)
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start PostgreSQL: %w", err)
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for guard.Postmaster(dataDir) != cmd.Process.Pid {
		select {
		case <-tick.C:
		case err := <-ended:
			return fmt.Errorf("PostgreSQL exited during startup (%w)%s", err, s.reason(as, dataDir))
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// exitedAfter is how long the server must be absent before it is considered to have exited. Find briefly misses a
// server that is writing its lock file.
const exitedAfter = time.Second

// AwaitReady waits until a server started by Start is ready, and returns it. find must return the server while it is
// running. AwaitReady returns an error if the server exits or the timeout expires.
func (s *Server) AwaitReady(ctx context.Context, as sysuser.User, dataDir string, find func() (Server, bool), timeout time.Duration) (Server, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	seen := time.Now()
	for {
		server, runs := find()
		switch {
		case runs && server.Ready:
			return server, nil
		case runs:
			seen = time.Now()
		case time.Since(seen) > exitedAfter:
			return server, fmt.Errorf("PostgreSQL exited during startup%s", s.reason(as, dataDir))
		}
		if !clock.Sleep(ctx, 20*time.Millisecond) {
			return server, errors.New("PostgreSQL is still starting: see its log")
		}
	}
}

// openLog opens the server's previous log file. It returns nil if there is none, or if the system user cannot write to
// the file, as after a start from a root shell. That is not an error, because starting the server is more important
// than its log.
func (s Server) openLog(as sysuser.User) (log *os.File) {
	if s.Log == "" {
		return nil
	}
	err := as.At(s.Log, func(path string) (err error) {
		log, err = os.OpenFile(path, os.O_WRONLY|os.O_APPEND|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
		return err
	})
	if err != nil {
		return nil
	}
	return log
}

// reason returns the errors that the server has logged since Start, with the path of the log.
func (s *Server) reason(as sysuser.User, dataDir string) (text string) {
	// logs maps each file to the offset from which it is read.
	logs := map[string]int64{}
	if s.Log != "" && !s.started.IsZero() {
		logs[s.Log] = s.logged
	}
	// With logging_collector, PostgreSQL lists its current log files here. An older list is from a previous start.
	list := filepath.Join(dataDir, "current_logfiles")
	if info, err := as.Lstat(list); err == nil && !s.started.IsZero() && info.ModTime().After(s.started.Add(-time.Second)) {
		content, _, _ := as.ReadFile(list)
		for line := range strings.Lines(string(content)) {
			if path, is := strings.CutPrefix(strings.TrimSpace(line), "stderr "); is && filepath.IsAbs(path) {
				logs[path] = 0
			} else if is {
				logs[filepath.Join(dataDir, path)] = 0
			}
		}
	}
	for path, since := range logs {
		if messages := serverlog.ErrorLines(serverlog.Read(as, path, since)); len(messages) > 0 {
			text += ": " + strings.Join(messages, "; ") + "; see " + path
		}
	}
	return cmp.Or(text, ": see its log")
}
