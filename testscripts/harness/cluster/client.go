package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

// Result is the exit code and output of a command. Code is -1 if the command could not start or was killed.
type Result struct {
	Code           int
	Stdout, Stderr string
}

// String formats the result for failure messages.
func (r Result) String() string {
	return fmt.Sprintf("exit code %d\n%s%s", r.Code, r.Stdout, r.Stderr)
}

// run starts cmd with the function start and waits for it. It kills the command after timeout, unless timeout is zero.
func run(cmd *exec.Cmd, start func(*exec.Cmd) error, timeout time.Duration) Result {
	var stdout, stderr bytes.Buffer
	cmd.Stdin, cmd.Stdout, cmd.Stderr = bytes.NewReader(nil), &stdout, &stderr
	err := start(cmd)
	if err == nil {
		if timeout > 0 {
			defer time.AfterFunc(timeout, func() { _ = cmd.Process.Kill() }).Stop()
		}
		err = cmd.Wait()
	}
	r := Result{Stdout: stdout.String(), Stderr: stderr.String()}
	var exit *exec.ExitError
	switch {
	case errors.As(err, &exit):
		r.Code = exit.ExitCode()
	case err != nil:
		r.Code, r.Stderr = -1, err.Error()
	}
	return r
}

// Run runs a command on a node's host, and returns its result.
func (c *Cluster) Run(node string, cmd *exec.Cmd) Result { return run(cmd, c.starter(node), 0) }

// Ctl runs ramctrl with the admin token and the addresses of the running nodes, or of all nodes if none is running.
func (c *Cluster) Ctl(args ...string) Result {
	c.t.Helper()
	return c.CtlAt(c.Running(), args...)
}

// CtlAt is like Ctl, but uses the addresses of the given nodes.
func (c *Cluster) CtlAt(nodes []string, args ...string) Result {
	c.t.Helper()
	return c.ctl(nodes, c.Token(), args)
}

// CtlAs is like Ctl, but uses the given token.
func (c *Cluster) CtlAs(token string, args ...string) Result {
	c.t.Helper()
	return c.ctl(c.Running(), token, args)
}

// CtlFor is like Ctl, but kills the command after timeout.
func (c *Cluster) CtlFor(timeout time.Duration, args ...string) Result {
	return run(c.ctlCommand(c.Running(), c.Token(), args), c.network.StartClient, timeout)
}

// CtlIn runs ramctrl in a directory, as on a workstation: it gets no address and no token, except through env.
func (c *Cluster) CtlIn(dir string, env []string, args ...string) Result {
	cmd := exec.Command(filepath.Join(c.programs, "ramctrl"), args...)
	cmd.Dir, cmd.Env = dir, Environment(env...)
	return run(cmd, c.network.StartClient, 0)
}

// CtlEnv returns the environment in which Ctl runs ramctrl.
func (c *Cluster) CtlEnv() []string { return c.ctlCommand(c.Running(), c.Token(), nil).Env }

func (c *Cluster) ctl(nodes []string, token string, args []string) Result {
	var timeout time.Duration
	if c.remote {
		timeout = c.Timeout()
	}
	return run(c.ctlCommand(nodes, token, args), c.network.StartClient, timeout)
}

func (c *Cluster) ctlCommand(nodes []string, token string, args []string) *exec.Cmd {
	if len(nodes) == 0 {
		nodes = c.hosts
	}
	addrs := make([]string, len(nodes))
	for i, name := range nodes {
		addrs[i] = c.Addr(name)
	}
	cmd := exec.Command(filepath.Join(c.programs, "ramctrl"), args...)
	cmd.Dir = c.dir
	cmd.Env = Environment("RAM_ADDR="+strings.Join(addrs, ","), "RAM_TOKEN="+token, "NO_COLOR=1",
		"XDG_CONFIG_HOME="+filepath.Join(c.dir, "config")) // ramctrl saves the CA's certificate there
	return cmd
}

// Token returns the admin token from the first node that has one, or "" if none does.
func (c *Cluster) Token() string {
	for _, name := range c.hosts {
		if b, err := os.ReadFile(c.TokenFile(name)); err == nil {
			return strings.TrimSpace(string(b))
		}
	}
	return ""
}

