package failover_test

import (
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

// firstDecision describes the leader's decision about primary a, after change was applied to its report.
func firstDecision(t *testing.T, spec, seen string, change func(*state.Report)) string {
	t.Helper()
	w := reconciletest.ConvergedWorld(t, spec)
	obs := reconciletest.Observe(t, w, seen)
	a := obs.Nodes["a"]
	obs.Primary.LSN = obs.Nodes["b"].Report.Server.LSN
	change(&a.Report)
	obs.Nodes["a"] = a
	switch next := failover.Decide(w.Record, obs); {
	case next.Begin != nil:
		return "begin: " + next.Begin.Failover.Reason
	case next.Restart != nil:
		return "restart"
	case next.WaitingFor != "":
		return "wait: " + next.WaitingFor
	}
	return ""
}

func TestAPrimaryThatCannotBeObserved(t *testing.T) {
	const unreadable = "PostgreSQL on node a has stopped, and its data directory cannot be read"
	for _, rule := range []struct {
		name, spec, seen string
		unknownFor       time.Duration
		want             string
	}{
		{"is replaced if it has stopped", "a b c", "a stopped, unreadable", 0, "begin: " + unreadable},
		{"is not restarted in async mode", "a b; async", "a stopped, unreadable", 0, "begin: " + unreadable},
		{"is not restarted without a successor", "a", "a stopped, unreadable", 0, "wait: " + unreadable + "; no standby can be promoted"},
		{"stays while it responds", "a b c", "a unreadable", 0, ""},
		{"stays after one failed probe", "a b c", "a unknown, unreadable", time.Second, ""},
		{"is replaced after a lease", "a b c", "a unknown, unreadable", 5 * time.Second, "begin: the state of PostgreSQL on node a has been unknown for 5s"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			got := firstDecision(t, rule.spec, rule.seen, func(r *state.Report) { r.UnknownFor = rule.unknownFor })
			if got != rule.want {
				t.Errorf("got %q, want %q", got, rule.want)
			}
		})
	}
}

func TestUnmetNeedsDoNotPreventAFailover(t *testing.T) {
	for _, seen := range []string{"b unchecked; c unchecked", "b cannot-reach c raft; c cannot-reach b replication"} {
		got := firstDecision(t, "a b c", "a stopped; "+seen, func(*state.Report) {})
		if want := "begin: PostgreSQL on node a has stopped"; got != want {
			t.Errorf("%s: got %q, want %q", seen, got, want)
		}
	}
}

func TestAPrimaryInCrashRecovery(t *testing.T) {
	const farAhead = pg.LSN(pg.GB) // relative to the standbys' replay position
	for _, rule := range []struct {
		name, spec string
		crashes    int
		elapsed    time.Duration
		checkpoint pg.LSN
		want       string
	}{
		{"is replaced immediately in quorum mode", "a b c", 1, 1, 0, "begin: a PostgreSQL process on node a has crashed"},
		{"recovers if the standbys have more to replay", "a b c", 1, time.Second, farAhead, ""},
		{"is replaced if that recovery outlasts the lease", "a b c", 1, 5 * time.Second, farAhead, "begin: PostgreSQL on node a has been in crash recovery for more than 5s"},
		{"recovers in async mode", "a b; async", 2, 30 * time.Second, 0, ""},
		{"is replaced in async mode if recovery takes a minute", "a b; async", 1, time.Minute, 0, "begin: PostgreSQL on node a has been in crash recovery for more than 1m"},
		{"is replaced in a crash loop", "a b; async", 3, 1, 0, "begin: PostgreSQL on node a has crashed 3 times in a row"},
		{"is not interrupted without a successor", "a", 3, time.Hour, 0, "wait: PostgreSQL on node a has crashed 3 times in a row; no standby can be promoted"},
		{"stays once it has recovered", "a b c", 3, 0, 0, ""},
	} {
		t.Run(rule.name, func(t *testing.T) {
			got := firstDecision(t, rule.spec, "", func(r *state.Report) {
				if rule.elapsed > 0 {
					r.Server = pg.Server{State: pg.ServerStarting, CrashRecoveryFor: rule.elapsed}
				}
				r.Server.Crashes, r.Data.Checkpoint = rule.crashes, rule.checkpoint
			})
			if got != rule.want {
				t.Errorf("got %q, want %q", got, rule.want)
			}
		})
	}
}

