package take

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// roleVariable makes the test binary take a backup instead of running tests.
const roleVariable = "RAM_TAKE_TEST_ROLE"

func TestMain(m *testing.M) {
	if os.Getenv(roleVariable) == "taker" {
		os.Exit(takeRequested())
	}
	code := m.Run()
	for _, dir := range templates.dirs {
		os.RemoveAll(dir)
	}
	os.Exit(code)
}

// backupRequest is sent to a subprocess that takes a backup, so that a test can kill it.
type backupRequest struct {
	Repository backup.Config
	Options    plainOptions
}

// plainOptions are the Options that can be sent as JSON.
type plainOptions struct {
	Conninfo pg.Conninfo
	ID       string
	SystemID pg.SystemID
	MaxRate  pg.Bytes
	PackSize pg.Bytes
}

// backupCommand returns a command that runs this test binary to take a backup.
func backupCommand(t testing.TB, r backupRequest) *exec.Cmd {
	t.Helper()
	text, err := json.Marshal(r)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), roleVariable+"=taker")
	cmd.Stdin = bytes.NewReader(text)
	return cmd
}

// takeRequested takes the backup that the standard input describes, and returns the exit code.
func takeRequested() int {
	var r backupRequest
	if err := json.NewDecoder(os.Stdin).Decode(&r); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 2
	}
	repository, err := backup.Open(context.Background(), r.Repository)
	if err == nil {
		_, err = Take(context.Background(), Options{
			Repository: repository, Connect: connector(r.Options.Conninfo), ID: r.Options.ID, SystemID: r.Options.SystemID,
			MaxRate: r.Options.MaxRate, PackSize: r.Options.PackSize, Workers: runtime.GOMAXPROCS(0),
		})
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

// connector returns the function for Options.Connect.
func connector(c pg.Conninfo) func(context.Context) (*pgx.Conn, error) {
	return func(ctx context.Context) (*pgx.Conn, error) {
		return pgx.Connect(ctx, c.String()+" dbname=postgres sslmode=disable application_name=backup")
	}
}

// server is a PostgreSQL server that listens on a Unix socket only.
type server struct {
	bin     string // the directory of its programs
	dir     string // holds data and the socket
	process *os.Process
	exited  chan struct{} // closed when the postmaster exits
}

// templates holds an initialized data directory for each directory of programs. Tests copy it, because initdb is slow.
var templates = struct {
	sync.Mutex
	dirs map[string]string
}{dirs: map[string]string{}}

const hba = `local replication,all postgres trust
host replication postgres 127.0.0.0/8 trust
`

// owner returns the user that runs PostgreSQL if this process runs as root, because PostgreSQL refuses to run as root.
// Otherwise it returns nil, which stands for the user of this process.
func owner(t testing.TB) *syscall.Credential {
	t.Helper()
	if os.Geteuid() != 0 {
		return nil
	}
	account, err := user.Lookup("postgres")
	if err != nil {
		t.Fatal("as root, these tests need the system user postgres")
	}
	uid, err := strconv.ParseUint(account.Uid, 10, 32)
	if err != nil {
		t.Fatal(err)
	}
	gid, err := strconv.ParseUint(account.Gid, 10, 32)
	if err != nil {
		t.Fatal(err)
	}
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
}

// run runs a PostgreSQL program as PostgreSQL's user.
func (s *server) run(t testing.TB, program string, args ...string) {
	t.Helper()
	cmd := exec.Command(filepath.Join(s.bin, program), args...)
	cmd.Dir = "/"
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: owner(t)}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", program, err, out)
	}
}

