package pg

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
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// TestAgainstPostgreSQL compares this package with a real server: the newest installed one, or the one in
// RAM_TEST_BINDIR.
func TestAgainstPostgreSQL(t *testing.T) {
	srv := startScratch(t)
	t.Run("the settings table matches pg_settings", srv.checkTable)
	t.Run("values are parsed as by the server", srv.checkValues)
	t.Run("configuration files are parsed as by the server", srv.checkConf)
	t.Run("pg_hba.conf lines are validated as by the server", srv.checkHBA)
	t.Run("libpq accepts connection strings and URIs", srv.checkConninfo)
	t.Run("synchronous_standby_names is validated as by the server", srv.checkSyncNames)
	t.Run("slot names are not truncated", srv.checkSlotNames)
	t.Run("the control file matches the server", srv.checkControlData)
	t.Run("postmaster.pid matches the server", srv.checkPostmasterPID)
}

// scratch is a temporary server. By default it listens only on a Unix socket.
type scratch struct {
	dir   string // contains the data directory and the socket
	major int
	pid   int
	conn  *pgx.Conn
}

func startScratch(t *testing.T) *scratch {
	t.Helper()
	return startScratchOn(t, 5432, func(string) []string { return nil })
}

// startScratchOn starts a server with the settings that prepare returns for its data directory. It must use port then.
func startScratchOn(t *testing.T, port int, prepare func(data string) []string) *scratch {
	t.Helper()
	bin := testenv.BinDir(t)
	dir := testenv.TempDir(t)
	owner := serverOwner(t, dir)
	srv := &scratch{dir: dir}

	initdb := exec.Command(filepath.Join(bin, "initdb"), "-D", srv.data(), "-N", "-U", "postgres", "--locale=C",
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
	server := exec.Command(filepath.Join(bin, "postgres"), "-D", srv.data(), "-k", dir, "-c", "listen_addresses=", "-F")
	for _, setting := range prepare(srv.data()) {
		server.Args = append(server.Args, "-c", setting)
	}
	server.Dir = dir
	server.Stdout, server.Stderr = log, log
	// The server exits with the test binary, even if that is killed.
	server.SysProcAttr = &syscall.SysProcAttr{Credential: owner, Pdeathsig: syscall.SIGQUIT}
	runChild(t, server)
	srv.pid = server.Process.Pid
	srv.connect(t, port)
	return srv
}

func (s *scratch) data() string { return filepath.Join(s.dir, "data") }

// serverOwner returns the user that the server runs as, since PostgreSQL refuses to run as root.
func serverOwner(t *testing.T, dir string) *syscall.Credential {
	t.Helper()
	if os.Geteuid() != 0 {
		return nil
	}
	account, err := user.Lookup("postgres")
	if err != nil {
		skip(t, "as root, these tests need the system user postgres")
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

func (s *scratch) connect(t *testing.T, port int) {
	t.Helper()
	config, err := pgx.ParseConfig(fmt.Sprintf("host=%s port=%d user=postgres dbname=postgres sslmode=disable", s.dir, port))
	if err != nil {
		t.Fatal(err)
	}
	config.OnNotice = nil
	deadline := time.Now().Add(2 * time.Minute)
	for {
		s.conn, err = pgx.ConnectConfig(t.Context(), config)
		if err == nil {
			break
		}
		if time.Now().After(deadline) {
			log, _ := os.ReadFile(filepath.Join(s.dir, "log"))
			t.Fatalf("%v\n%s", err, log)
		}
		time.Sleep(20 * time.Millisecond)
	}
	t.Cleanup(func() { s.conn.Close(context.Background()) })
	version, err := strconv.Atoi(s.show(t, "server_version_num"))
	if err != nil {
		t.Fatal(err)
	}
	s.major = version / 10000
}

func (s *scratch) show(t *testing.T, name string) string {
	t.Helper()
	var value string
	if err := s.conn.QueryRow(t.Context(), "SELECT current_setting($1)", name).Scan(&value); err != nil {
		t.Fatal(err)
	}
	return value
}

func quoteLiteral(s string) string { return "'" + strings.ReplaceAll(s, "'", "''") + "'" }
