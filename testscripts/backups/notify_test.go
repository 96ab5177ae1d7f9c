package backups

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// checkNotified makes the receiver reject messages until the Raft leader changes. The new leader must then deliver all
// events after the sequence number since.
func checkNotified(t *testing.T, c *cluster.Cluster, r *cluster.Receiver, since uint64) {
	c.Await("status reports that the receiver rejects messages", func(s status.Status) error {
		if !strings.Contains(strings.Join(s.Warnings, "\n"), "notify tester could not deliver ") {
			return fmt.Errorf("the warnings are %q", s.Warnings)
		}
		return nil
	})
	if err := c.Ctl("notify", "test", "tester").FailedWith("returned HTTP 503 Service Unavailable"); err != nil {
		t.Error(err)
	}
	c.ReplaceLeader(c.Leader())
	r.Lock()
	r.Up = true
	r.Unlock()
	cluster.CheckContains(t, c.CtlOK("notify", "test"), "tester", "yes", "HTTP 200 OK")
	events := c.Since(since)
	c.Until("the receiver has all events", func() bool {
		r.Lock()
		defer r.Unlock()
		for _, e := range events {
			if !r.Received[e.Seq] && e.Seq >= r.FirstKept {
				return false
			}
		}
		return r.Rejected > 0
	})
}

// checkNotifiedWithoutQuorum kills a majority of the ramds. The remaining ramd must report the loss of quorum, and the
// next leader must report the recovery.
func checkNotifiedWithoutQuorum(t *testing.T, c *cluster.Cluster, r *cluster.Receiver) {
	seq, survivor := c.LastEvent(), cluster.Except(cluster.ABC, c.Leader())[0]
	killed := cluster.Except(cluster.ABC, survivor)
	c.Kill9(killed...)
	c.Until("node "+survivor+" reports that it has no Raft leader", func() bool {
		r.Lock()
		defer r.Unlock()
		return len(r.Leaderless) > 0
	})
	c.Start(killed...)
	c.Until("the next leader resolves the alert", func() bool {
		r.Lock()
		defer r.Unlock()
		return slices.ContainsFunc(c.Since(seq), func(e state.Event) bool {
			return e.Kind == state.EventLeader && r.Received[e.Seq]
		})
	})
	r.Lock()
	defer r.Unlock()
	if len(r.Leaderless) != 1 || r.Leaderless[0].From != survivor || r.Leaderless[0].ID == "" ||
		!strings.Contains(r.Leaderless[0].Text, "node "+survivor+" has had no Raft leader") {
		t.Errorf("the receiver got %+v", r.Leaderless)
	}
}
