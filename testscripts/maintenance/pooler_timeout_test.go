package maintenance

import (
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// openTransactionAbortsChange keeps a transaction open on a pooler, in a cluster whose planned changes must not
// terminate transactions.
func openTransactionAbortsChange(c *cluster.Cluster) func(t *testing.T) {
	return func(t *testing.T) {
		failOnTimeout := cluster.WithPoolers
		failOnTimeout.Cluster = "  pooler {\n    hold_timeout        = \"5s\"\n    hold_timeout_action = \"fail\"\n  }\n"
		c.Apply(failOnTimeout.String())
		defer c.Apply(cluster.WithPoolers.String())
		before := c.AwaitConverged()
		s := startPooledClients(t, c, 2, cluster.ABC...)
		tx, err := workload.ConnectPooled(t, c, "b").Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := tx.Exec(t.Context(), "INSERT INTO sales VALUES (-1)"); err != nil {
			t.Fatal(err)
		}
		var r cluster.Result
		c.Until("a switchover names the transaction", func() bool { // the details are missing if the primary responds late
			r = c.Ctl("switchover", "--auto-approve")
			return r.Code == 0 || strings.Contains(r.Stdout+r.Stderr, ") since 20")
		})
		for _, part := range []string{
			"nothing has changed, and node " + before.Primary + " is still the primary",
			"user app in database shop on node " + before.Primary + " (pid ", ") since 20",
			"through the pooler of node b",
		} {
			if err := r.FailedWith(part); err != nil {
				t.Error(err)
			}
		}
		seq := c.LastEvent()
		restarted := make(chan cluster.Result, 1)
		go func() { restarted <- c.Ctl("restart", before.Primary, "--auto-approve") }()
		e := c.AwaitEvent(seq, "a planned change of the primary was aborted")
		if !strings.Contains(e.Reason, "user app in database shop") {
			t.Errorf("the event is %+v", e)
		}
		if _, err := tx.Exec(t.Context(), "DELETE FROM sales WHERE row = -1"); err != nil {
			t.Errorf("the transaction was terminated: %v", err)
		}
		if err := tx.Commit(t.Context()); err != nil {
			t.Errorf("the transaction was terminated: %v", err)
		}
		ended := time.Now()
		if r := <-restarted; r.Code != 0 || !strings.Contains(r.Stdout+r.Stderr, "the retry at") {
			t.Errorf("the restart, %s after the transaction: %s", time.Since(ended), r)
		}
		if now := c.AwaitConverged(); now.Term != before.Term {
			t.Errorf("the term is %d, want %d as before", now.Term, before.Term)
		}
		s.checkWrites(t, c) // on a busy machine, such a short hold may time out
	}
}
