package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// Timeout limits how long the helpers wait for a condition. It is not a performance target: the machine may be heavily
// loaded.
const Timeout = 3 * time.Minute

// Cluster is the ramd processes, PostgreSQL servers and files of one test. Its methods must be called from the test's
// goroutine, and fail the test on error.
type Cluster struct {
	t     testing.TB
	dir   string
	block block
	hosts []string // node names, in address order
	spec  string   // written by Start for nodes without a spec file
	nodes map[string]*node
	http  *http.Client
	rows  int      // the number of rows inserted by Write
	env   []string // additional environment of every ramd
	// inherited replaces the placeholders in specs.
	inherited *strings.Replacer
	// programs is the directory of ramd and ramctrl.
	programs string
	// release unlocks dir.
	release func()
	// timeout is the argument of SetTimeout, or zero.
	timeout time.Duration
	// pollInterval is the time between the status requests of Await.
	pollInterval time.Duration

	network     Network
	remote      bool                // created by NewOn
	credentials *Credentials        // cached if remote
	dataDirs    map[string]string   // set by SetDataDir
	flags       map[string][]string // set by SetFlags
}

// node is the most recent ramd process of a host. It stays in Cluster.nodes after the process has exited.
type node struct {
	name string
	cmd  *exec.Cmd // nil before the first start
	// ended is closed after cmd has exited and err is set.
	ended chan struct{}
	err   error
	// exitExpected is set once the test expects the process to exit.
	exitExpected bool
}

func (n *node) runs() bool {
	if n == nil || n.cmd == nil {
		return false
	}
	select {
	case <-n.ended:
		return false
	default:
		return true
	}
}

// New returns a cluster with an initial spec and no running processes. It blocks while the maximum number of tests
// have clusters, unless t or one of its parents is among them.
func New(t testing.TB, spec string) *Cluster {
	t.Helper()
	prepareOrSkip(t)
	shared.slots.acquire(t)
	return start(t, spec)
}

// NewIdle is like New, but does not count against that maximum. It is for tests that mostly wait.
func NewIdle(t testing.TB, spec string) *Cluster {
	t.Helper()
	prepareOrSkip(t)
	return start(t, spec)
}

// skipIfShort skips a test under -short, unless its name begins with TestMainPath.
func skipIfShort(t testing.TB) {
	t.Helper()
	if testing.Short() && !strings.HasPrefix(t.Name(), "TestMainPath") {
		t.Skip("integration test")
	}
}

func prepareOrSkip(t testing.TB) {
	t.Helper()
	skipIfShort(t)
	if _, err := pgtest.Installed(); err != nil {
		t.Fatal(err)
	}
	if err := prepare(); err != nil {
		t.Fatal(err)
	}
}

func start(t testing.TB, spec string) *Cluster {
	t.Helper()
	c := &Cluster{t: t, nodes: map[string]*node{}, http: &http.Client{Transport: &http.Transport{}}}
	c.inherited, c.programs, c.pollInterval = inherit(spec), shared.dir, 100*time.Millisecond
	t.Cleanup(c.http.CloseIdleConnections)
	var err error
	if c.block, err = claimBlock(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.block.lock.Close() })
	if c.dir, c.release, err = MakeDir(dirPrefix); err != nil {
		t.Fatal(err)
	}
	c.network, c.dataDirs, c.flags = loopback{c}, map[string]string{}, map[string][]string{}
	t.Cleanup(c.finish)
	c.must(AllowFiles(c.dir))
	c.Setenv("RAMD_HOST_FILE", HostFile(c.dir))
	c.SetSpec(spec)
	return c
}

// HostFile returns the path of the host file that AllowFiles writes in dir.
func HostFile(dir string) string { return filepath.Join(dir, "host.hcl") }

// AllowFiles writes a host file (ramd's policy for the paths in a spec) that permits the nonstandard paths of tests. It
// returns an error if the file cannot be written.
func AllowFiles(dir string) error {
	var binDirs string
	for _, allowed := range append(filepath.SplitList(os.Getenv("RAM_TEST_BINDIRS")), cmp.Or(binDir(), "/usr")) {
		binDirs += fmt.Sprintf("%q, ", allowed)
	}
	const text = "bin_dirs = [%s]\ndata_dirs = [%q, %q]\nbackup_dirs = [%[2]q]\n" +
		"key_files = [%[2]q]\ncommands = [%[2]q]\n"
	return os.WriteFile(HostFile(dir), fmt.Appendf(nil, text, binDirs, os.TempDir(), testenv.DiskRoot), 0o644)
}

