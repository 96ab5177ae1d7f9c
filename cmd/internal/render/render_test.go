package render

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/survival"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

func TestElapsed(t *testing.T) {
	cases := map[time.Duration]string{
		-time.Second:             "0.0s",
		400 * time.Millisecond:   "0.4s",
		9990 * time.Millisecond:  "9.9s",
		42 * time.Second:         "42s",
		125 * time.Second:        "2m05s",
		3720 * time.Second:       "1h02m",
		100*time.Hour + 1:        "100h00m",
		59999 * time.Millisecond: "59s",
	}
	for d, want := range cases {
		if got := Elapsed(d); got != want {
			t.Errorf("%s: %s, want %s", d, got, want)
		}
	}
}

func TestStatusShowsAScheduledSwitchover(t *testing.T) {
	s := status.Status{
		Cluster: "demo", Revision: 3, Converged: true, Primary: "a", Term: 2, Timeline: 2,
		Raft:      status.RaftStatus{Leader: "b", Voters: []string{"a", "b", "c"}, HasQuorum: true},
		Scheduled: &state.ScheduledSwitchover{To: "b", At: time.Date(2026, 1, 31, 2, 0, 0, 0, time.UTC), By: "ann@desk"},
	}
	want := `Cluster demo  converged
  primary a (term 2, timeline 2)   raft leader b, 3 voters, quorum   revision 3

  scheduled: a switchover to b at 2026-01-31 02:00:00 UTC (2026-01-31 03:00:00 CET on this machine), by ann@desk

`
	out := Status(s, Style{Zone: time.FixedZone("CET", 3600)})
	if !strings.HasPrefix(out, want) {
		t.Error(cmp.Diff(want, out))
	}
}

func TestStatusShowsPoolers(t *testing.T) {
	s := status.Status{Cluster: "demo", Nodes: []status.NodeStatus{
		{Name: "a", Pooler: &state.PoolerReport{Server: "a", Clients: 12, Connections: 3}, ReadPooler: &state.PoolerReport{Server: "b", Clients: 3}},
		{Name: "b", Pooler: &state.PoolerReport{Server: "a", Clients: 21, Waiting: 1, LongestWait: 2345 * time.Millisecond, Connections: 20}, ReadPooler: &state.PoolerReport{Problem: "port 6433 is in use"}},
		{Name: "w"},
	}}
	out := Status(s, Style{})
	want := `
  POOLER        CONNECTED TO  CLIENTS  WAITING  LONGEST WAIT  SERVER CONNECTIONS
  a             a                  12        0             -                   3
  b             a                  21        1          2.3s                  20
  a, read_port  b                   3        0             -                   0
  b, read_port  not usable          -        -             -                   -
`
	if !strings.Contains(out, want) {
		t.Error(cmp.Diff(want, out))
	}
}

