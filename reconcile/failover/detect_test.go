package failover_test

import (
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

// firstDecision describes what the leader does about primary a, after change was applied to its report.
func firstDecision(t *testing.T, spec, seen string, change func(*state.Report)) string {
	t.Helper()
	w := reconciletest.SettledWorld(t, spec)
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
	const unreadable = "PostgreSQL on a has stopped, and its data directory cannot be read"
	for _, rule := range []struct {
		name, spec, seen string
		unknownFor       time.Duration
		want             string
	}{
		{"is replaced if it has stopped", "a b c", "a stopped, unreadable", 0, "begin: " + unreadable},
		{"is not restarted in async mode", "a b; async", "a stopped, unreadable", 0, "begin: " + unreadable},
		{"is not restarted without a successor", "a", "a stopped, unreadable", 0, "wait: " + unreadable + "; no standby can take over"},
		{"stays while it answers", "a b c", "a unreadable", 0, ""},
		{"stays after one failed probe", "a b c", "a unknown, unreadable", time.Second, ""},
		{"is replaced after a lease", "a b c", "a unknown, unreadable", 5 * time.Second, "begin: the state of PostgreSQL on a has been unknown for 5s"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			got := firstDecision(t, rule.spec, rule.seen, func(r *state.Report) { r.UnknownFor = rule.unknownFor })
			if got != rule.want {
				t.Errorf("got %q, want %q", got, rule.want)
			}
		})
	}
}
