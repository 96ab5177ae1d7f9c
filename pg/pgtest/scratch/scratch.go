// Package scratch starts a plain PostgreSQL server for a test. It serves the tests of the packages that pgtest itself
// imports, which compare ram's parsers with the server's.
package scratch

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"runtime"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// Server is a temporary server. By default it listens only on a Unix socket.
type Server struct {
	Dir   string // contains the data directory and the socket
	Major int
	PID   int
	Conn  *pgx.Conn // a superuser's session
}

// Start starts a server that is stopped at the end of the test.
func Start(t *testing.T) *Server {
	t.Helper()
	return StartOn(t, 5432, func(string) []string { return nil })
}

// StartOn starts a server with the settings that prepare returns for its data directory. The server must then use port.
func StartOn(t *testing.T, port int, prepare func(data string) []string) *Server {
	t.Helper()
	bin := testenv.BinDir(t)
	dir := testenv.TempDir(t)
	owner := serverOwner(t, dir)
	srv := &Server{Dir: dir}

	initdb := exec.Command(filepath.Join(bin, "initdb"), "-D", srv.Data(), "-N", "-U", "postgres", "--locale=C",
		"--encoding=UTF8", "-A", "trust")
	initdb.SysProcAttr = &syscall.SysProcAttr{Credential: owner}
	initdb.Dir = dir
	if out, err := initdb.CombinedOutput(); err != nil {
		t.Fatalf("initdb: %v\n%s", err, out)
	}
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { log.Close() })
	server := exec.Command(filepath.Join(bin, "postgres"), "-D", srv.Data(), "-k", dir, "-c", "listen_addresses=", "-F")
	for _, setting := range prepare(srv.Data()) {
		server.Args = append(server.Args, "-c", setting)
	}
	server.Dir = dir
	server.Stdout, server.Stderr = log, log
	// The server exits with the test binary, even if that is killed.
	server.SysProcAttr = &syscall.SysProcAttr{Credential: owner, Pdeathsig: syscall.SIGQUIT}
	runChild(t, server)
	srv.PID = server.Process.Pid
	srv.connect(t, port)
	return srv
}

// Data returns the path of the data directory.
func (s *Server) Data() string { return filepath.Join(s.Dir, "data") }

// serverOwner returns the user that the server runs as, since PostgreSQL refuses to run as root.
func serverOwner(t *testing.T, dir string) *syscall.Credential {
	t.Helper()
	if os.Geteuid() != 0 {
		return nil
	}
	account, err := user.Lookup("postgres")
	if err != nil {
		Skip(t, "as root, these tests need the system user postgres")
	}
	uid, err := strconv.Atoi(account.Uid)
	if err != nil {
		t.Fatal(err)
	}
	gid, err := strconv.Atoi(account.Gid)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(os.Chown(dir, uid, gid), os.Chmod(dir, 0o755)); err != nil {
		t.Fatal(err)
	}
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
}

// runChild starts the server and stops it at the end of the test. The kernel sends the parent-death signal when the
// forking thread exits, so that thread stays locked until the server has exited.
func runChild(t *testing.T, cmd *exec.Cmd) {
	t.Helper()
	started, ended := make(chan error), make(chan struct{})
	go func() {
		runtime.LockOSThread()
		defer close(ended)
		err := cmd.Start()
		started <- err
		if err == nil {
			_ = cmd.Wait() // the exit status after SIGQUIT is meaningless
		}
	}()
	if err := <-started; err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Signal(syscall.SIGQUIT)
		<-ended
	})
}

func (s *Server) connect(t *testing.T, port int) {
	t.Helper()
	config, err := pgx.ParseConfig(fmt.Sprintf("host=%s port=%d user=postgres dbname=postgres sslmode=disable", s.Dir, port))
	if err != nil {
		t.Fatal(err)
	}
	config.OnNotice = nil
	deadline := time.Now().Add(2 * time.Minute)
	for {
		s.Conn, err = pgx.ConnectConfig(t.Context(), config)
		if err == nil {
			break
		}
		if time.Now().After(deadline) {
			log, _ := os.ReadFile(filepath.Join(s.Dir, "log"))
			t.Fatalf("%v\n%s", err, log)
		}
		time.Sleep(20 * time.Millisecond)
	}
	t.Cleanup(func() { s.Conn.Close(context.Background()) })
	version, err := strconv.Atoi(s.Show(t, "server_version_num"))
	if err != nil {
		t.Fatal(err)
	}
	s.Major = version / 10000
}

// Show returns the value of a setting.
func (s *Server) Show(t *testing.T, name string) string {
	t.Helper()
	var value string
	if err := s.Conn.QueryRow(t.Context(), "SELECT current_setting($1)", name).Scan(&value); err != nil {
		t.Fatal(err)
	}
	return value
}

// Skip skips a test whose prerequisite is missing. In CI the test fails instead.
func Skip(t *testing.T, reason string) {
	t.Helper()
	if os.Getenv("CI") != "" {
		t.Fatal(reason)
	}
	t.Skip(reason)
}