func TestStatusListsProblems(t *testing.T) {
	s := status.Status{
		Cluster: "demo", Revision: 3, Run: 7,
		Raft:    status.RaftStatus{Leader: "b", Voters: []string{"a", "b", "w"}, HasQuorum: true},
		Primary: "a", Term: 2, Timeline: 2,
		Nodes: []status.NodeStatus{
			{Name: "a", Role: state.RolePrimary, State: status.NodeRunning, Host: "10.0.0.11", Port: 5432, Timeline: 2, LSN: "0/5000060", Healthy: true, LastSeen: 40},
			{Name: "b", Role: state.RoleStandby, State: status.NodeRunning, Host: "10.0.0.12", Port: 5432, Timeline: 2, LSN: "0/5000000", LagBytes: 96, ReplayLagBytes: 36 << 20, ReplayPaused: true, Sync: "quorum", Healthy: true, LastSeen: 52, PendingRestart: true},
			{Name: "c", Role: state.RoleUnknown, State: status.NodeCloning, Host: "10.0.0.13", Port: 5432, LastSeen: 12, Activity: &state.Activity{Step: state.StepClone, Done: 412 * pg.MB, Total: 1229 * pg.MB}},
			{Name: "d", Role: state.RoleUnknown, State: status.NodeUnreachable, Host: "10.0.0.14", Port: 5432, LastSeen: -1, Reason: "its ramd has not reported yet"},
			{Name: "w", Role: state.RoleWitness, State: status.NodeAbsent, Host: "10.0.0.15", Healthy: true, LastSeen: 33},
		},
		Conditions: []state.Condition{
			{
				Code: "node_unreachable", Node: "d", Severity: state.Failure, Since: atTwo.Now.Add(-3 * time.Minute),
				Message: "its ramd has not reported yet", Remedy: "check that host 10.0.0.14 and its ramd are running, and that no firewall blocks it",
			},
			{Code: "known_defects", Severity: state.Info, Message: "it has 2 known defects", Detail: "one\ntwo"},
		},
	}
	want := `Cluster demo  not healthy: see the conditions below; run 7 in progress
  primary a (term 2, timeline 2)   raft leader b, 3 voters, quorum   revision 3

  NODE  ROLE     STATE        ADDRESS         TIMELINE  LSN        RECEIVE LAG  REPLAY LAG  SYNC    LAST SEEN  NOTE
  a     primary  running      10.0.0.11:5432         2  0/5000060            -           -  -            0.0s
  b     standby  running      10.0.0.12:5432         2  0/5000000         96 B       36 MB  quorum       0.0s  settings need a restart; WAL replay is paused
  c     unknown  cloning      10.0.0.13:5432         -  -                    -           -  -            0.0s  cloning, 412 MB of 1.2 GB
  d     unknown  unreachable  10.0.0.14:5432         -  -                    -           -  -         unknown
  w     witness  voting       10.0.0.15              -  -                    -           -  -            0.0s

Conditions:
  error    node d: its ramd has not reported yet [node_unreachable] -> check that host 10.0.0.14 and its ramd are running, and that no firewall blocks it
  notice   it has 2 known defects [known_defects]
`
	if diff := cmp.Diff(want, Status(s, Style{})); diff != "" {
		t.Error(diff)
	}
	if diff := cmp.Diff(want+"           - one\n           - two\n", Status(s, Style{Verbose: true})); diff != "" {
		t.Error(diff)
	}
	narrow := `Cluster demo  not healthy: see the conditions below; run 7 in progress
  primary a (term 2, timeline 2)   raft leader b, 3 voters, quorum   revision 3

  NODE  ROLE     STATE        ADDRESS         RECEIVE LAG  REPLAY LAG  SYNC
  a     primary  running      10.0.0.11:5432            -           -  -
  b     standby  running      10.0.0.12:5432         96 B       36 MB  quorum
  c     unknown  cloning      10.0.0.13:5432            -           -  -
  d     unknown  unreachable  10.0.0.14:5432            -           -  -
  w     witness  voting       10.0.0.15                 -           -  -
  node b: settings need a restart; WAL replay is paused
  node c: cloning, 412 MB of 1.2 GB

Conditions:
  error    node d: its ramd has not reported yet [node_unreachable, for 3m00s]
           -> check that host 10.0.0.14 and its ramd are running, and that no
           firewall blocks it
  notice   it has 2 known defects [known_defects]
`
	if diff := cmp.Diff(narrow, Status(s, Style{Width: 80, Now: atTwo.Now})); diff != "" {
		t.Error(diff)
	}
	for width := 55; width < 160; width++ {
		for line := range strings.SplitSeq(Status(s, Style{Width: width, Color: true}), "\n") {
			if visible(line) > width {
				t.Errorf("wider than %d columns: %q", width, line)
			}
		}
	}
}

