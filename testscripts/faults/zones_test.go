package faults

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

var twoZonesAndAWitness = cluster.Spec{
	Nodes: []string{"a", "b", "c", "d", "w"}, Witnesses: []string{"w"},
	Node: map[string]string{
		"a": "zone = \"north\"\n", "b": "zone = \"north\"\n",
		"c": "zone = \"south\"\n", "d": "zone = \"south\"\n",
		"w": "zone = \"west\"\n",
	},
}

// TestFaultsZones loses whole zones under load. Commits continue in the remaining zone, and none is lost.
func TestFaultsZones(t *testing.T) {
	testenv.Nightly(t)
	c := formed(t, twoZonesAndAWitness, Relaxed)
	for _, f := range []struct {
		rule   string
		short  bool // it runs for each commit
		inject func(w *Writer, primaryZone, otherZone []string)
	}{
		{"the link between the zones stalls, and then the primary's zone is lost", true, func(w *Writer, own, other []string) {
			c.stallLink(w, own, other)
			c.loseZone(own)
		}},
		{"the primary's zone is lost", false, func(_ *Writer, own, _ []string) { c.loseZone(own) }},
		{"the other zone is lost", false, func(_ *Writer, _, other []string) { c.loseZone(other) }},
	} {
		c.Part(f.rule, func(t *testing.T) {
			if !f.short {
				testenv.Nightly(t)
			}
			own, other := c.awaitTwoZones()
			watch := c.Watch(Pace{})
			c.AwaitAcknowledged(watch.Writer, 20)
			f.inject(watch.Writer, own, other)
			c.AwaitAcknowledged(watch.Writer, 20)
			c.Until("health reports the reduced durability", func() bool {
				r := c.Health()
				return r.Code != 0 && strings.Contains(r.String(), "DURABILITY IS REDUCED")
			})
			c.Repair()
			watch.Check()
			c.awaitTwoZones()
		})
	}
}

// awaitTwoZones waits until commits are stored in two zones and the witness is the Raft leader. It returns the data nodes
// of the primary's zone and of the other one.
func (c *Cluster) awaitTwoZones() (own, other []string) {
	c.T().Helper()
	s := c.Await("commits are stored in two zones, and the witness leads", func(s status.Status) error {
		if !s.Converged || s.SingleZone != "" || s.Raft.Leader != "w" {
			return fmt.Errorf("the leader is %q: %q", s.Raft.Leader, s.Problems())
		}
		return nil
	})
	north, south := []string{"a", "b"}, []string{"c", "d"}
	if slices.Contains(north, s.Primary) {
		return north, south
	}
	return south, north
}

// stallLink cuts the link between two zones until the standbys have noticed it. No commit may be acknowledged meanwhile.
func (c *Cluster) stallLink(w *Writer, own, other []string) {
	c.T().Helper()
	c.Net.Split(own, other)
	limit := w.Acknowledged() + 1 // one may have been confirmed already
	c.Await("the standbys of the other zone have lost their connections", func(s status.Status) error {
		noneReplicates := strings.Contains(s.WritesWait, "none of them is replicating") ||
			strings.Contains(s.WritesWait, "which is not replicating")
		if !noneReplicates {
			return fmt.Errorf("the problems are %q", s.Problems())
		}
		return nil
	})
	if extra := w.Acknowledged() - limit; extra > 0 {
		c.T().Errorf("%d writes were acknowledged that the other zone cannot have\n%s", extra, c.Dump())
	}
}

func (c *Cluster) loseZone(nodes []string) {
	c.T().Helper()
	c.Net.Cut(nodes...)
	c.KillTree(nodes...)
}
