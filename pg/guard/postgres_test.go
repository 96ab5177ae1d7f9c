package guard

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// role is the environment variable that makes the test binary run as a guard or as ramd.
const role = "RAM_GUARD_TEST_ROLE"

func TestMain(m *testing.M) {
	switch os.Getenv(role) {
	case "guard":
		os.Exit(Main(os.Stdin, os.Stdout, os.Stderr))
	case "guard whose first kills fail":
		os.Exit(run(os.Stdin, os.Stdout, os.Stderr, failFirstKills(failingKills)))
	case "ramd":
		os.Exit(fakeRamd())
	}
	code := m.Run()
	os.RemoveAll(template.dir)
	os.Exit(code)
}

// failingKills is how many attempts to kill the server fail when the test binary runs as "guard whose first kills fail".
const failingKills = 3

// failFirstKills returns a function that sends signals, except that the first kill attempts fail with a permission
// error.
func failFirstKills(attempts int) func(int, syscall.Signal) error {
	return func(pid int, sig syscall.Signal) error {
		if sig == syscall.SIGSTOP && attempts > 0 {
			attempts--
			return syscall.EPERM
		}
		return syscall.Kill(pid, sig)
	}
}

func helperCommand(r string) []string { return []string{"/usr/bin/env", role + "=" + r, os.Args[0]} }

// postgresUser returns the system user for PostgreSQL.
func postgresUser(t *testing.T) sysuser.User {
	t.Helper()
	u, err := sysuser.LookUp("")
	if err != nil {
		t.Fatal(err)
	}
	return u
}

// template is an initialized data directory that tests copy, because initdb is slow.
var template struct {
	once sync.Once
	dir  string
}

func templateDir(t *testing.T) string {
	template.once.Do(func() {
		dir, err := os.MkdirTemp("", "ram-guard-template")
		if err != nil {
			t.Fatal(err)
		}
		template.dir = dir
		chown(t, dir)
		asPostgres(t, filepath.Join(testenv.BinDir(t), "initdb"), "-D", filepath.Join(dir, "data"),
			"-A", "trust", "-U", "postgres", "--no-sync", "--wal-segsize=1", "--locale=C", "-E", "UTF8")
	})
	return filepath.Join(template.dir, "data")
}

func chown(t *testing.T, path string) {
	t.Helper()
	if u := postgresUser(t); u.Other {
		if err := os.Chown(path, int(u.UID), int(u.GID)); err != nil {
			t.Fatal(err)
		}
	}
}

func asPostgres(t *testing.T, name string, args ...string) {
	t.Helper()
	cmd := exec.Command(name, args...)
	cmd.Dir = "/"
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: postgresUser(t).Credential()}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", name, err, out)
	}
}

// testServer is a data directory with everything that a guard needs.
type testServer struct {
	cfg Config
	dir string
}

// newTestServer prepares a data directory. At the end of the test its server is killed.
func newTestServer(t *testing.T, args ...string) *testServer {
	t.Helper()
	source := templateDir(t)
	dir := testenv.TempDir(t)
	data := filepath.Join(dir, "data")
	if out, err := exec.Command("cp", "-a", source, data).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	run := filepath.Join(dir, "run")
	if err := os.Mkdir(run, 0o700); err != nil {
		t.Fatal(err)
	}
	chown(t, run)
	w := &testServer{dir: dir, cfg: Config{
		Version: "test", Binary: filepath.Join(testenv.BinDir(t), "postgres"), DataDir: data, User: postgresUser(t),
		Args:   append([]string{"-D", data, "-c", "listen_addresses=", "-c", "unix_socket_directories=" + run, "-c", "fsync=off"}, args...),
		Env:    []string{"PATH=" + os.Getenv("PATH"), "LC_ALL=C"},
		Socket: filepath.Join(dir, "guard.sock"), ExitFile: filepath.Join(dir, "guard.exit"),
		ServerLog: filepath.Join(dir, "postgresql.log"), GuardLog: filepath.Join(dir, "guard.log"),
	}}
	t.Cleanup(func() { w.end(t) })
	return w
}

func (w *testServer) end(t *testing.T) {
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	if err := KillLeftovers(ctx, w.cfg.DataDir); err != nil {
		t.Error(err)
	}
	// A guard that was not killed may still be writing its exit record. It releases the lock afterwards.
	if lock, err := lockDataDir(sysuser.User{}, w.cfg.DataDir); err == nil {
		lock.Close()
	}
	if t.Failed() {
		for _, log := range []string{w.cfg.ServerLog, w.cfg.GuardLog} {
			text, _ := os.ReadFile(log)
			t.Logf("%s:\n%s", log, text)
		}
	}
}

// spawn starts a guard and waits until its server accepts connections.
func (w *testServer) spawn(t *testing.T) *Client {
	t.Helper()
	return w.spawnAs(t, "guard")
}

func (w *testServer) spawnAs(t *testing.T, role string) *Client {
	t.Helper()
	c, err := Spawn(t.Context(), helperCommand(role), w.cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	w.connect(t).Close(context.Background())
	return c
}

// connect opens a session as soon as the server accepts one.
func (w *testServer) connect(t *testing.T) *pgx.Conn {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	for {
		conn, err := pgx.Connect(ctx, fmt.Sprintf("host=%s port=5432 user=postgres dbname=postgres", filepath.Join(w.dir, "run")))
		if err == nil {
			t.Cleanup(func() { conn.Close(context.Background()) })
			return conn
		}
		if ctx.Err() != nil {
			t.Fatalf("no session: %v", err)
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// keepCommitting runs a loop of commits inside the server. The session that runs the loop does not notice when its
// client or the postmaster exits.
func (w *testServer) keepCommitting(t *testing.T) {
	t.Helper()
	conn := w.connect(t)
	if _, err := conn.Exec(t.Context(), "CREATE TABLE IF NOT EXISTS marks (n int)"); err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, _ = conn.Exec(context.Background(), "DO $$ BEGIN LOOP INSERT INTO marks VALUES (1); COMMIT; END LOOP; END $$")
	}()
	t.Cleanup(func() {
		select {
		case <-done:
		case <-time.After(time.Minute):
			t.Error("the busy session is still running")
		}
	})
	watcher := w.connect(t)
	waitFor(t, "commits of the busy session", func() bool {
		var n int
		err := watcher.QueryRow(t.Context(), "SELECT count(*) FROM marks").Scan(&n)
		return err == nil && n > 10
	})
}

// keepBusy keeps three sessions committing, so that at least one is likely to outlive the postmaster. A single session
// is not enough: if it is waiting for a buffer when the postmaster exits, it exits too.
func (w *testServer) keepBusy(t *testing.T) {
	t.Helper()
	for range 3 {
		w.keepCommitting(t)
	}
}

func (w *testServer) processes(t *testing.T) int {
	t.Helper()
	found, err := Processes(w.cfg.DataDir)
	if err != nil {
		t.Fatal(err)
	}
	return len(found)
}

// waitTimeout is the timeout for expected events. It allows for a heavily loaded machine.
const waitTimeout = 2 * time.Minute

func waitFor(t *testing.T, what string, cond func() bool) {
	t.Helper()
	for deadline := time.Now().Add(waitTimeout); !cond(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

func waitDone(t *testing.T, c *Client) {
	t.Helper()
	select {
	case <-c.Done():
	case <-time.After(waitTimeout):
		t.Fatal("timed out waiting for the guard's exit event")
	}
}