func TestStatusVerdicts(t *testing.T) {
	up := status.RaftStatus{HasQuorum: true}
	cases := map[string]status.Status{
		"converged": {Converged: true, Revision: 1, Raft: up},
		"paused: the cluster makes no automatic changes": {Converged: true, Paused: true, Revision: 1, Raft: up},
		"no spec applied yet":                            {},
		"not converged: see below, and ramctrl plan":     {Revision: 1, Raft: up},
		"run 4 in progress":                              {Revision: 1, Run: 4, Raft: up},
		"demo  WRITES WAIT: commits need 1":              {Cluster: "demo", Revision: 1, Run: 4, Paused: true, Raft: up, WritesWait: "commits need 1 of b, and 0 of them replicate"},
		"NO QUORUM: writes may stop until":               {Revision: 1, Run: 4, Paused: true},
		"THE DISK OF THE PRIMARY IS FULL":                {Revision: 1, Run: 4, Raft: up, Nodes: []status.NodeStatus{{Role: state.RolePrimary, DiskFull: true}}},
		"a disk is full":                                 {Revision: 1, Raft: up, Nodes: []status.NodeStatus{{Role: state.RoleStandby, DiskFull: true}}},
		"primary none   raft leader none":                {},
		"0 voters, NO QUORUM":                            {},
		"raft leader x, 1 voter, NO QUORUM":              {Raft: status.RaftStatus{Leader: "x", Voters: []string{"x"}}},
	}
	for want, s := range cases {
		if out := Status(s, Style{}); !strings.Contains(out, want) {
			t.Errorf("no %q in %q", want, out)
		}
	}
}

func TestARunIsShownAsAnErrorOnlyIfItHasStalled(t *testing.T) {
	for _, alertSince := range []time.Time{{}, time.Unix(1, 0)} {
		s := status.Status{Revision: 1, Run: 2, Raft: status.RaftStatus{HasQuorum: true}}
		s.Conditions = append(s.Conditions, state.Condition{Code: "run_in_progress", Severity: state.Failure, Since: alertSince})
		stalled := !alertSince.IsZero()
		if out := Status(s, Style{}); strings.Contains(out, "error") != stalled || !strings.Contains(out, "run 2 in progress") {
			t.Errorf("stalled: %t\n%s", stalled, out)
		}
		if onPage := Overview(s, Style{}).Status.Conditions; (len(onPage) > 0) != stalled {
			t.Errorf("stalled: %t; the page shows %v", stalled, onPage)
		}
	}
}

