package failures

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/notify"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

func TestRollingRestartContinuesWithoutALostHost(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	nodes := []string{"a", "b", "c", "d"}
	s := cluster.Spec{Nodes: nodes}
	c := cluster.NewHealthy(t, s.WithFailover())
	before := c.StartedAt("a", "c", "d")
	seq := c.LastEvent()
	s.Parameters = "max_files_per_process = 900"
	c.KillTree("b") // the first to restart; a restart is too quick to interrupt
	c.Apply(s.String(), "--detach")
	c.Await("status reports that node b blocks the other restarts",
		cluster.Blocked("node b blocks the restart of node c and node d and node a", "remove it from the spec"))
	c.AwaitEvent(seq, "done: restart PostgreSQL on node a")
	if diff := cmp.Diff([]string{"c", "d", "a"}, cluster.Restarted(before, c.StartedAt("a", "c", "d"))); diff != "" {
		t.Errorf("servers that restarted without b, in order (-want +got):\n%s", diff)
	}
	c.Start("b")
	c.CheckHealthy()
	if got := c.Query("b", "SHOW max_files_per_process")[0]; got != "900" {
		t.Errorf("node b restarted with max_files_per_process = %s, want 900", got)
	}
}

func TestBlockedWritesAreReportedEverywhere(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	var reported strings.Builder // guarded by mu
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var m notify.Message
		if err := json.NewDecoder(r.Body).Decode(&m); err != nil {
			t.Error(err)
		}
		mu.Lock()
		defer mu.Unlock()
		reported.WriteString(m.Text + "\n")
	}))
	t.Cleanup(receiver.Close)
	isNotified := func(what string) func() bool {
		return func() bool {
			mu.Lock()
			defer mu.Unlock()
			return strings.Contains(reported.String(), what)
		}
	}
	c := cluster.NewHealthy(t, cluster.Spec{
		AutoFailover: true,
		Nodes:        []string{"a", "b", "w"}, Witnesses: []string{"w"},
		Cluster: "notify \"page\" {\n  url = \"" + receiver.URL + "\"\n}\n",
	})
	const waits = "WRITES WAIT: commits need standby b, which is not replicating"
	seq := c.LastEvent()
	c.KillTree("b")
	c.Await("status reports the blocked writes", func(status.Status) error { return c.Health().FailedWith(waits) })
	if heading, _, _ := strings.Cut(c.CtlOK("status"), "\n"); !strings.Contains(heading, waits) {
		t.Errorf("the headline of ramctrl status is %q", heading)
	}
	c.AwaitEvent(seq, waits)
	c.Until("a notify block with the default events reports the start", isNotified(waits))
	// MoveLeader would kill a second voter. A leader on the primary's host hands over by itself.
	c.Until("the witness is the Raft leader", func() bool { return c.Leader() == "w" })
	c.Start("b")
	c.AwaitEvent(seq, "resolved: "+waits)
	c.Until("a notify block with the default events reports the end", isNotified("resolved: "+waits))
	c.CheckHealthy()
	var events int
	for _, e := range c.Since(seq) {
		if strings.HasPrefix(e.Message, "WRITES WAIT") {
			events++
		}
	}
	if events != 1 {
		t.Errorf("%d events report blocked writes, want 1", events)
	}
}
