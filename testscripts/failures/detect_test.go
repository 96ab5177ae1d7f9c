package failures

import (
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

func TestRaftUsesChangedDetectTimeout(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	s := cluster.ThreeNodes
	notifyBlock := "notify \"page\" {\n  command = [\"" + daemonizingCommand(t) + "\"]\n  events  = [\"all\"]\n}\n"
	s.Cluster = notifyBlock
	c := cluster.NewHealthy(t, s.WithDefaults())
	primary, seq := c.Primary(), c.LastEvent()
	var checks []*healthChecks
	for _, node := range s.Nodes {
		path := "/replica?lag=16MB"
		if node == primary {
			path = "/primary"
		}
		checks = append(checks, startHealthChecks(t, c, node, path))
	}
	s.UseDefaults, s.Cluster = true, "failover {\n  detect = \"1s\"\n  lease = \"9s\"\n}\n"+notifyBlock
	c.Apply(s.String())

	const reopened = "failover.detect has changed: reopening Raft with new timeouts"
	for _, node := range s.Nodes {
		c.Until("node "+node+" has reopened Raft", func() bool {
			_, since, _ := strings.Cut(c.Log(node), reopened)
			return strings.Contains(since, "is the raft leader now")
		})
	}
	c.AwaitConverged()
	for _, h := range checks {
		h.end()
	}
	c.Kill9("a") // ramd must restart with the timeouts in the cluster state, not those in its old spec file
	c.Start("a")
	c.CheckHealthy()
	if n := strings.Count(c.Log("a"), reopened); n != 1 {
		t.Errorf("node a has reopened Raft %d times, want once", n)
	}
	if now := c.Primary(); now != primary {
		t.Errorf("the primary was %s and is %s", primary, now)
	}
	for _, e := range c.Since(seq) {
		if e.Kind == state.EventFailover || e.Kind == state.EventPrimary {
			t.Errorf("event %+v", e)
		}
	}
}

// daemonizingCommand returns a command for a notify block. The command starts a background process in a new session,
// and that process keeps the command's output open until the test's files are removed.
func daemonizingCommand(t *testing.T) string {
	dir := testenv.TempDir(t)
	program := filepath.Join(dir, "page")
	const script = `#!/bin/sh
setsid -f sh -c 'while [ -e "$0" ]; do sleep 0.2; done' "$0"
`
	if err := testenv.WriteProgram(program, []byte(script)); err != nil {
		t.Fatal(err)
	}
	return program
}

// healthChecks polls a health check endpoint, as a load balancer does.
type healthChecks struct {
	t        *testing.T
	endpoint string
	stop     chan struct{}
	results  chan map[string]int // counts by status; sent once, after the last check
}

// startHealthChecks polls a node until end is called or the test ends.
func startHealthChecks(t *testing.T, c *cluster.Cluster, node, path string) *healthChecks {
	h := &healthChecks{t: t, endpoint: node + path, stop: make(chan struct{}), results: make(chan map[string]int, 1)}
	url := "http://" + c.Addr(node) + path
	go func() {
		responses := map[string]int{}
		var lastPassed time.Time // when the last successful check was sent
		for {
			select {
			case <-h.stop:
				h.results <- responses
				return
			case <-t.Context().Done():
				return
			case <-time.After(10 * time.Millisecond):
			}
			sent := time.Now()
			response, err := http.Get(url)
			if err != nil {
				responses[err.Error()]++
				continue
			}
			response.Body.Close()
			switch {
			case response.StatusCode == http.StatusOK:
				lastPassed = sent
			case !lastPassed.IsZero() && time.Since(lastPassed) >= checkHoldLimit:
				continue
			}
			responses[response.Status]++
		}
	}()
	return h
}

// checkHoldLimit is how long ramd holds health checks while it reopens Raft. A busy machine can need longer.
const checkHoldLimit = 2 * time.Second

// end stops the checks. None may have failed before checkHoldLimit, because a load balancer closes a server's sessions
// when a check fails.
func (h *healthChecks) end() {
	h.t.Helper()
	close(h.stop)
	if responses := <-h.results; responses["200 OK"] == 0 || len(responses) > 1 {
		h.t.Errorf("the health checks %s returned %v", h.endpoint, responses)
	}
}
