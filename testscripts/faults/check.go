package faults

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// Watch is a workload of one ordinary writer, one writer local to each server, and two clients of a register (see
// RegisterClient). Their histories show whether any write was lost and whether there was ever more than one primary.
type Watch struct {
	c         *Cluster
	Writer    *Writer
	probes    []*Writer
	registers []*RegisterClient
}

// Watch starts the workload.
func (c *Cluster) Watch(p Pace) *Watch {
	c.T().Helper()
	return &Watch{c, c.StartWriter(p), c.StartProbes(), c.startRegister(2)}
}

// Check stops the workload and waits for the cluster to recover. It fails the test if an acknowledged write is missing
// on any server, if two servers accepted writes at the same time, or if the register's history is not linearizable. It
// returns the ordinary writer's ledger.
func (w *Watch) Check() *Ledger {
	w.c.T().Helper()
	ledgers, histories := w.stop()
	s := w.c.CheckRecovered()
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

// CheckOnePrimary is like Check for a cluster that may lose acknowledged writes. It checks only that primaries did not
// overlap.
func (w *Watch) CheckOnePrimary() {
	w.c.T().Helper()
	ledgers, _ := w.stop()
	w.c.CheckRecovered()
	if err := CheckOnePrimary(ledgers...); err != nil {
		w.c.T().Error(err)
	}
	w.c.T().Logf("%s", ledgers[0])
}

// stop stops the workload. The first ledger is the ordinary writer's.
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

// CheckLedger compares the ledger with its table. The table must match on the primary now, and on every standby
// eventually.
func (c *Cluster) CheckLedger(primary string, l *Ledger) {
	c.T().Helper()
	present := c.numbers(primary, l.Table)
	if err := l.Check(present); err != nil {
		c.T().Errorf("node %s: %v\n%s", primary, err, c.Dump())
	}
	for _, name := range c.standbys(primary) {
		c.Until(fmt.Sprintf("node %s has the same rows in %s as the primary", name, l.Table), func() bool {
			return slices.Equal(c.numbers(name, l.Table), present)
		})
	}
}

// CheckRecovered waits until the cluster has converged, its plan is empty, and PostgreSQL reports one primary from
// which all standbys stream. All three conditions must hold at the same time, because a connection affected by a fault
// may fail after the cluster appears healthy.
func (c *Cluster) CheckRecovered() status.Status {
	c.T().Helper()
	var s status.Status
	var missing error
	defer func() {
		if missing != nil {
			c.T().Logf("converged, but %v", missing)
		}
	}()
	c.Until("all standbys stream from one primary, and the plan is empty", func() bool {
		s = c.AwaitConverged()
		missing = c.checkReplication(s.Primary)
		return missing == nil
	})
	return s
}

// checkReplication returns an error if a converged cluster is not fully healthy.
func (c *Cluster) checkReplication(primary string) error {
	c.T().Helper()
	if r := c.Ctl("plan", "--detailed-exitcode"); r.Code != 0 {
		return fmt.Errorf("the plan is not empty: %s", r)
	}
	var want []string
	for _, name := range c.standbys(primary) {
		want = append(want, pg.ApplicationName(name))
		standby, err := cluster.Column[bool](c.Cluster, name, "SELECT pg_is_in_recovery()")
		if err != nil || !standby[0] {
			return fmt.Errorf("node %s accepts writes, but the primary is %s (query error: %v)", name, primary, err)
		}
	}
	for _, name := range c.base.Witnesses {
		if strings.Contains(c.base.Node[name], "wal = true") {
			want = append(want, pg.ApplicationName(name))
		}
	}
	slices.Sort(want)
	got, err := c.Downstream(primary)
	if err != nil || !slices.Equal(got, want) {
		return fmt.Errorf("%v stream from the primary, want %v (query error: %v)", got, want, err)
	}
	return nil
}

// numbers returns the rows that a node has in a table created by newTable.
func (c *Cluster) numbers(node, table string) []int64 {
	c.T().Helper()
	numbers, err := cluster.Column[int64](c.Cluster, node, "SELECT number FROM "+table+" ORDER BY number")
	if err != nil {
		c.T().Fatalf("node %s: %v\n%s", node, err, c.Dump())
	}
	return numbers
}
