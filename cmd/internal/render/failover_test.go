package render

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

func TestStatusDuringAFailover(t *testing.T) {
	s := status.Status{
		Cluster: "demo", Revision: 3, Term: 5,
		Raft: status.RaftStatus{Leader: "b", Voters: []string{"a", "b", "c"}, HasQuorum: true},
		Failover: &status.FailoverStatus{
			Kind: state.KindFailover, OldPrimary: "a", Target: "c", Reason: "no heartbeat from a for 1s", By: "b",
			ElapsedMS: 1700, AcceptLoss: true, Disconnected: []string{"b"}, Standbys: 2, WaitingFor: "2 of b, c must promise, 1 have",
		},
		Nodes:      []status.NodeStatus{{Name: "a", Role: state.RoleUnknown, State: status.NodeDemoted, Host: "10.0.0.11", Port: 5432, LastSeen: 40, Reason: "it waits"}},
		Conditions: []state.Condition{{Code: "sync_reduced", Severity: state.Warning, Message: "SYNCHRONOUS REPLICATION IS OFF"}},
	}
	want := `Cluster demo  NO PRIMARY: no writes until the failover is complete
  primary NONE (failover in progress, term 5)   raft leader b, 3 voters, quorum   revision 3

  FAILOVER IN PROGRESS for 1.7s: no heartbeat from a for 1s (by b)
    old primary   a
    disconnected  1 of 2 standbys: b
    requested     c
    data loss     accepted by an operator
    waiting       2 of b, c must promise, 1 have

  NODE  ROLE     STATE   ADDRESS         TIMELINE  LSN  RECEIVE LAG  REPLAY LAG  SYNC  LAST SEEN  NOTE
  a     unknown  fenced  10.0.0.11:5432         -  -              -           -  -          0.0s

Conditions:
  warning  SYNCHRONOUS REPLICATION IS OFF [sync_reduced]
`
	out := Status(s, Style{})
	if diff := cmp.Diff(want, out); diff != "" {
		t.Error(diff)
	}
	s.Paused = true
	if out := Status(s, Style{}); !strings.Contains(out, "NO PRIMARY, and paused") {
		t.Error(out)
	}
}

func TestAPrimaryThatIsBeingReplacedIsShownAsTheOldOne(t *testing.T) {
	s := status.Status{
		Cluster: "demo", Revision: 3, Failover: &status.FailoverStatus{Kind: state.KindSwitchover, OldPrimary: "a"},
		Nodes: []status.NodeStatus{{Name: "a", Role: state.RolePrimary, State: status.NodeRunning}},
	}
	if out := Status(s, Style{}); !strings.Contains(out, "NO PRIMARY") || !strings.Contains(out, "a     old primary  running") {
		t.Error(out)
	}
}

func TestRejectedPreflightNamesNoNewPrimary(t *testing.T) {
	out := Preflight(dryrun.Preview{
		Kind: state.KindFailover, Term: 5, InProgress: true, Primary: "a",
		Nodes:      []dryrun.PreviewNode{{Node: "b", LSN: 0x5000060, Lag: 4096, Note: "it has\npromised"}, {Node: "c", Note: "its ramd does not respond"}},
		Rejections: state.Reasons{{Message: "no node could be chosen now"}}, Warnings: []string{"run 7 is in progress"},
	}, Style{})
	want := `Failover: no primary, and a failover from a is in progress (term 5)

  NODE  LSN           LAG  NOTE
  b     0/5000060  4.0 kB  it has promised
  c     -               -  its ramd does not respond

Warnings:
  ! run 7 is in progress

Rejected:
  ! no node could be chosen now
`
	if diff := cmp.Diff(want, out); diff != "" {
		t.Error(diff)
	}
}

