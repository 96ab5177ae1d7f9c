package testscripts

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/status"
	"github.com/ramhq/ram/testscripts/cluster"
)

// switchoverLead is the time that a test has to inject a fault before a scheduled switchover, even on a busy machine.
const switchoverLead = 15 * time.Second

// scheduleSwitchover schedules a switchover, and returns its time.
func scheduleSwitchover(t *testing.T, c *cluster.Cluster, in time.Duration, flags ...string) time.Time {
	t.Helper()
	at := time.Now().Add(in).UTC().Truncate(time.Second)
	flags = append([]string{"switchover", "--at", at.Format(time.RFC3339), "--auto-approve"}, flags...)
	checkContains(t, c.CtlOK(flags...), "Scheduled: a switchover", at.Format("2006-01-02 15:04:05"),
		"ramctrl switchover --cancel")
	return at
}

// awaitSwitchover waits until a node is the primary and the cluster has converged.
func awaitSwitchover(c *cluster.Cluster, to string) status.Status {
	return c.Await("node "+to+" is the primary, and no switchover is scheduled", func(s status.Status) error {
		if s.Primary != to || s.Scheduled != nil {
			return fmt.Errorf("primary %q, scheduled %+v", s.Primary, s.Scheduled)
		}
		return cluster.Converged(s)
	})
}

func TestScheduledSwitchover(t *testing.T) {
	t.Parallel()
	c := newHealthyCluster(t, pooled)
	c.Part("the next leader begins the switchover once", func(t *testing.T) {
		before := c.AwaitConverged()
		to, seq := others(threeNodes.Nodes, before.Primary)[1], c.LastEvent()
		at := scheduleSwitchover(t, c, switchoverLead, "--to", to)
		c.ReplaceLeader(c.Leader())
		s := awaitSwitchover(c, to)
		e := c.AwaitEvent(seq, "node "+before.Primary+" shuts down")
		if s.Term != before.Term+1 || e.At.Before(at) ||
			!strings.Contains(e.Reason, "it was scheduled for "+at.Format(time.RFC3339)) {
			t.Errorf("term %d after %d, event %+v", s.Term, before.Term, e)
		}
		c.CheckHealthy()
	})
	c.Part("a leader that is elected shortly afterwards begins the switchover", func(t *testing.T) {
		before := c.AwaitConverged()
		to := others(threeNodes.Nodes, before.Primary)[0]
		at := scheduleSwitchover(t, c, switchoverLead, "--to", to)
		c.Stop(threeNodes.Nodes...)
		time.Sleep(time.Until(at.Add(time.Second)))
		c.Start(threeNodes.Nodes...)
		if s := awaitSwitchover(c, to); s.Term != before.Term+1 {
			t.Errorf("the term is %d, want one more than %d", s.Term, before.Term)
		}
		c.CheckHealthy()
	})
	c.Part("a switchover that is rejected at its time is dropped with a reason", func(t *testing.T) {
		before := c.AwaitConverged()
		to, seq := others(threeNodes.Nodes, before.Primary)[0], c.LastEvent()
		scheduleSwitchover(t, c, switchoverLead, "--to", to)
		c.KillTree(to)
		e := c.AwaitEvent(seq, "the switchover to node "+to+" scheduled for", "is dropped")
		if e.Kind != state.EventScheduled || e.Severity != state.Warning ||
			!strings.Contains(e.Reason, "node "+to+" cannot become the primary") {
			t.Errorf("got the event %+v, want a warning that the node cannot become the primary", e)
		}
		c.Start(to)
		if s := c.AwaitConverged(); s.Term != before.Term || s.Primary != before.Primary || s.Scheduled != nil {
			t.Errorf("primary %s of term %d after %s of %d, scheduled %+v", s.Primary, s.Term, before.Primary,
				before.Term, s.Scheduled)
		}
	})
	c.Part("a scheduled switchover is shown, and can be replaced and canceled", func(t *testing.T) {
		before := c.AwaitConverged()
		to, seq := others(threeNodes.Nodes, before.Primary)[1], c.LastEvent()
		at := scheduleSwitchover(t, c, time.Hour, "--to", to)
		s, _ := c.Status()
		if s.Scheduled == nil || s.Scheduled.To != to || !s.Scheduled.At.Equal(at) {
			t.Errorf("status shows the scheduled switchover %+v", s.Scheduled)
		}
		checkContains(t, c.CtlOK("status"), "scheduled: a switchover to "+to+" at "+at.Format("2006-01-02 15:04:05"))
		checkContains(t, c.CtlOK("switchover", "--at", time.Now().Add(2*time.Hour).Format(time.RFC3339),
			"--auto-approve"), "is replaced")
		checkContains(t, c.CtlOK("switchover", "--cancel"), "Canceled: a switchover at ")
		c.AwaitEvent(seq, "is canceled")
		if s := c.AwaitConverged(); s.Scheduled != nil || s.Term != before.Term {
			t.Errorf("scheduled %+v, term %d after %d", s.Scheduled, s.Term, before.Term)
		}
		r := c.Ctl("switchover", "--cancel")
		if err := failedWith(r, "no switchover is scheduled"); err != nil {
			t.Error(err)
		}
	})
	c.Part("an impossible schedule is rejected", func(t *testing.T) {
		seq := c.LastEvent()
		for at, reason := range map[string]string{
			time.Now().Add(-time.Minute).Format(time.RFC3339):    "specify a time in the future",
			time.Now().Add(200 * time.Hour).Format(time.RFC3339): "more than 7 days ahead",
		} {
			if err := failedWith(c.Ctl("switchover", "--at", at, "--auto-approve"), reason); err != nil {
				t.Error(err)
			}
		}
		err := failedWith(c.Ctl("switchover", "--to", "x", "--at", time.Now().Add(time.Hour).Format(time.RFC3339),
			"--auto-approve"), "there is no node")
		if err != nil {
			t.Error(err)
		}
		if s, _ := c.Status(); s.Scheduled != nil || c.LastEvent() != seq {
			t.Errorf("scheduled %+v, events %+v", s.Scheduled, c.Since(seq))
		}
	})
	checkPoolers(t, c)
}

// failedWith returns nil if a command exited with code 1 and printed reason.
func failedWith(r cluster.Result, reason string) error {
	if r.Code != 1 || !strings.Contains(r.Stdout+r.Stderr, reason) {
		return errors.New("want " + reason + " and exit code 1: " + r.String())
	}
	return nil
}
