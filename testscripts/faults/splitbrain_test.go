package faults

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// TestFaultsManualSplitBrainIsDetected shows that the checks detect a split brain. A standby is promoted manually
// while all ramds and guards are frozen, and the old primary continues with the other standby.
func TestFaultsManualSplitBrainIsDetected(t *testing.T) {
	c := formed(t, threeNodes, LongLease)
	writer, probes := c.StartWriter(longTimeout), c.StartProbes()
	c.AwaitAcknowledged(writer, 20)
	primary := c.Primary()
	second := c.Others(primary)[0]
	c.Until("node "+second+" has the tables of all writers", func() bool {
		_, err := cluster.Column[int64](c.Cluster, second, "SELECT number FROM "+probes[len(probes)-1].table)
		return err == nil
	})
	for _, name := range c.Nodes() {
		c.HostOf(name).Signal(syscall.SIGSTOP, "/ramd ")
	}
	c.promoteManually(second)
	for i, name := range c.Nodes() {
		if name == primary || name == second {
			c.AwaitAcknowledged(probes[i], 20)
		}
	}
	c.AwaitAcknowledged(writer, 20)

	ledgers := []*Ledger{writer.Stop()}
	for _, p := range probes {
		ledgers = append(ledgers, p.Stop())
	}
	if err := CheckOnePrimary(ledgers...); err == nil {
		t.Errorf("two servers accepted writes concurrently, but no violation is detected in %v", ledgers)
	}
	if err := ledgers[0].Check(c.numbers(primary, ledgers[0].Table)); err != nil {
		t.Errorf("a violation is detected on the primary, which has all writes: %v", err)
	}
	if err := ledgers[0].Check(c.numbers(second, ledgers[0].Table)); err == nil {
		t.Error("the other server lacks writes, but no violation is detected")
	}
	for _, name := range c.Nodes() {
		c.KillHost(name) // the cluster cannot recover from this state
	}
}

// promoteManually promotes a standby, without synchronous replication.
func (c *Cluster) promoteManually(node string) {
	c.T().Helper()
	for _, sql := range []string{"ALTER SYSTEM SET synchronous_standby_names = ''", "SELECT pg_reload_conf()"} {
		if _, err := cluster.Column[any](c.Cluster, node, sql); err != nil {
			c.T().Fatalf("node %s: %s: %v", node, sql, err)
		}
	}
	c.Until("the server has read its configuration", func() bool {
		got, err := cluster.Column[string](c.Cluster, node, "SHOW synchronous_standby_names")
		return err == nil && cmp.Equal(got, []string{""})
	})
	c.must(os.WriteFile(filepath.Join(c.DataDir(node), "promote"), nil, 0o644))
	c.must(syscall.Kill(c.Postmaster(node), syscall.SIGUSR1))
}
