package failover_test

import (
	"maps"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/state"
)

// A failover in the middle of a rolling restart finds different values on the standbys.
func TestStandbysGetTheMinimumsOfTheNewPrimary(t *testing.T) {
	const name = "max_connections"
	for _, rule := range []struct {
		name              string
		running, assigned string // on b, which becomes the primary
		standby, want     string // assigned to c, before and after the failover
	}{
		{name: "nothing changes", running: "100"},
		{name: "b has yet to restart with a lower value", running: "256", want: "256"},
		{name: "b has yet to restart with a higher value", running: "100", assigned: "300", want: "300"},
		{name: "c is below the default", running: "100", standby: "50", want: "100"},
		{name: "c has a higher value", running: "100", standby: "300", want: "300"},
		{name: "c has a lower value in octal", running: "100", standby: "0120", want: "100"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			s := newCluster(t, "a b c", "a silent 1m")
			s.obs.Primary = state.PrimaryHealth{SinceContact: time.Minute, ProbesFailed: true}
			s.next()
			for node, value := range map[string]string{"b": rule.assigned, "c": rule.standby} {
				a := s.rec.Assignments[node]
				a.Settings = maps.Clone(a.Settings)
				delete(a.Settings, name)
				if value != "" {
					a.Settings[name] = value
				}
				s.rec.Assignments[node] = a
			}
			s.obs.Nodes["b"].Report.Server.Settings[name] = rule.running

			cmd := failover.Decide(s.rec, s.obs).Complete
			if cmd == nil || cmd.Node != "b" || len(cmd.Assignments) != 2 {
				t.Fatalf("got %+v, want c to follow b", cmd)
			}
			if got := cmd.Assignments[1].Settings[name]; got != rule.want {
				t.Errorf("c is assigned %q, want %q", got, rule.want)
			}
			if got := s.rec.Assignments["c"].Settings[name]; got != rule.standby {
				t.Errorf("the decision has changed the cluster state to %q", got)
			}
		})
	}
}
