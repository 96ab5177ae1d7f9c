package maintenance

import (
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

func TestSwitchoverWithACheckpointLongerThanTheLease(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	const lease = 9 * time.Second
	c := cluster.NewHealthy(t, cluster.Spec{Nodes: cluster.ABC, Lease: lease})
	before := c.AwaitConverged()
	old, successor := before.Primary, cluster.Except(cluster.ABC, before.Primary)[0]
	c.Mark(old)
	checkpointer := c.FindProcess(old, "checkpointer").PID
	guard.Signal(c.DataDir(old), checkpointer, syscall.SIGSTOP)
	defer guard.Signal(c.DataDir(old), checkpointer, syscall.SIGCONT)
	request := func() (id string) {
		var result struct{ Operation struct{ ID int } }
		c.CtlJSON(&result, "switchover", "--to", successor, "--auto-approve", "--detach")
		return strconv.Itoa(result.Operation.ID)
	}

	id := request()
	for began := time.Now(); time.Since(began) < lease+3*time.Second; time.Sleep(time.Second) {
		c.Exec(old, "SELECT pg_logical_emit_message(true, 'test', '')")
	}
	c.CtlOK("operation", "cancel", id, "--auto-approve")
	if now := c.Await("a status", func(status.Status) error { return nil }); now.Term != before.Term {
		t.Fatalf("the canceled switchover has changed the term from %d to %d", before.Term, now.Term)
	}

	id = request()
	guard.Signal(c.DataDir(old), checkpointer, syscall.SIGCONT)
	c.CtlOK("operation", "follow", id)
	c.AwaitSwitchover(successor)
	c.CheckHealthy()
	c.CheckMark(old) // neither pg_rewind nor a clone would keep it
}
