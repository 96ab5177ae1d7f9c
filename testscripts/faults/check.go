package faults

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/status"
	"github.com/ramhq/ram/testscripts/cluster"
)

// Watch is a writer as a client has it, one beside every server, and two clients with
// a register: all that has to be known to say afterwards that nothing was lost and
// that there was never more than one primary.
type Watch struct {
	c         *Cluster
	Writer    *Writer
	probes    []*Writer
	registers []*RegisterClient
}

// Watch starts to watch.
func (c *Cluster) Watch(p Pace) *Watch {
	c.T().Helper()
	return &Watch{c, c.StartWriter(p), c.StartProbes(), c.startRegister(2)}
}

// Check ends the watch, waits for the cluster to be whole and fails the test when a
// write that was acknowledged is not on every server, when two servers accepted writes
// at once, or when the register's history is not that of one register. It returns the
// ledger of the client.
func (w *Watch) Check() *Ledger {
	w.c.T().Helper()
	ledgers, histories := w.stop()
	s := w.c.CheckWhole()
	for _, l := range ledgers {
		w.c.CheckLedger(s.Primary, l)
	}
	if err := CheckOnePrimary(ledgers...); err != nil {
		w.c.T().Error(err)
	}
	if err := CheckRegister(histories); err != nil {
		w.c.T().Error(err)
	}
	w.c.T().Logf("%s; register: %d operations", ledgers[0], len(histories))
	return ledgers[0]
}

// CheckOnePrimary is Check for a cluster that may lose acknowledged writes: they are not
// looked for.
func (w *Watch) CheckOnePrimary() {
	w.c.T().Helper()
	ledgers, _ := w.stop()
	w.c.CheckWhole()
	if err := CheckOnePrimary(ledgers...); err != nil {
		w.c.T().Error(err)
	}
	w.c.T().Logf("%s", ledgers[0])
}

// stop ends the watch. The first ledger is that of the client.
func (w *Watch) stop() ([]*Ledger, []Operation) {
	ledgers := []*Ledger{w.Writer.Stop()}
	for _, p := range w.probes {
		ledgers = append(ledgers, p.Stop())
	}
	var histories []Operation
	for _, r := range w.registers {
		histories = append(histories, r.Stop()...)
	}
	return ledgers, histories
}

// CheckLedger fails the test when the table of a ledger is not as it says: on the
// primary now, on every standby after a while.
func (c *Cluster) CheckLedger(primary string, l *Ledger) {
	c.T().Helper()
	present := c.numbers(primary, l.Table)
	if err := l.Check(present); err != nil {
		c.T().Errorf("node %s: %v\n%s", primary, err, c.Picture())
	}
	for _, name := range c.standbys(primary) {
		c.until(fmt.Sprintf("node %s has the same rows in %s as the primary", name, l.Table), func() bool {
			return slices.Equal(c.numbers(name, l.Table), present)
		})
	}
}

// CheckWhole waits until the cluster has converged, its plan is empty, and PostgreSQL
// itself says that there is one primary from which all others stream. All of it has to
// hold at once: a connection that a fault has harmed may die when all seems well.
func (c *Cluster) CheckWhole() status.Status {
	c.T().Helper()
	var s status.Status
	var missing error
	defer func() {
		if missing != nil {
			c.T().Logf("converged, but %v", missing)
		}
	}()
	c.until("all standbys stream from one primary, and the plan is empty", func() bool {
		s = c.AwaitConverged()
		missing = c.notWhole(s.Primary)
		return missing == nil
	})
	return s
}

// notWhole says what a cluster that has converged lacks.
func (c *Cluster) notWhole(primary string) error {
	c.T().Helper()
	if r := c.Ctl("plan", "--detailed-exitcode"); r.Code != 0 {
		return fmt.Errorf("the plan is not empty: %s", r)
	}
	var want []string
	for _, name := range c.standbys(primary) {
		want = append(want, pg.ApplicationName(name))
		standby, err := cluster.Column[bool](c.Cluster, name, "SELECT pg_is_in_recovery()")
		if err != nil || !standby[0] {
			return fmt.Errorf("node %s takes writes, and the primary is %s: %w", name, primary, err)
		}
	}
	slices.Sort(want)
	got, err := cluster.Column[string](c.Cluster, primary, "SELECT application_name FROM pg_stat_replication WHERE state = 'streaming' ORDER BY 1")
	if err != nil || !slices.Equal(got, want) {
		return fmt.Errorf("%v stream from the primary, and %v should: %w", got, want, err)
	}
	return nil
}

// numbers are those that a node has in a table of newTable.
func (c *Cluster) numbers(node, table string) []int64 {
	c.T().Helper()
	numbers, err := cluster.Column[int64](c.Cluster, node, "SELECT number FROM "+table+" ORDER BY number")
	if err != nil {
		c.T().Fatalf("node %s: %v\n%s", node, err, c.Picture())
	}
	return numbers
}
