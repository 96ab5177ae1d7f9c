package maintenance

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

const plannedLease = 6 * time.Second

// plannedSpec returns a spec with automatic failover. connections is max_connections, so changing it restarts all
// servers.
func plannedSpec(nodes []string, connections int, restartTimeout time.Duration) cluster.Spec {
	s := cluster.Spec{
		Nodes: nodes, UseDefaults: true, Node: map[string]string{},
		Parameters: fmt.Sprintf("max_connections = %d", connections),
		Cluster: fmt.Sprintf("failover {\ndetect = \"3s\"\nlease = %q\nrestart_timeout = %q\n}", plannedLease,
			restartTimeout),
	}
	for _, name := range nodes {
		s.Node[name] = fmt.Sprintf("id = %d", name[0]-'a'+1)
	}
	return s
}

// blockStartup makes the next postmaster of a node hang until release is called. It replaces postmaster.opts, which the
// postmaster writes at startup, with a FIFO.
func blockStartup(t *testing.T, c *cluster.Cluster, name string) (release func()) {
	t.Helper()
	path := filepath.Join(c.DataDir(name), "postmaster.opts")
	if err := errors.Join(os.RemoveAll(path), syscall.Mkfifo(path, 0o600)); err != nil {
		t.Fatal(err)
	}
	c.ChownToOwner(name, path)
	return func() {
		t.Helper()
		reader, err := os.OpenFile(path, os.O_RDWR, 0)
		if errors.Is(err, os.ErrNotExist) { // pg_rewind has removed it
			return
		}
		if err := errors.Join(err, os.Remove(path)); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { reader.Close() })
	}
}

// awaitStarting waits until a node has been starting its server for some time.
func awaitStarting(c *cluster.Cluster, name string, atLeast time.Duration) {
	c.Await(fmt.Sprintf("%s has been starting for %s", name, atLeast), func(s status.Status) error {
		if a := cluster.NodeStatus(s, name).Activity; a == nil || a.Step != state.StepStart || a.For < atLeast {
			return fmt.Errorf("activity %+v, primary %q", a, s.Primary)
		}
		return nil
	})
}

// lastRunBy returns the latest run with a trigger.
func lastRunBy(c *cluster.Cluster, trigger state.Trigger) (last state.Run) {
	for _, r := range c.Runs() {
		if r.Trigger == trigger {
			last = r
		}
	}
	return last
}

func followRun(c *cluster.Cluster, trigger state.Trigger) cluster.Result {
	return c.Ctl("apply", "--follow", fmt.Sprint(lastRunBy(c, trigger).ID))
}

func TestPlannedWork(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, plannedSpec(cluster.ABC, 30, time.Hour))
	for _, part := range []struct {
		name string
		run  func(*testing.T, *cluster.Cluster)
	}{
		{"a switchover right after a restart of the primary succeeds", switchesOverAfterRestart},
		{"a restart of the primary may take longer than the lease", restartsSlowly},
		{"a host that dies during a restart is replaced", losesHostDuringRestart},
		{"a restart that is queued for a standby is canceled by its promotion", cancelsQueuedRestart},
		{"resume does not start a stale primary", resumesAfterManualPromotion},
		{"a restart that exceeds its timeout becomes a failover, which apply reports", exceedsRestartTimeout},
		{"a replaced node is retired after the new one is cloned", replacesHealthyNode},
	} {
		c.Part(part.name, func(t *testing.T) {
			part.run(t, c)
			c.CheckHealthy()
		})
	}
}

func switchesOverAfterRestart(t *testing.T, c *cluster.Cluster) {
	for i := range 4 {
		to := cluster.Except(cluster.ABC, c.AwaitConverged().Primary)[0]
		c.Apply(plannedSpec(cluster.ABC, 31+i, time.Hour).String())
		c.CtlOK("switchover", "--to", to, "--auto-approve")
		if now := c.AwaitConverged().Primary; now != to {
			t.Fatalf("the primary is %s, want %s", now, to)
		}
	}
}

func restartsSlowly(t *testing.T, c *cluster.Cluster) {
	before := c.AwaitConverged()
	release := blockStartup(t, c, before.Primary)
	c.CtlOK("restart", before.Primary, "--auto-approve", "--detach")
	awaitStarting(c, before.Primary, plannedLease+2*time.Second)
	release()
	if r := followRun(c, state.TriggerRestart); r.Code != 0 {
		t.Error(r)
	}
	if now := c.AwaitConverged(); now.Term != before.Term {
		t.Errorf("the term is %d, want %d as before", now.Term, before.Term)
	}
}

func losesHostDuringRestart(t *testing.T, c *cluster.Cluster) {
	primary, seq := c.AwaitConverged().Primary, c.LastEvent()
	release := blockStartup(t, c, primary)
	c.CtlOK("restart", primary, "--auto-approve", "--detach")
	awaitStarting(c, primary, 0)
	c.KillTree(primary)
	c.AwaitEvent(seq, "no heartbeat from node "+primary) // restart_timeout is an hour
	c.AwaitEvent(seq, "is the primary of term")
	release()
	c.Start(primary)
}

