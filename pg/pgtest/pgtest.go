// Package pgtest starts real PostgreSQL servers for tests of the packages below pg. A test package that uses it calls
// Main in its TestMain.
package pgtest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// Password is the superuser's password. ReplicatorPassword is that of the role Replicator.
const (
	Password           = "it's a \\ secret: yes"
	Replicator         = "replicator"
	ReplicatorPassword = "streams:all day"
)

// binDir returns RAM_TEST_BINDIR, which overrides the search for PostgreSQL's programs. It is empty if the variable is
// not set.
func binDir() string { return os.Getenv("RAM_TEST_BINDIR") }

// Installed returns the PostgreSQL that tests use: that of RAM_TEST_BINDIR, or the newest installed one. It returns an
// error if there is none.
func Installed() (program.Binaries, error) { return installed() }

var installed = sync.OnceValues(func() (program.Binaries, error) {
	for n := pg.NewestKnownMajor; n >= pg.OldestKnownMajor; n-- {
		if found, err := program.Find(binDir(), n, sysuser.User{}); err == nil {
			return found, nil
		}
	}
	return program.Binaries{}, errors.New("these tests need PostgreSQL: apt-get install postgresql-15")
})

// Major returns the major version of Installed.
func Major(t testing.TB) int {
	t.Helper()
	found, err := Installed()
	if err != nil {
		t.Fatal(err)
	}
	return found.Major
}

// Node is an instance in a temporary directory.
type Node struct {
	*instance.Instance
	// Config is the configuration with which the instance was opened.
	Config instance.Config
	// Dir contains all files of the node.
	Dir string
	// Programs runs PostgreSQL's programs as the node's system user.
	Programs program.Runner
	// OnFailpoint, if set, is the node's datadir.Failpoint.
	OnFailpoint datadir.Failpoint
}

// Session returns the parameters for logging in to the node as a superuser.
func (n *Node) Session() session.Config {
	logins := new(session.LoginCache)
	logins.ExpectNew() // most of these servers have no pg.OwnSuperuser
	return session.Config{
		SocketDir: n.SocketDir(), Port: n.Config.Port, Password: n.Config.SuperuserPassword, Major: n.Config.Major, LoginCache: logins,
	}
}

// BuildDir is the directory in which a new data directory is built.
func (n *Node) BuildDir() string { return n.DataDir() + ".ram-new" }

// BuildData is the new data directory in BuildDir.
func (n *Node) BuildData() string { return filepath.Join(n.BuildDir(), "data") }

// New returns a node without a data directory. At the end of the test its server is killed.
func New(t *testing.T, name string, change ...func(*instance.Config)) *Node {
	t.Helper()
	dir := testenv.TempDir(t)
	cfg := instance.Config{
		Cluster: "test", Name: name, Major: Major(t), BinDir: binDir(),
		DataDir: filepath.Join(dir, "data"), StateDir: filepath.Join(dir, "state"),
		Host: "127.0.0.1", Port: FreePort(t), SuperuserPassword: Password,
		GuardCommand: helperCommand("guard"), Version: "test", Logger: zerolog.Nop(),
	}
	for _, f := range change {
		f(&cfg)
	}
	n := &Node{Dir: dir}
	cfg.Failpoint = func(name string) {
		if n.OnFailpoint != nil {
			n.OnFailpoint(name)
		}
	}
	n.Config, n.Instance = cfg, Open(t, cfg)
	user, err := sysuser.LookUp(cfg.User)
	if err != nil {
		t.Fatal(err)
	}
	n.Programs = program.Runner{Binaries: n.Binaries(), User: user, Env: cfg.Env}
	t.Cleanup(func() { n.End(t) })
	return n
}

// Open opens an instance and closes it at the end of the test.
func Open(t *testing.T, cfg instance.Config) *instance.Instance {
	t.Helper()
	i, err := instance.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { i.Close() })
	return i
}