func TestThePageStatesTheOutcomeOfAFailover(t *testing.T) {
	s := status.Status{
		Revision: 1, Primary: "b", Raft: status.RaftStatus{HasQuorum: true},
		Nodes: []status.NodeStatus{{Name: "b", Role: "primary", Healthy: true}},
	}
	for want, last := range map[string]status.RecentFailover{
		"Node b accepts writes. No synchronous commit was lost":            {Lossless: true},
		"Node b accepts writes. The failover may have lost commits: 16 kB": {PossibleLoss: "16 kB"},
		"Node b accepts writes. It is unknown whether":                     {},
	} {
		s.RecentFailover = &last
		if got := Overview(s, Style{}).Notes; !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	s.WritesWait = "no standby"
	if got := Overview(s, Style{}).Notes; strings.Contains(got, "accepts writes") {
		t.Errorf("while commits wait, got %q", got)
	}
}

func TestThePageStatesALossAndTheRemainingRedundancy(t *testing.T) {
	now := time.Unix(1000, 0)
	s := status.Status{
		Revision: 1, Run: 17, Primary: "b", Raft: status.RaftStatus{HasQuorum: true},
		Nodes: []status.NodeStatus{
			{Name: "a", State: status.NodeUnreachable}, {Name: "b", Healthy: true}, {Name: "c", Healthy: true},
		},
		Survival: survival.Table{{Kind: survival.DomainNode, Name: "b"}},
	}
	check := func(want string) {
		t.Helper()
		if got := Overview(s, Style{Now: now}).Verdict; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	check("node a is unreachable: 2 of 3 nodes are healthy, and commits would continue after the loss of another")
	s.RecentFailover = &status.RecentFailover{At: now.Add(-5 * time.Minute), OldPrimary: "a"}
	s.Survival[0].Outcome.Commits = survival.CommitsStop
	check("failover from node a 5m ago: 2 of 3 nodes are healthy, and commits would stop after the loss of node b")
	if got := statusVerdict(s, Style{}); !strings.HasPrefix(got, "failover from node a") {
		t.Errorf("the heading of ramctrl status is %q", got)
	}
	s.WritesWait = "no standby"
	check("WRITES WAIT: no standby")
	s.WritesWait = ""
	s.Nodes[0].Healthy = true
	check("run 17 in progress")
}

func TestTheHeadingPointsToErrors(t *testing.T) {
	brief := state.Condition{Code: "connection_failing", Severity: state.Failure}
	lasting := brief
	lasting.Since = time.Unix(1, 0)
	for _, c := range []struct {
		run       uint64
		condition state.Condition
		want      string
	}{
		{0, brief, "not healthy: see the conditions below"},
		{3, brief, "run 3 in progress"},
		{3, lasting, "not healthy: see the conditions below; run 3 in progress"},
	} {
		s := status.Status{Revision: 1, Run: c.run, Raft: status.RaftStatus{HasQuorum: true}}
		s.Conditions = append(s.Conditions, c.condition)
		if got := statusVerdict(s, Style{}); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

func TestReplicationFitsTheTerminal(t *testing.T) {
	standby := status.StandbyStatus{Receiver: "streaming", ReplayLSN: "1A/1C3D0300", LagSeconds: 28}
	standby.LSN = standby.ReplayLSN
	out := Replication(status.Replication{Primary: "a", Standbys: []status.StandbyStatus{standby}}, Style{Width: 80})
	if !fits(out, 80) || !strings.Contains(out, "28s") {
		t.Errorf("want the delay within 80 columns:\n%s", out)
	}
}

func TestReservedConnectionsDoNotExceedTheLimit(t *testing.T) {
	backends := make([]pg.Backend, 38)
	for i := range backends {
		backends[i] = pg.Backend{PID: i + 1, Type: pg.BackendClient, State: "idle"}
	}
	got := Sessions("a", pg.Activity{MaxConnections: 40, ReservedConnections: 3, Backends: backends}, SessionOptions{}, Style{})
	if want := "Node a  38 of 40 connections (3 reserved), 38 idle, 0 blocked\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestNodes(t *testing.T) {
	nodes := []api.NodeInfo{
		{NodeStatus: status.NodeStatus{Name: "a", Role: state.RolePrimary, Host: "10.0.0.11", Port: 5432, Zone: "north", Ramd: "v1.0.0"}, ID: 1, Priority: 100, Voter: true, APIPort: 8080, RaftPort: 7400, DataDir: "/srv/pg"},
		{NodeStatus: status.NodeStatus{Name: "w", Role: state.RoleWitness, Host: "10.0.0.13", Port: 5432}, ID: 3, Priority: 100, APIPort: 8080, RaftPort: 7400},
	}
	want := `NODE  ID  ROLE     HOST       POSTGRES   API  RAFT  VOTES  PRIORITY  ZONE   RAMD    DATA
a      1  primary  10.0.0.11      5432  8080  7400  yes         100  north  v1.0.0  /srv/pg
w      3  witness  10.0.0.13         -  8080  7400  no            -  -      -       -
`
	out := Nodes(nodes, Style{})
	if diff := cmp.Diff(want, out); diff != "" {
		t.Error(diff)
	}
}

func TestEventsShowSeverityAndLocalTime(t *testing.T) {
	at := time.Date(2026, 11, 20, 23, 30, 0, 0, time.UTC)
	events := []state.Event{
		{At: at, Kind: state.EventStep, Severity: state.Info, Node: "b", Message: "restart PostgreSQL on b", Reason: "shared_buffers"},
		{At: at, Kind: state.EventPause, Severity: state.Warning, Message: "paused"},
		{At: at, Kind: state.EventNode, Severity: state.Failure, Node: "c", Message: "two\nlines\x1b[2J"},
	}
	want := `2026-11-21 00:30:00  step       b         restart PostgreSQL on b  # shared_buffers
2026-11-21 00:30:00  pause      -         warning: paused
2026-11-21 00:30:00  node       c         error: two lines[2J
`
	out := Events(events, Style{Zone: time.FixedZone("CET", 3600)})
	if diff := cmp.Diff(want, out); diff != "" {
		t.Error(diff)
	}
}

func TestColorIsOnlyForTerminals(t *testing.T) {
	p := planner.Plan{Cluster: "demo", Changes: []planner.Change{{Action: planner.ActionDestroy, Object: "node c"}}}
	for _, style := range []Style{{}, {Color: true}} {
		out := Plan(p, style)
		if got := strings.Contains(out, "\x1b["); got != style.Color {
			t.Errorf("color %v: %q", style.Color, out)
		}
	}
}

func TestPlanSummary(t *testing.T) {
	steps := []planner.Step{{ID: "x"}, {ID: "y"}}
	base := planner.Base{Revision: 1}
	cases := map[string]planner.Plan{
		"Plan: 1 to add, 2 to change, 0 to destroy; 1 clone (412 MB), 2 restarts; writes are interrupted.": {
			Base: base, Steps: steps,
			Summary: planner.Summary{Create: 1, Update: 2, Clones: 1, Bytes: 412 * pg.MB, Restarts: 2, WritesInterrupted: true},
		},
		"Plan: 0 to add, 0 to change, 1 to destroy; 2 steps; writes continue; needs --allow-destroy.": {
			Base: base, Steps: steps, Summary: planner.Summary{Destroy: 1, Destructive: true},
		},
		"Plan: 0 to add, 0 to change, 0 to destroy; 2 clones.": {
			Steps: steps, Summary: planner.Summary{Clones: 2},
		},
		"Plan: nothing to do.": {},
	}
	for want, p := range cases {
		if got := PlanSummary(p); got != want {
			t.Errorf("%s\nwant %s", got, want)
		}
	}
}

func TestEscapeSequencesAreRemoved(t *testing.T) {
	p := planner.Plan{
		Cluster: "demo",
		Steps:   []planner.Step{{ID: "x", Summary: "go\x1b[2J\n", Reason: "\x9b1A", WaitingFor: "a\tb", Interrupts: "\x07", Destroys: "\r"}},
		Blocked: []planner.Blocker{{Reason: "x\x1b]0;title\x07"}},
	}
	out := Plan(p, Style{})
	if strings.ContainsAny(out, "\x1b\x07\r\t\u009b") {
		t.Errorf("%q", out)
	}
}

func TestClipDoesNotCountEscapeSequences(t *testing.T) {
	colored := Style{Color: true}.Bad("broken")
	cases := []struct {
		text  string
		width int
		want  string
	}{
		{"12345", 5, "12345"},
		{"123456", 5, "1234…"},
		{"123456", 0, "123456"},
		{colored, 6, colored},
		{colored, 4, "\x1b[31mbro\x1b[0m…\x1b[0m"},
		{"ääää", 3, "ää…"},
	}
	for _, c := range cases {
		if got := clip(c.text, c.width); got != c.want {
			t.Errorf("%q at %d: %q, want %q", c.text, c.width, got, c.want)
		}
	}
}

func TestReplicationShowsSlotsWithoutStandbys(t *testing.T) {
	slot := status.SlotStatus{Slot: pg.Slot{Name: "orders"}, Logical: true, RetainedBytes: 3 << 20}
	if got := Replication(status.Replication{Primary: "a", Slots: []status.SlotStatus{slot}}, Style{}); !strings.Contains(got, "3.0 MB") {
		t.Error(got)
	}
}

func TestStatusBracketsIPv6Addresses(t *testing.T) {
	s := status.Status{Nodes: []status.NodeStatus{{Name: "a", Host: "fd00::12", Port: 5432}}}
	if got := Status(s, Style{}); !strings.Contains(got, "[fd00::12]:5432") {
		t.Error(got)
	}
}

func TestPlanShowsDurationsAsInASpec(t *testing.T) {
	for from, want := range map[string]string{"1m0s": `"1m"`, "2h0m0s": `"2h"`, "1m30s": `"1m30s"`, "60s": `"60s"`} {
		if got := value(from); got != want {
			t.Errorf("value(%q) = %s, want %s", from, got, want)
		}
	}
}

// A spec that only reorders its grants has another digest, but no changes.
func TestAPlanWithoutChangesNamesTheCurrentRevision(t *testing.T) {
	got := Plan(planner.Plan{Cluster: "demo", Base: planner.Base{Revision: 12}, Revision: 13}, Style{})
	if want := "No changes: cluster demo matches the spec (revision 12).\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