// ApplyFile writes spec to a file for ramctrl and returns its path. An empty spec means the one last set.
func (c *Cluster) ApplyFile(spec string) string {
	c.t.Helper()
	if spec != "" {
		c.SetSpec(spec)
	}
	path := filepath.Join(c.dir, "apply.hcl")
	c.must(os.WriteFile(path, []byte(c.spec), 0o644))
	return path
}

// Apply waits for the cluster to form, applies spec, and follows the run to completion. An empty spec means the one
// last set.
func (c *Cluster) Apply(spec string, flags ...string) Result {
	c.t.Helper()
	c.AwaitFormed()
	r := c.TryApply(spec, flags...)
	if r.Code != 0 {
		c.t.Fatalf("apply: %s\n%s", r, c.Dump())
	}
	return r
}

// TryApply runs "ramctrl apply" once and returns the result without checking it.
func (c *Cluster) TryApply(spec string, flags ...string) Result {
	c.t.Helper()
	return c.Ctl(append([]string{"apply", c.ApplyFile(spec), "--auto-approve"}, flags...)...)
}

// Plan returns the plan for spec. An empty spec means the one last set.
func (c *Cluster) Plan(spec string) planner.Plan {
	c.t.Helper()
	r := c.Ctl("plan", c.ApplyFile(spec), "-o", "json")
	var p planner.Plan
	if err := json.Unmarshal([]byte(r.Stdout), &p); err != nil {
		c.t.Fatalf("plan: %s\n%s", r, c.Dump())
	}
	return p
}

// Get requests an API path, such as "/status", from one node with the admin token. See RequestAs.
func (c *Cluster) Get(node, path string, out any) error {
	return c.RequestAs(c.Token(), node, http.MethodGet, path, nil, out)
}

// RequestAs sends an API request with the given token and a JSON body. If the request is unsuccessful, the error
// contains the HTTP status and message. Like ramctrl, it retries a request that had no effect because the Raft leader
// was changing.
func (c *Cluster) RequestAs(token, node, method, path string, in, out any) error {
	ctx, cancel := c.context(15 * time.Second)
	defer cancel()
	for {
		err := Request(ctx, c.http, token, method, c.apiURL(node, path), in, out)
		if err == nil || !strings.HasPrefix(err.Error(), "421 ") || !clock.Sleep(ctx, 100*time.Millisecond) {
			return err
		}
	}
}

func (c *Cluster) apiURL(node, path string) string {
	if c.remote {
		return "https://" + c.Addr(node) + "/api/v1" + path
	}
	return "http://" + c.Addr(node) + "/api/v1" + path
}

// getAny is like Get, but tries the running nodes until one succeeds.
func (c *Cluster) getAny(path string, out any) error {
	nodes := c.Running()
	if c.remote {
		// Do not wait for the timeout of a node that is partitioned or frozen.
		if _, node := c.bestStatus(); node != "" {
			nodes = append([]string{node}, nodes...)
		}
	}
	err := errors.New("no ramd is running")
	for _, name := range nodes {
		if err = c.Get(name, path, out); err == nil {
			break
		}
	}
	return err
}

// Request sends in as JSON to a ramd's API, and decodes the response's data into out unless out is nil. It returns an
// error if the request fails or the response does not report success.
func Request(ctx context.Context, client *http.Client, token, method, url string, in, out any) error {
	body, err := json.Marshal(in)
	if err != nil {
		return err
	}
	r, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	w, err := client.Do(r)
	if err != nil {
		return err
	}
	defer w.Body.Close()
	var envelope struct {
		Success bool            `json:"success"`
		Data    json.RawMessage `json:"data"`
		Message string          `json:"message"`
	}
	text, err := io.ReadAll(w.Body) // read to EOF, so that the connection is reused
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, &envelope); err != nil {
		return fmt.Errorf("%s: %w", w.Status, err)
	}
	if !envelope.Success {
		return fmt.Errorf("%s: %s", w.Status, envelope.Message)
	}
	if out == nil {
		return nil
	}
	return json.Unmarshal(envelope.Data, out)
}

// Status returns the cluster status from a running node, or false if none responds. A cluster created by NewOn prefers
// a node that has a quorum.
func (c *Cluster) Status() (status.Status, bool) {
	if c.remote {
		s, node := c.bestStatus()
		return s, node != ""
	}
	for _, name := range c.Running() {
		if s, err := c.StatusOf(name); err == nil {
			return s, true
		}
	}
	return status.Status{}, false
}