// Dir returns the directory that contains all files of a node.
func (c *Cluster) Dir(node string) string { return filepath.Join(c.dir, node) }

// DataDir returns a node's PostgreSQL data directory: the default, or the one set by SetDataDir.
func (c *Cluster) DataDir(node string) string {
	return cmp.Or(c.dataDirs[node], filepath.Join(c.StateDir(node), "postgres"))
}

// SetDataDir records that the spec gives a node another data_dir.
func (c *Cluster) SetDataDir(node, dir string) { c.dataDirs[node] = dir }

// StateDir returns ramd's --data-dir.
func (c *Cluster) StateDir(node string) string { return filepath.Join(c.Dir(node), "state") }

// SpecFile returns the path of the spec with which a node's ramd starts.
func (c *Cluster) SpecFile(node string) string { return filepath.Join(c.Dir(node), "cluster.hcl") }

// LogFile returns the path of the log of a node's ramd.
func (c *Cluster) LogFile(node string) string { return filepath.Join(c.Dir(node), "ramd.log") }

// TokenFile returns the path of a node's admin token.
func (c *Cluster) TokenFile(node string) string {
	return filepath.Join(c.StateDir(node), "admin.token")
}

// Host returns the IP address of a node, allocating one on first use.
func (c *Cluster) Host(node string) string {
	if !slices.Contains(c.hosts, node) {
		c.hosts = append(c.hosts, node)
	}
	return c.network.Addr(node)
}

// MoveHost assigns a new address to a node.
func (c *Cluster) MoveHost(node string) {
	c.hosts[slices.Index(c.hosts, node)] += " (previous address)"
	c.hosts = append(c.hosts, node)
}

// Addr returns the host:port of a node's API.
func (c *Cluster) Addr(node string) string { return c.Host(node) + ":8080" }

var hostName = regexp.MustCompile(`"@([a-z0-9_-]+)"`)

// Text returns spec with each "@name" replaced by that node's address.
func (c *Cluster) Text(spec string) string {
	spec = c.inherited.Replace(spec)
	return hostName.ReplaceAllStringFunc(spec, func(s string) string {
		return `"` + c.Host(strings.Trim(s, `"@`)) + `"`
	})
}

// SetSpec sets the spec that Start writes for nodes without a spec file.
func (c *Cluster) SetSpec(spec string) { c.spec = c.Text(spec) }

// WriteSpec writes the spec file of one node.
func (c *Cluster) WriteSpec(node, spec string) {
	c.t.Helper()
	c.must(os.MkdirAll(c.Dir(node), 0o755))
	c.must(os.WriteFile(c.SpecFile(node), []byte(c.Text(spec)), 0o644))
}

func (c *Cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// Start starts the ramd of each node with its spec file. It does not wait for readiness.
func (c *Cluster) Start(names ...string) {
	c.t.Helper()
	for _, name := range names {
		c.StartWith(name, c.flags[name]...)
	}
}

// SetFlags sets additional flags for subsequent starts of a node's ramd.
func (c *Cluster) SetFlags(node string, flags ...string) { c.flags[node] = flags }

// StartWith starts a node's ramd with additional flags. With --config or --git-url, the spec file is not used.
func (c *Cluster) StartWith(name string, flags ...string) {
	c.t.Helper()
	if c.nodes[name].runs() {
		c.t.Fatalf("ramd of node %s is already running", name)
	}
	c.must(os.MkdirAll(c.Dir(name), 0o755))
	if _, err := os.Stat(c.SpecFile(name)); errors.Is(err, os.ErrNotExist) {
		c.WriteSpec(name, c.spec)
	}
	args := []string{"start", "--data-dir", c.StateDir(name)}
	if slices.Contains(flags, "--git-url") {
		args = append(args, "--node", name)
	} else if !slices.Contains(flags, "--config") {
		args = append(args, "--spec", c.SpecFile(name), "--node", name)
	}
	cmd := c.ramd(name, append(args, flags...)...)
	log, err := os.OpenFile(c.LogFile(name), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	c.must(err)
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	n := &node{name: name, cmd: cmd, ended: make(chan struct{})}
	c.must(c.network.Start(name, cmd))
	c.nodes[name] = n
	go func() {
		n.err = cmd.Wait()
		close(n.ended)
	}()
}

// ramd returns a command that runs a hard link to ramd in the node's directory, so that the guards of different nodes
// can be distinguished.
func (c *Cluster) ramd(name string, args ...string) *exec.Cmd {
	c.t.Helper()
	program := filepath.Join(c.Dir(name), "ramd")
	if _, err := os.Stat(program); err != nil {
		c.must(os.MkdirAll(c.Dir(name), 0o755))
		c.must(os.Link(filepath.Join(c.programs, "ramd"), program))
	}
	cmd := exec.Command(program, args...)
	cmd.Env = append(Environment("GORACE=halt_on_error=0 atexit_sleep_ms=0"), c.env...)
	// Linux may divide the processors equally among sessions; see "autogroup" in sched(7). In the session of the tests,
	// all ramds and compilers together would get as much as one process of PostgreSQL, and probes would time out.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	return cmd
}

// Environment returns the test's environment without the variables that affect ram or PostgreSQL, plus add.
func Environment(add ...string) []string {
	env := slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, "RAM_") || strings.HasPrefix(v, "RAMD_") || strings.HasPrefix(v, "PG") ||
			strings.HasPrefix(v, "GOGC=")
	})
	return append(env, add...)
}

