package failovercmd

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/status"
)

// newCluster is a cluster for the commands of this package.
func newCluster(t *testing.T) *ctltest.Cluster { return ctltest.NewCluster(t, Commands) }

// statusWith is how a cluster of a, b and c stands at one look.
func statusWith(change func(*status.Status)) status.Status {
	s := status.Status{
		Cluster: "demo", Revision: 3, Term: 5,
		Raft: status.RaftStatus{Leader: "c", Voters: []string{"a", "b", "c"}, HasQuorum: true},
	}
	for _, name := range []string{"a", "b", "c"} {
		s.Nodes = append(s.Nodes, status.NodeStatus{Name: name, Role: state.RoleStandby, State: status.NodeRunning, Healthy: true})
	}
	change(&s)
	return s
}

func inProgress(stopping bool, waits string, promised ...string) func(*status.Status) {
	return func(s *status.Status) {
		s.Failover = &status.FailoverStatus{Kind: state.KindSwitchover, OldPrimary: "a", StoppingOldPrimary: stopping, Disconnected: promised, Standbys: 2, WaitingFor: waits}
		s.Nodes[0] = status.NodeStatus{Name: "a", Role: state.RoleUnknown, State: status.NodeStopped}
	}
}

// withPrimary is a term with a primary, which runs as one or does not yet, and what a does.
func withPrimary(primary string, runs bool, a status.NodeStatus) func(*status.Status) {
	return func(s *status.Status) {
		s.Primary = primary
		a.Name = "a"
		s.Nodes[0] = a
		for i := range s.Nodes {
			if s.Nodes[i].Name == primary && runs {
				s.Nodes[i].Role, s.Nodes[i].State = state.RolePrimary, status.NodeRunning
			}
		}
	}
}

var (
	rewinding = status.NodeStatus{Role: state.RoleUnknown, State: status.NodeRewinding, Activity: &state.Activity{Step: state.StepRewind}}
	back      = status.NodeStatus{Role: state.RoleStandby, State: status.NodeRunning, Healthy: true}
	gone      = status.NodeStatus{Role: state.RoleUnknown, State: status.NodeUnreachable, Reason: "its ramd does not answer"}
)

// failingOver is a cluster in term 4 whose primary a gives way, as the scenes tell one
// after the other; the last one stays.
func failingOver(t *testing.T, cause state.FailoverKind, to string, scenes ...status.Status) *ctltest.Cluster {
	f := newCluster(t)
	p := failover.Preview{
		Format: 1, Kind: cause, Term: 4, Primary: "a", To: to, Clients: "sessions on a end",
		Nodes: []failover.PreviewNode{{Node: to, LSN: 0x5000060, Chosen: true, Note: "it is the furthest"}},
	}
	f.Always("GET /preflight/"+string(cause), p)
	f.Always("POST /"+string(cause), api.FailoverAnswer{Term: 5, OldPrimary: "a", Target: to, Event: 40, Preview: p})
	f.On("GET /status", func(before int, _ *http.Request) (any, error) {
		return scenes[min(before, len(scenes)-1)], nil
	})
	f.Always("GET /decisions/latest", state.DecisionRecord{Event: 41, Decision: state.Decision{Format: 1, Term: 5, Chosen: to, Reason: "it is the furthest"}})
	return f
}