func cancelsQueuedRestart(t *testing.T, c *cluster.Cluster) {
	standbys := cluster.Except(cluster.ABC, c.AwaitConverged().Primary)
	first, queued := standbys[0], standbys[1]
	// The switchover does not need a standby of priority 0, so the restart of first can stay blocked. That keeps the
	// restart of the other standby queued.
	spec := plannedSpec(cluster.ABC, 34, time.Hour)
	spec.Node[first] += "\npriority = 0"
	c.Apply(spec.String())
	postmaster, seq := c.Postmaster(queued), c.LastEvent()
	release := blockStartup(t, c, first)
	c.CtlOK("restart", first, queued, "--auto-approve", "--detach")
	awaitStarting(c, first, 0)
	c.CtlOK("switchover", "--to", queued, "--auto-approve", "--detach")
	c.AwaitEvent(seq, "node "+queued+" is the primary of term")
	release()
	c.AwaitConverged()
	err := followRun(c, state.TriggerRestart).FailedWith("canceled, because the node has become the primary")
	if err != nil {
		t.Error(err)
	}
	if c.Postmaster(queued) != postmaster {
		t.Error("the new primary was restarted")
	}
	c.Apply(plannedSpec(cluster.ABC, 34, time.Hour).String())
}

func resumesAfterManualPromotion(t *testing.T, c *cluster.Cluster) {
	stale := c.AwaitConverged().Primary
	promoted := cluster.Except(cluster.ABC, stale)[0]
	c.CtlOK("pause")
	c.PgCtl(stale, "stop", "-m", "fast")
	c.PgCtl(promoted, "promote")
	c.Exec(promoted, "DO $$ BEGIN SET synchronous_commit = local; CREATE TABLE after_promotion AS SELECT 1 AS n; END $$")
	err := c.RequestAs(c.Token(), stale, http.MethodPost, "/resume", struct{}{}, nil)
	if err == nil || !strings.Contains(err.Error(), "stays paused") {
		t.Fatalf("POST /resume: %v", err)
	}
	r := c.Ctl("resume")
	t.Log(r)
	if err := errors.Join(r.FailedWith("resume --primary "+stale), r.FailedWith("resume --primary "+promoted)); err != nil {
		t.Error(err)
	}
	var out string
	c.Until("status shows the manual promotion", func() bool {
		out = strings.Join(strings.Fields(c.Ctl("status").Stdout), " ")
		return strings.Contains(out, "To keep these")
	})
	if strings.Contains(out, "--accept-data-loss") || !strings.Contains(out, "ramctrl resume --primary "+promoted) {
		t.Errorf("status does not give the advice of ramctrl resume: %s", out)
	}
	if s, _ := c.Status(); !s.Paused || c.Postmaster(stale) != 0 {
		t.Fatalf("paused: %t, postmaster of %s: %d", s.Paused, stale, c.Postmaster(stale))
	}
	c.CtlOK("resume", "--primary", promoted)
	c.AwaitSwitchover(promoted)
	if got := c.Query(promoted, "SELECT n::text FROM after_promotion"); !slices.Equal(got, []string{"1"}) {
		t.Errorf("the rows written after the promotion are %q, want [1]", got)
	}
}

func exceedsRestartTimeout(t *testing.T, c *cluster.Cluster) {
	primary, seq := c.AwaitConverged().Primary, c.LastEvent()
	release := blockStartup(t, c, primary)
	c.Apply(plannedSpec(cluster.ABC, 40, plannedLease).String(), "--detach")
	c.AwaitEvent(seq, "is the primary of term")
	release()
	r := followRun(c, state.TriggerApply)
	t.Log(r)
	if r.Code != 0 || !strings.Contains(r.Stdout, "became the primary: the planned restart of PostgreSQL on node "+primary+" has exceeded") {
		t.Error(r)
	}
}

func replacesHealthyNode(t *testing.T, c *cluster.Cluster) {
	old, seq := cluster.Except(cluster.ABC, c.AwaitConverged().Primary)[0], c.LastEvent()
	c.Apply(plannedSpec(append(cluster.Except(cluster.ABC, old), "d"), 40, time.Hour).String(), "--detach",
		"--allow-destroy")
	c.Until("commits no longer wait for "+old, func() bool {
		return slices.ContainsFunc(c.Since(seq), func(e state.Event) bool { return e.Kind == state.EventSync })
	})
	c.Start("d")
	c.CheckRemoved(old)
	c.Stop(old)
	c.AwaitConverged()
	run := lastRunBy(c, state.TriggerApply)
	clone, retire := run.Steps[run.Step("clone/d")], run.Steps[run.Step("retire/"+old)]
	if clone.State != state.StepDone || retire.Started.Before(clone.Finished) {
		t.Errorf("the clone should finish before the old node is retired:\n%+v\n%+v", clone, retire)
	}
}