// bestStatus queries all running nodes concurrently. It returns the first status with a quorum, or else any status,
// and the node that sent it. The node is empty if none responds within two seconds.
func (c *Cluster) bestStatus() (s status.Status, node string) {
	type response struct {
		status status.Status
		node   string // empty on failure
	}
	running, token := c.Running(), c.Token()
	responses := make(chan response, len(running))
	for _, name := range running {
		url := c.apiURL(name, "/status")
		go func() {
			// Slower requests are not canceled when the first one succeeds, so that their connections are reused.
			ctx, cancel := c.context(2 * time.Second)
			defer cancel()
			var r response
			if Request(ctx, c.http, token, http.MethodGet, url, nil, &r.status) == nil {
				r.node = name
			}
			responses <- r
		}()
	}
	for range running {
		switch r := <-responses; {
		case r.node == "":
		case r.status.Raft.HasQuorum:
			return r.status, r.node
		case node == "":
			s, node = r.status, r.node
		}
	}
	return s, node
}

// StatusOf returns the cluster status reported by one node, or an error if the request fails.
func (c *Cluster) StatusOf(node string) (status.Status, error) {
	var s status.Status
	err := c.Get(node, "/status", &s)
	return s, err
}

// Events returns the events retained in the cluster state, oldest first, or nil if no node responds.
func (c *Cluster) Events() []state.Event {
	events, _ := c.events()
	return events
}

// awaitEvents is like Events, but waits until a node responds.
func (c *Cluster) awaitEvents() (events []state.Event) {
	c.t.Helper()
	c.Until("a node returns the events", func() bool {
		var err error
		events, err = c.events()
		return err == nil
	})
	return events
}

func (c *Cluster) events() ([]state.Event, error) {
	var response struct {
		Events []state.Event `json:"events"`
	}
	err := c.getAny("/events?limit=1000", &response)
	return response.Events, err
}

// Runs returns the runs, oldest first, or nil if no node responds.
func (c *Cluster) Runs() []state.Run {
	var runs []state.Run
	_ = c.getAny("/runs", &runs)
	return runs
}

// Jobs returns the operations that run backup jobs, oldest first.
func (c *Cluster) Jobs() []state.Operation {
	c.t.Helper()
	var all []state.Operation
	c.Until("a node returns the list of operations", func() bool { return c.getAny("/operations", &all) == nil })
	return slices.DeleteFunc(all, func(op state.Operation) bool { return op.Job == nil })
}

// Leader waits for a Raft leader and returns its name.
func (c *Cluster) Leader() string {
	c.t.Helper()
	var leader string
	c.Await("a running node is the Raft leader", func(s status.Status) error {
		if s.Raft.Leader == "" || !c.nodes[s.Raft.Leader].runs() {
			return fmt.Errorf("the leader is %q", s.Raft.Leader)
		}
		leader = s.Raft.Leader
		return nil
	})
	return leader
}

// MoveLeader makes a node the Raft leader by killing the current leader's ramd until that node is elected. All killed
// ramds are running again when it returns.
func (c *Cluster) MoveLeader(to string) {
	c.t.Helper()
	for range 30 {
		leader := c.Leader()
		if leader == to {
			return
		}
		c.ReplaceLeader(leader)
		c.AwaitConverged()
	}
	c.t.Fatalf("node %s did not become the Raft leader\n%s", to, c.Dump())
}

// ReplaceLeader kills the ramd of the Raft leader, waits until another node is elected, and starts that ramd again.
func (c *Cluster) ReplaceLeader(leader string) {
	c.t.Helper()
	c.Kill9(leader)
	c.Await("another node is the Raft leader", func(s status.Status) error {
		if s.Raft.Leader == "" || s.Raft.Leader == leader {
			return fmt.Errorf("the leader is %q", s.Raft.Leader)
		}
		return nil
	})
	c.Start(leader)
}

// CtlIn runs ramctrl in a directory, without an address or a token. It returns the exit code and the combined output.
func CtlIn(t testing.TB, dir string, args ...string) (code int, output string) {
	t.Helper()
	programs, err := Programs()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), filepath.Join(programs, "ramctrl"), args...)
	cmd.Dir, cmd.Env = dir, Environment()
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return cmd.ProcessState.ExitCode(), string(out)
}