func TestSwitchoverShowsItsPhases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := failingOver(t, state.KindSwitchover, "b",
			statusWith(inProgress(true, "a to shut down")), statusWith(inProgress(false, "", "b")), statusWith(inProgress(false, "", "b", "c")),
			statusWith(withPrimary("b", false, rewinding)), statusWith(withPrimary("b", true, rewinding)), statusWith(withPrimary("b", true, back)))
		got := ctltest.Typing(f, "yes\n").Run(context.Background(), "switchover", "--to", "b")
		want := `Switchover: primary a -> b

  NODE  LSN        LAG  NOTE
  b     0/5000060  0 B  it is the furthest

Clients: sessions on a end.
No acknowledged write is lost.

Make node b the primary instead of a?
Type yes to confirm: 
Switchover started (term 5):
  done  a is no longer the primary [0.0s]
  start shutting down a
  done  a has shut down [0.0s]
  start disconnecting the standbys from a, 1 of 2 done: b
  start choosing a primary
  done  the standbys have disconnected from a [0.0s]
  done  b is chosen as the primary of term 5 [0.1s]
  start promoting b
  done  b accepts writes [0.0s]
  start waiting for a to return as a standby, now rewinding
  done  a follows b [0.0s]
Done: node b accepts writes as the primary of term 5 after 0.2s. To see why it was chosen: ramctrl explain 41
`
		if got.Code != 0 || got.Stderr != "" {
			t.Errorf("exit code %d, %s", got.Code, got.Stderr)
		}
		if diff := cmp.Diff(want, got.Stdout); diff != "" {
			t.Error(diff)
		}
		var sent api.FailoverRequest
		f.Sent("POST /switchover", &sent)
		if sent.To != "b" || sent.By != "ann@desk" || sent.Term == nil || *sent.Term != 4 {
			t.Errorf("asked for %+v", sent)
		}
	})
}

func TestFailoverOutcomes(t *testing.T) {
	promising := statusWith(inProgress(false, "2 of b, c must promise", "b"))
	for _, rule := range []struct {
		name   string
		args   []string
		scenes []status.Status
		code   int
		// outcome is that of -o json; says is on standard error.
		outcome, says string
	}{
		{"a lost host is not waited for", nil, []status.Status{promising, statusWith(withPrimary("b", true, gone))}, 0, follow.Done, "Node a is not a standby yet: its ramd does not answer"},
		{"another node than the one asked for", []string{"--to", "c"}, []status.Status{statusWith(withPrimary("b", true, back))}, 1, otherPrimary, "node b became the primary, not the node that you asked for"},
		{"the old primary again", nil, []status.Status{statusWith(withPrimary("a", true, back))}, 1, samePrimary, "node a is the primary again: it is the furthest; see ramctrl explain 41"},
		{"a later term", nil, []status.Status{statusWith(func(s *status.Status) { s.Term = 6 })}, 1, follow.Superseded, "another failover or switchover has begun since"},
		{"nobody can be chosen", nil, []status.Status{promising}, 1, follow.Blocked, "there is no primary. The failover is waiting: 2 of b, c must promise"},
		{"time is up", []string{"--timeout", "1s"}, []status.Status{promising}, 1, follow.TimedOut, "Follow it with: ramctrl status --watch"},
		{"nobody watches", []string{"--detach"}, []status.Status{promising}, 0, follow.Detached, ""},
		{"time is up and there is a primary", []string{"--timeout", "1s"}, []status.Status{statusWith(withPrimary("b", true, rewinding))}, 0, follow.Done, "it did not return before --timeout"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := failingOver(t, state.KindFailover, "b", rule.scenes...)
				args := append([]string{"failover", "--auto-approve", "-o", "json"}, rule.args...)
				got := ctltest.Operator{Cluster: f}.Run(context.Background(), args...)
				var result failoverResult
				if err := json.Unmarshal([]byte(got.Stdout), &result); err != nil {
					t.Fatalf("%v: %s", err, got.Stdout)
				}
				if got.Code != rule.code || result.Outcome != rule.outcome || !strings.Contains(got.Stderr, rule.says) {
					t.Errorf("exit code %d, outcome %s\n%s", got.Code, result.Outcome, got.Stderr)
				}
			})
		})
	}
}