func TestAPlannedRestartHasItsOwnTimeout(t *testing.T) {
	const timedOut = "the planned restart of PostgreSQL on node a has exceeded failover.restart_timeout (5m)"
	for _, rule := range []struct {
		name, spec, seen string
		step             state.StepKind
		elapsed          time.Duration
		unplanned, lost  bool
		want             string
	}{
		{name: "a slow shutdown", spec: "a b c", step: state.StepRestart, elapsed: time.Minute},
		{name: "a slow startup", spec: "a b c", seen: "a stopped", step: state.StepStart, elapsed: time.Minute},
		{name: "a shutdown that hangs", spec: "a b c", step: state.StepRestart, elapsed: 5 * time.Minute, want: timedOut},
		{name: "a startup that hangs", spec: "a b c", seen: "a stopped", step: state.StepStart, elapsed: 5 * time.Minute, want: timedOut},
		{name: "a startup that hangs in async mode", spec: "a b; async", seen: "a stopped", step: state.StepStart, elapsed: 5 * time.Minute, want: timedOut},
		{
			name: "a later unplanned start is limited to the lease",
			spec: "a b c", seen: "a stopped", step: state.StepStart, elapsed: 5 * time.Second,
			unplanned: true, want: "PostgreSQL on node a has been starting for more than 5s",
		},
		{
			name: "a lost host is still detected",
			spec: "a b c", seen: "a stopped", step: state.StepStart, elapsed: time.Second,
			lost: true, want: "no heartbeat from node a for more than 1s, and no other node can reach its PostgreSQL",
		},
	} {
		t.Run(rule.name, func(t *testing.T) {
			w := reconciletest.ConvergedWorld(t, rule.spec)
			rec, obs := reconciletest.WithRestart(w.Record, "a"), reconciletest.Observe(t, w, rule.seen)
			assigned, view := rec.Assignments["a"], obs.Nodes["a"]
			if rule.unplanned {
				assigned.Serial++
				assigned.Grant.StartPermit = assigned.Serial
			}
			view.Report.Serial, view.Report.Activity = assigned.Serial, &state.Activity{Step: rule.step, For: rule.elapsed}
			if rule.step == state.StepRestart {
				view.Report.UnresponsiveFor = rule.elapsed
			}
			rec.Assignments["a"], obs.Nodes["a"] = assigned, view
			obs.Primary.LSN = obs.Nodes["b"].Report.Server.LSN
			if rule.lost {
				obs.Primary.SinceContact, obs.Primary.ProbesFailed = 2*time.Second, true
			}
			next := failover.Decide(rec, obs)
			got := next.WaitingFor
			if next.Begin != nil {
				got = next.Begin.Failover.Reason
			}
			if got != rule.want || next.Restart != nil {
				t.Errorf("got %q, want %q", got, rule.want)
			}
		})
	}
}

func TestAStaleObservationIsNoEvidenceButTheAgentsTimersAre(t *testing.T) {
	for _, rule := range []struct {
		name   string
		modify func(*state.Report)
		fails  bool
	}{
		{"stopped", func(r *state.Report) { r.Server = pg.Server{State: pg.ServerStopped} }, false},
		{"unresponsive", func(r *state.Report) { r.UnresponsiveFor = time.Minute }, true},
		{"the observation hangs", func(r *state.Report) { r.UnknownFor = time.Minute }, true},
	} {
		t.Run(rule.name, func(t *testing.T) {
			w := reconciletest.ConvergedWorld(t, "a b c")
			obs := reconciletest.Observe(t, w, "")
			view := obs.Nodes["a"]
			view.Report.Serial, view.Report.PendingSerial = view.Report.Serial-1, view.Report.Serial
			rule.modify(&view.Report)
			obs.Nodes["a"] = view
			if next := failover.Decide(w.Record, obs); (next.Begin != nil) != rule.fails || next.Restart != nil {
				t.Errorf("got %+v", next)
			}
		})
	}
}

func TestAStallOfAllDisksDelaysOnlyTheFailoverFromALivePrimary(t *testing.T) {
	for _, c := range []struct {
		rule, seen string
		health     state.PrimaryHealth
		begins     bool
	}{
		{"only the primary stalls", "", state.PrimaryHealth{}, true},
		{"all disks stall", "", state.PrimaryHealth{StandbysStalled: true}, false},
		{"its server exits meanwhile", "a stopped", state.PrimaryHealth{StandbysStalled: true}, true},
		{"its host is lost", "", state.PrimaryHealth{StandbysStalled: true, SinceContact: time.Minute}, true},
	} {
		s := newCluster(t, "a b c", c.seen)
		withView("a", func(v *state.NodeView) { v.Report.UnresponsiveFor = time.Minute })(s)
		s.obs.Primary = c.health
		if next := failover.Decide(s.rec, s.obs); (next.Begin != nil) != c.begins {
			t.Errorf("%s: got %+v, want a failover: %t", c.rule, next, c.begins)
		}
	}
}
