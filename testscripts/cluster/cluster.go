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
)

// Patience is how long the helpers wait for what must happen. It says nothing
// about how fast things are: the machine may be busy with anything.
const Patience = 3 * time.Minute

// Cluster is the ramd processes of one test, their PostgreSQL servers and their
// files. Its methods are called from the test's goroutine, and fail the test.
type Cluster struct {
	t     testing.TB
	dir   string
	block block
	hosts []string // names of nodes in the order of their addresses
	spec  string   // what Start gives to nodes that have no file yet
	nodes map[string]*node
	http  *http.Client
	rows  int      // written by Write
	env   []string // of every ramd, beside that of the tests
	// inherited replaces the placeholders in specs.
	inherited *strings.Replacer
	// programs is the directory of ramd and ramctrl.
	programs string
	// release gives up the lock on dir.
	release func()

	network     Network
	remote      bool                // network is that of NewOn
	credentials *Credentials        // cached if remote
	dataDirs    map[string]string   // of SetDataDir
	flags       map[string][]string // of SetFlags
}

// node is one host: what is there of it stays when its ramd is gone.
type node struct {
	name string
	cmd  *exec.Cmd // nil before the first start
	// ended is closed when cmd has been waited for; err is set before.
	ended chan struct{}
	err   error
	// meant is set when the end of the process was asked for.
	meant bool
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

// New makes a cluster that starts with the spec; no process runs yet. It waits
// for its turn.
func New(t testing.TB, spec string) *Cluster {
	t.Helper()
	needs(t)
	shared.turn <- struct{}{}
	t.Cleanup(func() { <-shared.turn })
	return start(t, spec)
}

// NewIdle is New for a test that mostly waits for the time to pass, beside those whose
// turn it is.
func NewIdle(t testing.TB, spec string) *Cluster {
	t.Helper()
	needs(t)
	return start(t, spec)
}

// skipIfShort skips a test under -short, unless it is one of the main paths.
func skipIfShort(t testing.TB) {
	t.Helper()
	if testing.Short() && !strings.HasPrefix(t.Name(), "TestMainPath") {
		t.Skip("integration test")
	}
}

func needs(t testing.TB) {
	t.Helper()
	skipIfShort(t)
	if _, err := postgres(); err != nil {
		t.Fatal(err)
	}
	if err := prepare(); err != nil {
		t.Fatal(err)
	}
}

func start(t testing.TB, spec string) *Cluster {
	t.Helper()
	c := &Cluster{t: t, nodes: map[string]*node{}, http: &http.Client{Transport: &http.Transport{}}}
	c.inherited, c.programs = inherit(spec), shared.dir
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

// HostFile is the file in a directory that AllowFiles writes.
func HostFile(dir string) string { return filepath.Join(dir, "host.hcl") }

// AllowFiles writes what a spec may ask of the hosts: the files of tests are in no usual place.
func AllowFiles(dir string) error {
	const text = "bin_dirs = [%q]\ndata_dirs = [%q]\nbackup_dirs = [%[2]q]\nkey_files = [%[2]q]\ncommands = [%[2]q]\n"
	return os.WriteFile(HostFile(dir), fmt.Appendf(nil, text, cmp.Or(binDir(), "/usr"), os.TempDir()), 0o644)
}

// Dir is everything of a node: ramd's data directory, with its PostgreSQL in it.
func (c *Cluster) Dir(node string) string { return filepath.Join(c.dir, node) }

// DataDir is PostgreSQL's data directory: the default one, or that of SetDataDir.
func (c *Cluster) DataDir(node string) string {
	return cmp.Or(c.dataDirs[node], filepath.Join(c.StateDir(node), "postgres"))
}

// SetDataDir records that the spec gives a node another data_dir.
func (c *Cluster) SetDataDir(node, dir string) { c.dataDirs[node] = dir }

// StateDir is ramd's --data-dir.
func (c *Cluster) StateDir(node string) string { return filepath.Join(c.Dir(node), "state") }

// SpecFile is the spec that the node's ramd is started with.
func (c *Cluster) SpecFile(node string) string { return filepath.Join(c.Dir(node), "cluster.hcl") }

// LogFile is what the node's ramd has written.
func (c *Cluster) LogFile(node string) string { return filepath.Join(c.Dir(node), "ramd.log") }

// TokenFile is the admin token as a node has it.
func (c *Cluster) TokenFile(node string) string {
	return filepath.Join(c.StateDir(node), "admin.token")
}

// Host is the address of a node, Addr that of its API.
func (c *Cluster) Host(node string) string {
	if !slices.Contains(c.hosts, node) {
		c.hosts = append(c.hosts, node)
	}
	return c.network.Addr(node)
}

// MoveHost gives a node another address from now on.
func (c *Cluster) MoveHost(node string) {
	c.hosts[slices.Index(c.hosts, node)] += " (former address)"
	c.hosts = append(c.hosts, node)
}

// Addr is the host:port of a node's API.
func (c *Cluster) Addr(node string) string { return c.Host(node) + ":8080" }

var hostName = regexp.MustCompile(`"@([a-z0-9_-]+)"`)

// Text is a spec with addresses in the place of "@name".
func (c *Cluster) Text(spec string) string {
	spec = c.inherited.Replace(spec)
	return hostName.ReplaceAllStringFunc(spec, func(s string) string {
		return `"` + c.Host(strings.Trim(s, `"@`)) + `"`
	})
}

// SetSpec makes a spec the one that Start writes for nodes without a file.
func (c *Cluster) SetSpec(spec string) { c.spec = c.Text(spec) }

// WriteSpec writes the spec file of one node.
func (c *Cluster) WriteSpec(node, spec string) {
	c.t.Helper()
	c.must(os.MkdirAll(c.Dir(node), 0o755))
	c.must(os.WriteFile(c.SpecFile(node), []byte(c.Text(spec)), 0o644))
}

// must fails the test on an error.
func (c *Cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// Start starts the ramd of each node with its spec file; it does not wait for
// anything.
func (c *Cluster) Start(names ...string) {
	c.t.Helper()
	for _, name := range names {
		c.StartWith(name, c.flags[name]...)
	}
}

// SetFlags sets further flags with which Start starts the ramd of a node from now on.
func (c *Cluster) SetFlags(node string, flags ...string) { c.flags[node] = flags }

// StartWith starts the ramd of one node with further flags. With --config, its spec file is not used.
func (c *Cluster) StartWith(name string, flags ...string) {
	c.t.Helper()
	if c.nodes[name].runs() {
		c.t.Fatalf("ramd of node %s runs already", name)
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

// ramd is a command of a node's own ramd: a name of the program in the node's
// directory, so that the guards that it starts can be told from those of others.
func (c *Cluster) ramd(name string, args ...string) *exec.Cmd {
	c.t.Helper()
	program := filepath.Join(c.Dir(name), "ramd")
	if _, err := os.Stat(program); err != nil {
		c.must(os.MkdirAll(c.Dir(name), 0o755))
		c.must(os.Link(filepath.Join(c.programs, "ramd"), program))
	}
	cmd := exec.Command(program, args...)
	cmd.Env = append(Environment("GORACE=halt_on_error=0 atexit_sleep_ms=0"), c.env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	return cmd
}

// Environment is that of the tests without what would change how ram behaves.
func Environment(add ...string) []string {
	env := slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, "RAM_") || strings.HasPrefix(v, "RAMD_") || strings.HasPrefix(v, "PG") || strings.HasPrefix(v, "GOGC=")
	})
	return append(env, add...)
}

// Ramd runs another command of a node's ramd, such as "info", on its data
// directory, and returns what it printed.
func (c *Cluster) Ramd(name string, args ...string) Result {
	c.t.Helper()
	return run(c.ramd(name, append(args, "--data-dir", c.StateDir(name))...), c.starter(name), 0)
}

// starter returns a function that starts commands on the host of a node.
func (c *Cluster) starter(node string) func(*exec.Cmd) error {
	return func(cmd *exec.Cmd) error { return c.network.Start(node, cmd) }
}

// Running are the nodes whose ramd runs, sorted.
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

// Kill9 kills the ramd of each node with SIGKILL. PostgreSQL goes on.
func (c *Cluster) Kill9(names ...string) {
	c.t.Helper()
	c.signal(syscall.SIGKILL, names...)
}

// Stop ends the ramd of each node with SIGTERM. PostgreSQL goes on.
func (c *Cluster) Stop(names ...string) {
	c.t.Helper()
	c.signal(syscall.SIGTERM, names...)
	for _, name := range names {
		if err := c.nodes[name].err; err != nil {
			c.t.Errorf("ramd of node %s, asked to end: %v", name, err)
		}
	}
}

func (c *Cluster) signal(sig syscall.Signal, names ...string) {
	c.t.Helper()
	for _, name := range names {
		n := c.nodes[name]
		if !n.runs() {
			c.t.Fatalf("ramd of node %s does not run\n%s", name, c.tails(name))
		}
		n.meant = true
		_ = n.cmd.Process.Signal(sig)
	}
	for _, name := range names {
		c.AwaitEnd(name)
	}
}

// StopPostgres runs ramd stop --postgres on a node.
func (c *Cluster) StopPostgres(name string) Result {
	c.t.Helper()
	c.nodes[name].meant = true
	r := c.Ramd(name, "stop", "--postgres")
	if r.Code == 0 {
		c.AwaitEnd(name)
	}
	return r
}

// AwaitEnd waits until the ramd of a node has ended, and returns its exit code.
func (c *Cluster) AwaitEnd(name string) int {
	c.t.Helper()
	n := c.nodes[name]
	n.meant = true
	select {
	case <-n.ended:
	case <-time.After(Patience):
		c.t.Fatalf("ramd of node %s does not end\n%s", name, c.goroutines(n))
	}
	return n.cmd.ProcessState.ExitCode()
}

// goroutines has a ramd that hangs write where it hangs, and ends it.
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

// Until waits for a claim to become true, and fails the test with a picture of
// the cluster when it does not.
func (c *Cluster) Until(claim string, timeout time.Duration, holds func() bool) {
	c.t.Helper()
	deadline := time.Now().Add(timeout)
	for !holds() {
		if time.Now().After(deadline) {
			c.t.Fatalf("not within %s: %s\n%s", timeout, claim, c.Picture())
		}
		time.Sleep(50 * time.Millisecond)
	}
}

func (c *Cluster) context(timeout time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), timeout)
}
