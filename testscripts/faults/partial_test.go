package faults

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
)

// TestFaultsPartial injects each fault of partial.go once. The soak ignores a fault that cannot be injected, so this
// test checks that each has an effect.
func TestFaultsPartial(t *testing.T) {
	testenv.Nightly(t)
	c := formed(t, threeNodes, Relaxed)
	c.ExecPrimary(createDamageable)
	for _, p := range []struct {
		rule string
		part func(c *Cluster, w *Writer, primary, standby string)
	}{
		{"a killed backend of the primary causes a failover", func(c *Cluster, _ *Writer, primary, _ string) {
			c.must(c.killBackend(primary))
			c.AwaitNewPrimary(primary)
		}},
		{"write errors on the primary cause a failover", func(c *Cluster, _ *Writer, primary, _ string) {
			c.must(c.failIO(primary, writeCalls))
			c.AwaitNewPrimary(primary)
			c.awaitServerLog(primary, "Input/output error")
		}},
		{"a standby with damaged WAL is not promoted", damagedWALIsNotPromoted},
		{"a slow start of a standby stops no commit", func(c *Cluster, _ *Writer, _, standby string) {
			c.must(c.slowStart(standby))
			c.awaitNode(standby, "starts", func(n status.NodeStatus) bool { return n.State == status.NodeStarting })
		}},
		{"a standby whose data directory cannot be read is unhealthy", func(c *Cluster, _ *Writer, _, standby string) {
			c.must(c.failInspection(standby))
			c.awaitNode(standby, "is unhealthy", func(n status.NodeStatus) bool { return !n.Healthy })
		}},
		{"a damaged data page is reported", func(c *Cluster, _ *Writer, _, standby string) {
			c.must(c.damagePage(standby))
			c.awaitNode(standby, "has a storage fault", func(n status.NodeStatus) bool {
				return slices.ContainsFunc(n.Conditions, func(x status.Condition) bool {
					return strings.Contains(x.Message, "checksum")
				})
			})
		}},
		{"a primary that ramd cannot connect to is replaced", func(c *Cluster, _ *Writer, primary, _ string) {
			c.must(c.failSessions(primary))
			c.AwaitNewPrimary(primary)
		}},
		{
			"read errors on a standby do not block commits after the primary dies",
			func(c *Cluster, w *Writer, primary, standby string) {
				c.must(c.failIO(standby, readCalls))
				c.awaitServerLog(standby, "Input/output error")
				c.AwaitAcknowledged(w, 20)
				c.KillPostmaster(primary)
			},
		},
	} {
		c.Part(p.rule, func(*testing.T) {
			primary := c.awaitStablePrimary()
			watch := c.Watch(Pace{})
			c.AwaitAcknowledged(watch.Writer, 20)
			p.part(c, watch.Writer, primary, c.Others(primary)[0])
			c.AwaitAcknowledged(watch.Writer, 20)
			c.Repair()
			watch.Check()
		})
	}
}

func damagedWALIsNotPromoted(c *Cluster, w *Writer, primary, standby string) {
	c.T().Helper()
	c.must(c.damageWAL(standby))
	c.AwaitAcknowledged(w, 20)
	c.KillPostmaster(primary)
	c.awaitServerLog(standby, "invalid magic number 0000")
}

func (c *Cluster) awaitNode(name, description string, condition func(status.NodeStatus) bool) {
	c.T().Helper()
	c.Await("node "+name+" "+description, func(s status.Status) error {
		if !slices.ContainsFunc(s.Nodes, func(n status.NodeStatus) bool { return n.Name == name && condition(n) }) {
			return fmt.Errorf("%+v", s.Nodes)
		}
		return nil
	})
}

// awaitServerLog waits until a node's PostgreSQL has logged a text.
func (c *Cluster) awaitServerLog(node, text string) {
	c.T().Helper()
	c.Until(fmt.Sprintf("PostgreSQL on %s logs %q", node, text), func() bool {
		log, _ := os.ReadFile(filepath.Join(c.StateDir(node), "postgresql.log"))
		return strings.Contains(string(log), text)
	})
}