// A ramd that is cut off may tell of the past, and a new leader of nodes that it has
// not heard yet.
func TestFailoverIgnoresARamdWithoutALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		past := statusWith(func(s *status.Status) { s.Term, s.Primary = 4, "a" })
		alone := statusWith(withPrimary("b", true, gone))
		alone.Raft.HasQuorum = false
		unheard := statusWith(withPrimary("b", true, status.NodeStatus{State: status.NodeUnreachable, Reason: "its ramd has not reported yet"}))
		f := failingOver(t, state.KindFailover, "b", past, alone, unheard, statusWith(withPrimary("b", true, back)))
		got := ctltest.Operator{Cluster: f}.Run(context.Background(), "failover", "--auto-approve")
		if got.Code != 0 || got.Stderr != "" || !strings.Contains(got.Stdout, "a follows b") {
			t.Errorf("exit code %d\n%s\n%s", got.Code, got.Stdout, got.Stderr)
		}
	})
}

func TestCtrlCLeavesAFailoverRunning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, interrupt := context.WithCancel(context.Background())
		f := failingOver(t, state.KindFailover, "b", statusWith(inProgress(false, "")))
		f.On("GET /status", func(before int, _ *http.Request) (any, error) {
			if before == 2 {
				interrupt()
			}
			return statusWith(inProgress(false, "")), nil
		})
		got := ctltest.Operator{Cluster: f}.Run(ctx, "failover", "--auto-approve")
		want := "ramctrl: stopped following; the failover continues. Follow it with: ramctrl status --watch\n"
		if got.Code != 1 || got.Stderr != want {
			t.Errorf("exit code %d, %q", got.Code, got.Stderr)
		}
	})
}

func TestFailoverNeedsConfirmation(t *testing.T) {
	refused := func(f *ctltest.Cluster) {
		f.Always("GET /preflight/switchover", failover.Preview{Kind: state.KindSwitchover, Primary: "a", Refusals: state.Reasons{{Message: "node b is 144 MB behind"}}})
	}
	for _, rule := range []struct {
		name    string
		prepare func(*ctltest.Cluster)
		typed   *string
		args    []string
		says    string
	}{
		{"no terminal", nil, nil, nil, "there is no terminal to ask for confirmation: add --auto-approve"},
		{"no", nil, new("no\n"), nil, "not confirmed: nothing was changed"},
		{"nothing", nil, new(""), nil, "not confirmed: nothing was changed"},
		{"a refusal, whatever is approved", refused, nil, []string{"--auto-approve"}, "the cluster refuses this switchover"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			f := failingOver(t, state.KindSwitchover, "b", statusWith(withPrimary("b", true, back)))
			if rule.prepare != nil {
				rule.prepare(f)
			}
			got := ctltest.Operator{Cluster: f, Answers: rule.typed}.Run(context.Background(), append([]string{"switchover"}, rule.args...)...)
			if got.Code != 1 || !strings.Contains(got.Stderr, rule.says) || f.Made("POST /switchover") != 0 {
				t.Errorf("exit code %d, %s", got.Code, got.Stderr)
			}
		})
	}
}

func TestFailoverShowsDataLossBeforeItAsks(t *testing.T) {
	f := failingOver(t, state.KindFailover, "b", statusWith(withPrimary("b", true, gone)))
	f.On("GET /preflight/failover", func(_ int, r *http.Request) (any, error) {
		if r.URL.Query().Get("accept_data_loss") != "true" || r.URL.Query().Get("to") != "b" {
			t.Errorf("asked for %s", r.URL.RawQuery)
		}
		return failover.Preview{
			Kind: state.KindFailover, Term: 4, Primary: "a", To: "b",
			Loss: &failover.Loss{Bytes: 96, AtMost: true, Text: "at most 96 B of WAL"}, Warnings: []string{"commits wait"},
		}, nil
	})
	got := ctltest.Typing(f, "no\n").Run(context.Background(), "failover", "--to", "b", "--accept-data-loss")
	for _, part := range []string{"ACKNOWLEDGED WRITES MAY BE LOST:\n  ! at most 96 B of WAL", "Warnings:\n  ! commits wait", "Make node b the primary, and accept the data loss described above?"} {
		if !strings.Contains(got.Stdout, part) {
			t.Errorf("%q is not in\n%s", part, got.Stdout)
		}
	}
}