// Ramd runs a ramd subcommand, such as "info", on a node's state directory.
func (c *Cluster) Ramd(name string, args ...string) Result {
	c.t.Helper()
	return run(c.ramd(name, append(args, "--data-dir", c.StateDir(name))...), c.starter(name), 0)
}

// starter returns a function that starts commands on the host of a node.
func (c *Cluster) starter(node string) func(*exec.Cmd) error {
	return func(cmd *exec.Cmd) error { return c.network.Start(node, cmd) }
}

// Running returns the sorted names of the nodes whose ramd is running.
func (c *Cluster) Running() []string {
	var names []string
	for name, n := range c.nodes {
		if n.runs() {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// Kill9 kills the ramd of each node with SIGKILL. PostgreSQL keeps running.
func (c *Cluster) Kill9(names ...string) {
	c.t.Helper()
	c.Signal(syscall.SIGKILL, names...)
}

// Stop stops the ramd of each node with SIGTERM. PostgreSQL keeps running.
func (c *Cluster) Stop(names ...string) {
	c.t.Helper()
	c.Signal(syscall.SIGTERM, names...)
	for _, name := range names {
		if err := c.nodes[name].err; err != nil {
			c.t.Errorf("stop ramd of node %s: %v", name, err)
		}
	}
}

// Signal sends a signal to the ramd of each node, and waits until they have exited.
func (c *Cluster) Signal(sig syscall.Signal, names ...string) {
	c.t.Helper()
	c.BeginSignal(sig, names...)
	for _, name := range names {
		c.AwaitExit(name)
	}
}

// BeginSignal is like Signal, but does not wait.
func (c *Cluster) BeginSignal(sig syscall.Signal, names ...string) {
	c.t.Helper()
	for _, name := range names {
		n := c.nodes[name]
		if !n.runs() {
			c.t.Fatalf("ramd of node %s is not running\n%s", name, c.tails(name))
		}
		n.exitExpected = true
		_ = n.cmd.Process.Signal(sig)
	}
}

// StopPostgres runs ramd stop --postgres on a node.
func (c *Cluster) StopPostgres(name string) Result {
	c.t.Helper()
	c.nodes[name].exitExpected = true
	r := c.Ramd(name, "stop", "--postgres")
	if r.Code == 0 {
		c.AwaitExit(name)
	}
	return r
}

// AwaitExit waits for a node's ramd to exit, and returns its exit code.
func (c *Cluster) AwaitExit(name string) int {
	c.t.Helper()
	n := c.nodes[name]
	n.exitExpected = true
	select {
	case <-n.ended:
	case <-time.After(Timeout):
		c.t.Fatalf("ramd of node %s did not exit\n%s", name, c.goroutines(n))
	}
	return n.cmd.ProcessState.ExitCode()
}

// goroutines aborts a hung ramd and returns its goroutine dump.
func (c *Cluster) goroutines(n *node) string {
	_ = n.cmd.Process.Signal(syscall.SIGABRT)
	select {
	case <-n.ended:
	case <-time.After(10 * time.Second):
		_ = n.cmd.Process.Kill()
		<-n.ended
	}
	return Tail(c.LogFile(n.name), 200)
}

func (c *Cluster) context(timeout time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), timeout)
}

// NewHealthy starts a cluster, applies the spec, and checks that the cluster is healthy. Its primary is the first node.
func NewHealthy(t testing.TB, s Spec) *Cluster {
	t.Helper()
	c := New(t, s.String())
	c.Start(s.Nodes...)
	c.Apply("")
	c.CheckHealthy()
	return c
}