// End kills the server, and prints its logs if the test has failed.
func (n *Node) End(t *testing.T) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	if err := n.Process.KillTree(ctx); err != nil {
		t.Error(err)
	}
	if t.Failed() {
		for _, log := range []string{n.LogFile(), filepath.Join(n.Config.StateDir, "guard.log")} {
			text, _ := os.ReadFile(log)
			t.Logf("%s:\n%s", log, text)
		}
	}
}

// FreePort is testenv.FreePort.
func FreePort(t testing.TB) int {
	t.Helper()
	return testenv.FreePort(t)
}

// Files returns a configuration for a primary.
func Files(settings ...string) pg.ConfigFiles {
	return pg.ConfigFiles{
		Main: "include 'ram.conf'\n",
		Managed: strings.Join(append([]string{
			"listen_addresses = '127.0.0.1'", "wal_level = replica", "hot_standby = on", "fsync = off",
			"wal_retrieve_retry_interval = '100ms'", "log_statement = 'all'", "wal_keep_size = '64MB'",
			"shared_buffers = '128MB'", "password_encryption = 'scram-sha-256'", // not the default of all versions
		}, settings...), "\n") + "\n",
		HBA: "local all all scram-sha-256\nhost all all 127.0.0.1/32 scram-sha-256\nhost replication all 127.0.0.1/32 scram-sha-256\n",
	}
}

// template is an initialized data directory that tests copy, because initdb is slow.
var template struct {
	once sync.Once
	dir  string
}

// NewPrimary returns a node with a data directory of generation 1. It is not started.
func NewPrimary(t *testing.T, settings ...string) *Node {
	t.Helper()
	template.once.Do(func() {
		n := New(t, "a")
		if err := n.Init(t.Context(), datadir.InitOptions{Generation: 1, Files: Files()}); err != nil {
			t.Fatal(err)
		}
		dir, err := os.MkdirTemp("", "ram-instance-template")
		if err != nil {
			t.Fatal(err)
		}
		template.dir = dir
		copyDir(t, n.DataDir(), filepath.Join(dir, "data"))
	})
	n := New(t, "a")
	copyDir(t, filepath.Join(template.dir, "data"), n.DataDir())
	if err := n.Data.Conf.Write(Files(settings...)); err != nil {
		t.Fatal(err)
	}
	return n
}

func copyDir(t testing.TB, from, to string) {
	t.Helper()
	if out, err := exec.Command("cp", "-a", from, to).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

// MustStart starts the server.
func (n *Node) MustStart(t *testing.T) *Node {
	t.Helper()
	if err := n.Process.Start(t.Context(), instance.StartOptions{}); err != nil {
		t.Fatal(err)
	}
	return n
}

// MustStop stops the server.
func (n *Node) MustStop(t *testing.T) {
	t.Helper()
	if err := n.Process.Stop(t.Context(), guard.Fast, time.Minute); err != nil {
		t.Fatal(err)
	}
}

// StartPrimary starts a primary with a replication role and a slot for a standby.
func StartPrimary(t *testing.T, settings ...string) *Node {
	t.Helper()
	n := NewPrimary(t, settings...).MustStart(t)
	if err := n.Roles.EnsureReplicationRole(t.Context(), Replicator, ReplicatorPassword); err != nil {
		t.Fatal(err)
	}
	if err := n.Slots.CreateSlot(t.Context(), "ram_b"); err != nil {
		t.Fatal(err)
	}
	return n
}

// SQL executes a statement in a new session and returns the only value of its result as text.
func (n *Node) SQL(t *testing.T, statement string) string {
	t.Helper()
	var value any
	conn, err := n.Session().Connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(context.WithoutCancel(t.Context()))
	rows, err := conn.Query(t.Context(), statement)
	if err != nil {
		t.Fatalf("%s: %v", statement, err)
	}
	defer rows.Close()
	if rows.Next() {
		values, err := rows.Values()
		if err != nil {
			t.Fatalf("%s: %v", statement, err)
		}
		value = values[0]
	}
	rows.Close()
	if err := rows.Err(); err != nil {
		t.Fatalf("%s: %v", statement, err)
	}
	return fmt.Sprint(value)
}