func TestLostStateIsListed(t *testing.T) {
	lost := dryrun.LostWithPrimary(pg.PrimaryOnly{Databases: []pg.PrimaryOnlyObjects{{Database: "app", UnloggedTables: []pg.UnloggedTable{{Name: "public.cache", Size: pg.GB}}}}})
	preview := Preflight(dryrun.Preview{Kind: state.KindSwitchover, Primary: "a", To: "b", LostState: lost}, Style{})
	want := `Switchover: primary a -> b
No acknowledged write is lost, except those to unlogged tables.

Lost with the old primary:
  ! content of unlogged table public.cache in database app (1.0 GB)
`
	if diff := cmp.Diff(want, preview); diff != "" {
		t.Error(diff)
	}
	plan := Plan(planner.Plan{Cluster: "demo", Steps: []planner.Step{{ID: "restart/a"}}, LostState: lost}, Style{})
	if want := "Lost in the restart of the primary:\n\n  ! content of unlogged table"; !strings.Contains(plan, want) {
		t.Errorf("want %q in\n%s", want, plan)
	}
}

func TestChoiceRuleAfterACleanShutdown(t *testing.T) {
	in := state.FailoverInput{
		Format: 1, Term: 2, Kind: state.KindSwitchover, Target: "b",
		SyncSets:   []state.SyncSet{{K: 1, Members: []string{"b", "c"}}},
		OldPrimary: state.OldPrimary{Node: "a", Dead: true, ShutDownCleanly: true, LSN: 0x50, EndTimeline: 1},
		Nodes:      []state.Candidate{{Node: "b", Priority: 100, Promised: true, Timeline: 1, LSN: 0x60}, {Node: "c", Priority: 100}},
	}
	want := "a has shut down cleanly, and b has all of its WAL"
	if v := failover.ChoosePrimary(in); v.Chosen != "b" || choiceRule(in, v.Chosen) != want {
		t.Errorf("%s is chosen by the rule %q", v.Chosen, choiceRule(in, v.Chosen))
	}
}

// The primary was lost before a standby followed it.
func TestChoiceRuleWhenNoStandbyCouldConfirmACommit(t *testing.T) {
	in := state.FailoverInput{SyncSets: []state.SyncSet{{K: 2, Members: []string{"b"}}}, OldPrimary: state.OldPrimary{Node: "a"}}
	if got, want := choiceRule(in, "b"), "too few standbys followed a to confirm a commit, so nothing that it wrote was acknowledged"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

func TestChoiceReportsUnmetRule(t *testing.T) {
	in := state.FailoverInput{
		Format: 1, Term: 5, Kind: state.KindFailover, AcceptLoss: true, WaitedFor: 6 * time.Second,
		SyncSets: []state.SyncSet{{K: 1, Members: []string{"b", "c"}}}, OldPrimary: state.OldPrimary{Node: "a"},
		Nodes: []state.Candidate{{Node: "b", Priority: 100, Promised: true, Timeline: 1, LSN: 0x60}},
	}
	resp := api.DecisionResponse{
		DecisionRecord: state.DecisionRecord{Event: 41, Input: in, Decision: state.Decision{Term: 5, Chosen: "b", Reason: "it is reachable", PossibleLoss: "writes after 0/60", Nodes: []state.NodeDecision{{Node: "b", Chosen: true, Reason: "it is reachable"}}}},
		Began:          &state.Event{Seq: 40, Reason: "no heartbeat from a"},
	}
	want := `Term 5: node b was chosen
  event     41, -
  because   it is reachable
  may lose  writes after 0/60
  cause     failover from a, event 40: no heartbeat from a, data loss accepted by an operator; decided after 6.0s
  rule      not met: 2 of the standbys b, c must disconnect from the old primary to guarantee that one of them has every acknowledged write

  NODE  DISCONNECTED  TIMELINE  LSN   PRIORITY  ZONE  WHY
  b     yes                  1  0/60       100  -     it is reachable
`
	out := Choice(resp, Style{})
	if diff := cmp.Diff(want, out); diff != "" {
		t.Error(diff)
	}
}

func TestChoiceRuleNamesEachSyncSetOnce(t *testing.T) {
	both, one := state.SyncSet{K: 1, Members: []string{"b", "c"}}, state.SyncSet{K: 1, Members: []string{"b"}}
	got := choiceRule(state.FailoverInput{SyncSets: []state.SyncSet{both, one, both, one}}, "b")
	if want := "not met: 2 of the standbys b, c, and 1 of the standbys b must "; !strings.HasPrefix(got, want) {
		t.Errorf("got %q, want the prefix %q", got, want)
	}
}