// scratch creates a directory that PostgreSQL's user owns. Its path is short, because the path
// of a socket is limited.
func scratch(t testing.TB, pattern string) string {
	t.Helper()
	dir, err := os.MkdirTemp("", pattern)
	if err != nil {
		t.Fatal(err)
	}
	if account := owner(t); account != nil {
		if err := os.Chown(dir, int(account.Uid), int(account.Gid)); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// newServer returns a server without a data directory.
func newServer(t testing.TB, bin string) *server {
	t.Helper()
	s := &server{bin: bin, dir: scratch(t, "ramtake")}
	t.Cleanup(func() { os.RemoveAll(s.dir) })
	return s
}

// startPrimary starts a server of the default version.
func startPrimary(t testing.TB, settings ...string) *server {
	t.Helper()
	return startPrimaryOf(t, testenv.BinDir(t), settings...)
}

// template returns the template for the server's version.
func (s *server) template(t testing.TB) string {
	t.Helper()
	templates.Lock()
	defer templates.Unlock()
	if templates.dirs[s.bin] == "" {
		templates.dirs[s.bin] = scratch(t, "ramtaketemplate")
		data := filepath.Join(templates.dirs[s.bin], "data")
		s.run(t, "initdb", "-D", data, "-N", "-k", "-U", "postgres", "--locale=C", "--encoding=UTF8", "-A", "trust")
		if err := os.WriteFile(filepath.Join(data, "pg_hba.conf"), []byte(hba), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return filepath.Join(templates.dirs[s.bin], "data")
}

// startPrimaryOf starts a server on a copy of the template.
func startPrimaryOf(t testing.TB, bin string, settings ...string) *server {
	t.Helper()
	s := newServer(t, bin)
	if out, err := exec.Command("cp", "-a", s.template(t), s.data()).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return s.start(t, settings...)
}

// clone copies a server with pg_basebackup. The copy of the tablespace in the directory space is in the clone's.
func (s *server) clone(t testing.TB, options ...string) *server {
	t.Helper()
	clone := newServer(t, s.bin)
	s.run(t, "pg_basebackup", append(options, "-D", clone.data(), "-d", s.conninfo("postgres").String(), "-c", "fast", "-N",
		"-T", filepath.Join(s.dir, "space")+"="+filepath.Join(clone.dir, "space"))...)
	return clone
}

// startStandby clones a server and starts the clone as its standby.
func startStandby(t testing.TB, upstream *server, settings ...string) *server {
	t.Helper()
	s := upstream.clone(t, "-R")
	return s.start(t, append([]string{"hot_standby_feedback=on"}, settings...)...)
}

func (s *server) data() string { return filepath.Join(s.dir, "data") }

// conninfo returns the connection parameters for a role.
func (s *server) conninfo(role string) pg.Conninfo {
	return pg.Conninfo{"host": s.dir, "port": "5432", "user": role}
}

// start starts the server and stops it after the test. The kernel sends the parent-death signal when the forking thread
// exits, so the goroutine stays locked to that thread.
func (s *server) start(t testing.TB, settings ...string) *server {
	t.Helper()
	args := []string{"-D", s.data(), "-k", s.dir, "-c", "listen_addresses=", "-F", "-c", "shared_buffers=32MB", "-c", "log_statement=none", "-c", "password_encryption=scram-sha-256"}
	for _, setting := range settings {
		args = append(args, "-c", setting)
	}
	log, err := os.OpenFile(filepath.Join(s.dir, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	cmd := exec.Command(filepath.Join(s.bin, "postgres"), args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = s.dir, log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: owner(t), Pdeathsig: syscall.SIGQUIT, Setpgid: true}
	started := make(chan error)
	s.exited = make(chan struct{})
	go func() {
		runtime.LockOSThread()
		defer close(s.exited)
		err := cmd.Start()
		started <- err
		if err == nil {
			_ = cmd.Wait() // the status after a kill is meaningless
		}
	}()
	if err := <-started; err != nil {
		t.Fatal(err)
	}
	s.process = cmd.Process
	t.Cleanup(func() {
		s.kill()
		if t.Failed() {
			text, _ := os.ReadFile(log.Name())
			t.Logf("%s:\n%s", log.Name(), text)
		}
	})
	waitFor(t, "the server to start", func() bool {
		conn, err := pgx.Connect(t.Context(), s.conninfo("postgres").String()+" dbname=postgres sslmode=disable")
		if err != nil {
			return false
		}
		return conn.Close(t.Context()) == nil
	})
	return s
}

// kill kills the postmaster and its children without a shutdown, and waits for the postmaster to exit.
func (s *server) kill() {
	select {
	case <-s.exited:
		return
	default:
	}
	pid := s.process.Pid
	_ = syscall.Kill(pid, syscall.SIGSTOP) // so that it starts no new children
	children, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/children", pid, pid))
	for _, child := range strings.Fields(string(children)) {
		if n, err := strconv.Atoi(child); err == nil {
			_ = syscall.Kill(n, syscall.SIGKILL)
		}
	}
	_ = syscall.Kill(pid, syscall.SIGKILL)
	<-s.exited
	_ = guard.KillLeftovers(context.Background(), s.data()) // removes the shared memory
}

// connect opens a session that is closed after the test.
func (s *server) connect(t testing.TB) *pgx.Conn {
	t.Helper()
	conn, err := pgx.Connect(context.Background(), s.conninfo("postgres").String()+" dbname=postgres sslmode=disable")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close(context.Background()) })
	return conn
}

// sql runs statements in a new session. It returns the first value of the last result.
func (s *server) sql(t testing.TB, statements ...string) string {
	t.Helper()
	conn := s.connect(t)
	defer conn.Close(context.Background())
	value := ""
	for _, statement := range statements {
		results, err := conn.PgConn().Exec(context.Background(), statement).ReadAll()
		if err != nil {
			t.Fatalf("%s: %v", statement, err)
		}
		for _, result := range results {
			if len(result.Rows) > 0 {
				value = string(result.Rows[0][0])
			}
		}
	}
	return value
}

func (s *server) systemID(t testing.TB) pg.SystemID {
	t.Helper()
	id, err := pg.ParseSystemID(s.sql(t, "SELECT system_identifier FROM pg_control_system()"))
	if err != nil {
		t.Fatal(err)
	}
	return id
}

func waitFor(t testing.TB, what string, cond func() bool) {
	t.Helper()
	for deadline := time.Now().Add(2 * time.Minute); !cond(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}
