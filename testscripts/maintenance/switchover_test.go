package maintenance

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// scheduleSwitchover schedules a switchover. It returns false if the time had passed before the request arrived.
func scheduleSwitchover(t *testing.T, c *cluster.Cluster, to string, at time.Time) bool {
	t.Helper()
	r := c.Ctl("switchover", "--to", to, "--at", at.Format(time.RFC3339), "--auto-approve")
	if r.Code != 0 {
		if time.Now().Before(at) {
			t.Fatalf("ramctrl switchover --at: %s\n%s", r, c.Dump())
		}
		return false
	}
	cluster.CheckContains(t, r.Stdout, "Scheduled: a switchover", at.Format("2006-01-02 15:04:05"),
		"ramctrl switchover --cancel")
	return true
}

// dueSwitchover is a scheduled switchover, with the status and the last event from before it was scheduled.
type dueSwitchover struct {
	to     string
	at     time.Time
	before status.Status
	seq    uint64
}

// injectBeforeSwitchover schedules a switchover to a standby, and completes a fault before it is due. If the machine is
// too slow for that, it starts the stopped ramds, and starts over with twice as much time.
func injectBeforeSwitchover(t *testing.T, c *cluster.Cluster, standby int, fault func(to string)) dueSwitchover {
	t.Helper()
	for lead := 15 * time.Second; lead < cluster.Timeout; lead *= 2 {
		d := dueSwitchover{before: c.AwaitConverged(), seq: c.LastEvent()}
		d.to = cluster.Except(cluster.ABC, d.before.Primary)[standby]
		d.at = time.Now().Add(lead).UTC().Truncate(time.Second)
		if scheduleSwitchover(t, c, d.to, d.at) {
			if fault(d.to); time.Now().Before(d.at) {
				return d
			}
		}
		t.Logf("%s is too short for this machine", lead)
		c.Start(cluster.Except(cluster.ABC, c.Running()...)...)
		c.Await("no switchover is scheduled", func(s status.Status) error {
			if s.Scheduled != nil {
				return fmt.Errorf("scheduled %+v", s.Scheduled)
			}
			return cluster.Converged(s)
		})
	}
	t.Fatalf("the fault never ended before the switchover\n%s", c.Dump())
	return dueSwitchover{}
}

func TestScheduledSwitchover(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.WithPoolers)
	c.Part("the next leader begins the switchover once", func(t *testing.T) {
		d := injectBeforeSwitchover(t, c, 1, func(string) {
			c.ReplaceLeader(c.Leader())
			c.AwaitConverged() // the switchover is dropped if it is due before the restarted ramd has reported
		})
		s := c.AwaitSwitchover(d.to)
		e := c.AwaitEvent(d.seq, "node "+d.before.Primary+" shuts down")
		if s.Term != d.before.Term+1 || e.At.Before(d.at) ||
			!strings.Contains(e.Reason, "it was scheduled for "+d.at.Format(time.RFC3339)) {
			t.Errorf("term %d after %d, event %+v", s.Term, d.before.Term, e)
		}
		c.CheckHealthy()
	})
	c.Part("a leader that is elected shortly afterwards begins the switchover", func(t *testing.T) {
		d := injectBeforeSwitchover(t, c, 0, func(string) { c.Stop(cluster.ABC...) })
		time.Sleep(time.Until(d.at.Add(time.Second)))
		c.Start(cluster.ABC...)
		if s := c.AwaitSwitchover(d.to); s.Term != d.before.Term+1 {
			t.Errorf("the term is %d, want one more than %d", s.Term, d.before.Term)
		}
		c.CheckHealthy()
	})
	c.Part("a switchover that is rejected at its time is dropped with a reason", func(t *testing.T) {
		d := injectBeforeSwitchover(t, c, 0, func(to string) {
			c.KillTree(to)
			c.Await("node "+to+" is unreachable", cluster.NodeInState(to, status.NodeUnreachable))
		})
		e := c.AwaitEvent(d.seq, "the switchover to node "+d.to+" scheduled for", "is dropped")
		if e.Kind != state.EventScheduled || e.Severity != state.Warning ||
			!strings.Contains(e.Reason, "node "+d.to+" cannot become the primary") {
			t.Errorf("got the event %+v, want a warning that the node cannot become the primary", e)
		}
		c.Start(d.to)
		if s := c.AwaitConverged(); s.Term != d.before.Term || s.Primary != d.before.Primary || s.Scheduled != nil {
			t.Errorf("primary %s of term %d after %s of %d, scheduled %+v", s.Primary, s.Term, d.before.Primary,
				d.before.Term, s.Scheduled)
		}
	})
	c.Part("a scheduled switchover is shown, and can be replaced and canceled", func(t *testing.T) {
		before := c.AwaitConverged()
		to, seq := cluster.Except(cluster.ThreeNodes.Nodes, before.Primary)[1], c.LastEvent()
		at := time.Now().Add(time.Hour).UTC().Truncate(time.Second)
		scheduleSwitchover(t, c, to, at)
		s, _ := c.Status()
		if s.Scheduled == nil || s.Scheduled.To != to || !s.Scheduled.At.Equal(at) {
			t.Errorf("status shows the scheduled switchover %+v", s.Scheduled)
		}
		cluster.CheckContains(t, c.CtlOK("status"),
			"scheduled: a switchover to "+to+" at "+at.Format("2006-01-02 15:04:05"))
		cluster.CheckContains(t, c.CtlOK("switchover", "--at", time.Now().Add(2*time.Hour).Format(time.RFC3339),
			"--auto-approve"), "is replaced")
		cluster.CheckContains(t, c.CtlOK("switchover", "--cancel"), "Canceled: a switchover at ")
		c.AwaitEvent(seq, "is canceled")
		if s := c.AwaitConverged(); s.Scheduled != nil || s.Term != before.Term {
			t.Errorf("scheduled %+v, term %d after %d", s.Scheduled, s.Term, before.Term)
		}
		r := c.Ctl("switchover", "--cancel")
		if err := r.FailedWith("no switchover is scheduled"); err != nil {
			t.Error(err)
		}
	})
	c.Part("an impossible schedule is rejected", func(t *testing.T) {
		seq := c.LastEvent()
		for at, reason := range map[string]string{
			time.Now().Add(-time.Minute).Format(time.RFC3339):    "specify a time in the future",
			time.Now().Add(200 * time.Hour).Format(time.RFC3339): "more than 7 days ahead",
		} {
			if err := c.Ctl("switchover", "--at", at, "--auto-approve").FailedWith(reason); err != nil {
				t.Error(err)
			}
		}
		err := c.Ctl("switchover", "--to", "x", "--at", time.Now().Add(time.Hour).Format(time.RFC3339),
			"--auto-approve").FailedWith("there is no node")
		if err != nil {
			t.Error(err)
		}
		requested := func(e state.Event) bool { // a busy machine causes events of other kinds
			return e.Kind == state.EventScheduled || e.Kind == state.EventOperation || e.Kind == state.EventFailover
		}
		if s, _ := c.Status(); s.Scheduled != nil || slices.ContainsFunc(c.Since(seq), requested) {
			t.Errorf("scheduled %+v, events %+v", s.Scheduled, c.Since(seq))
		}
	})
	checkPoolers(t, c)
}
