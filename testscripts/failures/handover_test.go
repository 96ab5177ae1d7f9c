package failures

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// handover is a cluster under load in which the primary is about to be replaced by the successor.
type handover struct {
	*cluster.Cluster
	t                         *testing.T
	dataNodes                 []string
	primary, successor, third string
	writer                    *workload.Writer
	postmaster                int // the PID of the primary's postmaster
	mark                      map[string]int
}

func newHandover(t *testing.T, s cluster.Spec) *handover {
	s.Postgres = `hba = ["host all app 127.0.0.0/8 trust", "host replication postgres 127.0.0.0/8 trust"]` + "\n"
	c := cluster.NewHealthy(t, s.WithFailover())
	c.Exec(c.Primary(), "CREATE ROLE app LOGIN")
	c.Exec(c.Primary(), "GRANT CREATE ON SCHEMA public TO app")
	h := &handover{Cluster: c, t: t, dataNodes: cluster.Except(s.Nodes, s.Witnesses...)}
	h.writer = workload.StartWriter(t, c, h.dataNodes...)
	h.primary = c.Primary()
	if h.postmaster = c.Postmaster(h.primary); h.postmaster == 0 {
		t.Fatalf("PostgreSQL does not run on node %s", h.primary)
	}
	h.successor = cluster.Except(h.dataNodes, h.primary)[0]
	h.third = cluster.Except(s.Nodes, h.primary, h.successor)[0]
	return h
}

func (h *handover) switchOver() {
	h.mark = h.MarkLogs()
	h.Until("the cluster is ready for the switchover", func() bool {
		return h.Ctl("switchover", "--auto-approve", "--detach", "--to", h.successor).Code == 0
	})
}

func (h *handover) killPostmaster() {
	h.mark = h.MarkLogs()
	if err := syscall.Kill(h.postmaster, syscall.SIGKILL); err != nil {
		h.t.Fatal(err)
	}
}

// awaitAction waits until an agent has begun an action since the handover began, and returns its node.
func (h *handover) awaitAction(act string) string {
	_, node := h.AwaitLogMatch(h.mark, cluster.ActionPattern(act))
	return node
}

// stopped is the phase in which the primary has stopped, and the standbys give their promises.
const stopped = "stopped"

// awaitPhase waits for the phase stopped, or for the agent's action of that name.
func (h *handover) awaitPhase(phase string) {
	if phase != stopped {
		h.awaitAction(phase)
		return
	}
	for deadline := time.Now().Add(cluster.Timeout); syscall.Kill(h.postmaster, 0) == nil; time.Sleep(2 * time.Millisecond) {
		if time.Now().After(deadline) {
			h.t.Fatalf("the postmaster of node %s has not exited\n%s", h.primary, h.Dump())
		}
	}
}

// checkWritesWithout checks that commits resume while a host is lost, and that no node lacks one after its return.
func (h *handover) checkWritesWithout(lost string) {
	h.AwaitNewPrimary(lost)
	h.writer.End()
	if h.writer.LongestPause >= cluster.Timeout {
		h.t.Fatalf("no commit has succeeded without node %s\n%s", lost, h.Dump())
	}
	h.Start(lost)
	h.CheckHealthy()
	h.writer.CheckLedger(h.t, h.Cluster, h.dataNodes...)
}

func TestWritesResumeWithoutTheTargetOfASwitchover(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	h := newHandover(t, cluster.ThreeNodes)
	// A promotion takes milliseconds. With their slots in use, no node reaches the new timeline however late the kill is.
	for _, node := range []string{h.primary, h.third} {
		h.ReceiveWAL(h.successor, "occupies_"+node, "--slot", pg.SlotName(node))
	}
	h.switchOver()
	h.KillTree(h.awaitAction("promote"))
	h.checkWritesWithout(h.successor)
}

// The third node lacks WAL of the first primary, which only that primary and its lost successor have.
func TestThePredecessorReplacesALostSuccessor(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	for name, begin := range map[string]func(*handover){
		"switchover": (*handover).switchOver, "failover": (*handover).killPostmaster,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHandover(t, cluster.ThreeNodes)
			h.CtlOK("nodes", "replication", "stop", h.third)
			h.Until("only the successor streams", func() bool {
				return h.Query(h.primary, "SELECT count(*)::text FROM pg_stat_replication")[0] == "1"
			})
			h.Write()
			begin(h)
			h.KillTree(h.awaitAction("promote"))
			h.AwaitPrimary(h.primary)
			h.CtlOK("nodes", "replication", "start", h.third)
			h.checkWritesWithout(h.successor)
		})
	}
}

// The witness confirms commits of the successor, which is lost before the first primary has started as a standby.
func TestThePredecessorFetchesTheCommitsOfALostSuccessorFromAWitness(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	h := newHandover(t, cluster.Spec{
		Nodes: []string{"a", "b", "w"}, Witnesses: []string{"w"}, Node: map[string]string{"w": "wal = true"},
	})
	h.switchOver()
	h.awaitAction("promote")
	h.Kill9(h.primary)
	h.AwaitPrimary(h.successor)
	h.Write()
	h.KillTree(h.successor)
	h.Start(h.primary)
	h.checkWritesWithout(h.successor)
}

// The simulation has the same test with more phases and layouts.
func TestOneLostHostNeverStopsWrites(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	for _, kind := range []struct {
		name   string
		begin  func(*handover)
		phases []string
	}{
		{"switchover", (*handover).switchOver, []string{"shut-down", stopped, "promote", "rewind", "start"}},
		{"failover", (*handover).killPostmaster, []string{stopped, "promote", "rewind", "start"}},
	} {
		for _, phase := range kind.phases {
			for i, role := range []string{"primary", "successor", "third node"} {
				t.Run(fmt.Sprintf("%s/%s/%s", kind.name, phase, role), func(t *testing.T) {
					t.Parallel()
					h := newHandover(t, cluster.ThreeNodes)
					kind.begin(h)
					h.awaitPhase(phase)
					// A failover may choose either standby, so both are lost in turn.
					lost := []string{h.primary, h.successor, h.third}[i]
					h.KillTree(lost)
					h.checkWritesWithout(lost)
				})
			}
		}
	}
}
