package failover_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/promotion"
	"github.com/ramhq/ram/spec"
)

// cluster has a leader that calls Decide, and agents that apply their assignments immediately, as far as their servers
// allow.
type cluster struct {
	t   *testing.T
	rec *state.Record
	obs state.Observed
	// The servers of broken nodes stop whenever they are started. The server of stuck cannot be
	// promoted.
	broken []string
	stuck  string
}

func newCluster(t *testing.T, text, seenText string, broken ...string) *cluster {
	t.Helper()
	w := reconciletest.ConvergedWorld(t, text)
	s := &cluster{t: t, rec: w.Record, obs: reconciletest.Observe(t, w, seenText), broken: broken}
	s.runAgents()
	return s
}

// runAgents applies the assignments, and updates the reports.
func (s *cluster) runAgents() {
	for name, v := range s.obs.Nodes {
		a, r := s.rec.Assignments[name], &v.Report
		if a.Role() == "" || !v.Reachable {
			continue
		}
		r.Serial, r.WrittenSerial, r.Problem, r.Activity = a.Serial, a.Serial, nil, nil
		switch {
		case slices.Contains(s.broken, name):
			r.Server, r.LoadedSerial, r.StartedSerial = pg.Server{State: pg.ServerStopped}, 0, 0
			r.Data.ControlState, r.Data.Standby = "in production", false
			if a.Role() == state.RolePrimary {
				r.UsedStartPermit = a.Serial
			}
		case name == s.stuck && a.Role() == state.RolePrimary:
			if r.Server.State == pg.ServerStopped {
				r.LoadedSerial, r.StartedSerial = 0, 0
			}
			r.Problem = &state.Problem{Step: state.StepFailover, Text: "no space left on device", Attempts: 3}
		default:
			r.LoadedSerial, r.AppliedSerial, r.Server.Recovery = a.Serial, a.Serial, a.Role() == state.RoleStandby
			r.Server.AllWALRead, r.Data.Standby = r.Server.Recovery, r.Server.Recovery
			if a.Detached() {
				r.Server.Receiver = nil
			}
		}
		s.obs.Nodes[name] = v
	}
	s.obs.Primary.FailoverFor, s.obs.Primary.PromisesRequestedFor, s.obs.Primary.LeasesRevokedFor = time.Minute, time.Minute, time.Minute
}

// next applies the next decision and describes it in one line, which is empty if there is nothing to do.
func (s *cluster) next() string {
	s.t.Helper()
	d := failover.Decide(s.rec, s.obs)
	var cmd state.Command
	var line string
	switch {
	case d.Begin != nil:
		cmd.BeginFailover, line = d.Begin, "begin: "+d.Begin.Failover.Reason
	case d.Complete != nil:
		cmd.CompleteFailover, line = d.Complete, "choose "+d.Complete.Node+": "+d.Complete.Decision.Decision.Reason
	case d.Evict != nil:
		cmd.BeginFailover, line = d.Evict, "leave: "+d.Evict.Failover.Reason
	case d.Restart != nil:
		cmd.BeginStep, line = &state.BeginStep{Step: "restart", Change: *d.Restart}, "restart "+s.rec.Primary
	case d.WaitingFor != "":
		return "wait: " + d.WaitingFor
	default:
		return ""
	}
	s.rec = reconciletest.Apply(s.t, s.rec, cmd)
	s.runAgents()
	return line
}

// lines returns the next decisions, at most n.
func (s *cluster) lines(n int) []string {
	s.t.Helper()
	var lines []string
	for range n {
		line := s.next()
		if line == "" {
			break
		}
		lines = append(lines, line)
		if strings.HasPrefix(line, "wait: ") {
			break
		}
	}
	return lines
}

func TestAPrimaryThatCannotStartIsReplaced(t *testing.T) {
	for _, rule := range []struct {
		name, spec string
		endOfWAL   pg.LSN // the end of the primary's WAL
		want       []string
	}{
		{"immediately in quorum mode", "a b c", 0x400, []string{
			"begin: PostgreSQL on node a has stopped",
			"choose c: it has the most WAL of the standbys that can be promoted",
		}},
		{"after a restart in async mode", "a b; async", 0x400, []string{
			"restart a",
			"begin: PostgreSQL on node a has stopped",
			"choose a: it has every acknowledged write and can be restarted",
			"restart a",
			"begin: PostgreSQL on node a has stopped",
			"choose b: it has the most WAL of the standbys that can be promoted; synchronous replication was not active",
		}},
		{"not by a standby that lags more than max_lag", "a b; async", 0x300 + 16*pg.LSN(pg.MB) + 1, []string{
			"restart a", "restart a", "restart a", "restart a", "restart a", "restart a", "restart a", "restart a",
		}},
	} {
		t.Run(rule.name, func(t *testing.T) {
			s := newCluster(t, rule.spec, "b lsn 0/300", "a")
			s.obs.Primary.LSN = rule.endOfWAL
			if diff := cmp.Diff(rule.want, s.lines(8)); diff != "" {
				t.Error(diff)
			}
		})
	}
}

// Standbys may promise while the last processes of the old server are still exiting. In async mode no node is chosen
// until those processes have exited, because nothing else prevents two primaries.
func TestAFailoverBeginsAsSoonAsThePostmasterHasExited(t *testing.T) {
	for spec, want := range map[string]string{"a b c": "choose c: ", "a b; async": "wait: "} {
		s := newCluster(t, spec, "b lsn 0/400", "a")
		s.rec.Assignments["a"] = restartedInPlace(s.rec.Assignments["a"])
		s.runAgents()
		a := s.obs.Nodes["a"]
		a.Report.Server = pg.Server{State: pg.ServerStopping, KillingOrphans: true}
		s.obs.Nodes["a"] = a
		if got := s.next(); got != "begin: PostgreSQL on node a has stopped" {
			t.Fatalf("%s: got %q, want a failover to begin", spec, got)
		}
		a = s.obs.Nodes["a"]
		a.Report.Server = pg.Server{State: pg.ServerStopping, KillingOrphans: true}
		s.obs.Nodes["a"], s.obs.Primary.FailoverFor, s.obs.Primary.LeasesRevokedFor = a, 0, 0
		if got := s.next(); !strings.HasPrefix(got, want) {
			t.Errorf("%s: %s, want %s", spec, got, want)
		}
	}
}

// PostgreSQL marks itself as shut down while it still sends WAL. Standbys promise when they have the last WAL record.
// In async mode the switchover also waits for the old server's last process to exit.
func TestASwitchoverContinuesAsSoonAsTheOldPrimaryHasShutDown(t *testing.T) {
	for spec, want := range map[string]string{"a b c": "choose b: ", "a b c; async": "wait: the lease of node a must expire"} {
		s := newCluster(t, spec, "b lsn 0/500; c lsn 0/480")
		slot, b := pg.Slot{Name: "cdc", RestartLSN: 0x400}, s.obs.Nodes["b"]
		slots := state.LogicalSlots{{SlotDefinition: slot.Definition(), State: state.SlotProtected, Term: s.rec.Term}}
		b.Report.Server.LogicalSlots = []pg.Slot{slot}
		s.obs.Nodes["b"], s.rec.Slots = b, slots
		s.rec = reconciletest.Apply(t, s.rec, state.Command{BeginFailover: failover.BeginRequested(s.rec, state.KindSwitchover, "", failover.Consent{})})
		s.runAgents()
		s.obs.Primary = state.PrimaryHealth{}
		ending := func(control string) {
			a := s.obs.Nodes["a"]
			a.Report.Server = pg.Server{State: pg.ServerStopping, Guarded: true}
			a.Report.Data.ControlState, a.Report.Data.Checkpoint, a.Report.Data.Standby = control, 0x470, false
			s.obs.Nodes["a"] = a
		}
		ending("in production")
		if got := s.next(); got != "wait: node a is shutting down" {
			t.Fatalf("%s: got %q, want to wait for the shutdown of a", spec, got)
		}
		serial := s.rec.Assignments["a"].Serial
		ending("shut down")
		if got := s.next(); got != "begin: requested by an operator" {
			t.Fatalf("%s: got %q, want the switchover to continue", spec, got)
		}
		for name, a := range s.rec.Assignments {
			if name == "a" && a.Serial != serial || name != "a" && (!a.Detached() || a.Duty.Replay.CatchUpTo != 0x470) {
				t.Errorf("%s: node %s has %+v", spec, name, a)
			}
		}
		ending("shut down")
		s.obs.Primary = state.PrimaryHealth{}
		if got := s.next(); !strings.HasPrefix(got, want) {
			t.Errorf("%s: %s, want %s", spec, got, want)
		}
		if diff := cmp.Diff(slots, s.rec.Slots); diff != "" {
			t.Errorf("%s: no consumer can be ahead of the last record, but the slots have changed:\n%s", spec, diff)
		}
	}
}

// The standbys promise while the old server exits, so the choice may fall into any stage of that.
func TestACleanShutdownCountsInEveryStageOfTheExit(t *testing.T) {
	for name, stage := range map[string]state.Report{
		"the postmaster is running": {Server: pg.Server{State: pg.ServerStopping, Guarded: true}},
		"the postmaster has exited": {Server: pg.Server{State: pg.ServerStopping, Guarded: true, KillingOrphans: true}},
		"the agent is busy": {
			Server:     pg.Server{State: pg.ServerStopped},
			AgentFacts: state.AgentFacts{Activity: &state.Activity{}},
		},
		"the agent is idle": {Server: pg.Server{State: pg.ServerStopped}},
	} {
		s := newCluster(t, "a b c", "b lsn 0/500; c lsn 0/480")
		slot, b := pg.Slot{Name: "cdc", RestartLSN: 0x400}, s.obs.Nodes["b"]
		slots := state.LogicalSlots{{SlotDefinition: slot.Definition(), State: state.SlotProtected, Term: s.rec.Term}}
		b.Report.Server.LogicalSlots = []pg.Slot{slot}
		s.obs.Nodes["b"], s.rec.Slots = b, slots
		s.rec = reconciletest.Apply(t, s.rec, state.Command{BeginFailover: failover.BeginRequested(s.rec, state.KindSwitchover, "", failover.Consent{})})
		s.runAgents()
		next := func(r state.Report) string {
			a := s.obs.Nodes["a"]
			a.Report.Server, a.Report.Activity = r.Server, r.Activity
			a.Report.Data.ControlState, a.Report.Data.Checkpoint, a.Report.Data.Standby = "shut down", 0x470, false
			s.obs.Nodes["a"], s.obs.Primary = a, state.PrimaryHealth{}
			return s.next()
		}
		if got := next(state.Report{Server: pg.Server{State: pg.ServerStopping}}); got != "begin: requested by an operator" {
			t.Fatalf("%s: got %q, want the switchover to continue", name, got)
		}
		if got := next(stage); !strings.HasPrefix(got, "choose b: ") {
			t.Errorf("%s: got %q, want b to be chosen", name, got)
		}
		if diff := cmp.Diff(slots, s.rec.Slots); diff != "" {
			t.Errorf("%s: no consumer can be ahead of the last record, but the slots have changed:\n%s", name, diff)
		}
	}
}

func TestASwitchoverWaitsForTheShutdownWhileTheOldPrimaryReports(t *testing.T) {
	for sinceReport, want := range map[time.Duration]string{0: "wait: node a is shutting down", time.Minute: "begin: requested by an operator"} {
		s := newCluster(t, "a b c", "b lsn 0/500; c lsn 0/480")
		s.rec = reconciletest.Apply(t, s.rec, state.Command{BeginFailover: failover.BeginRequested(s.rec, state.KindSwitchover, "", failover.Consent{})})
		s.runAgents()
		a := s.obs.Nodes["a"]
		a.Report.Server, a.SinceReport = pg.Server{State: pg.ServerStopping, Guarded: true}, sinceReport
		a.Report.Data.ControlState, a.Report.Data.Standby = "shutting down", false
		s.obs.Nodes["a"], s.obs.Primary = a, state.PrimaryHealth{SinceContact: time.Minute, ProbesFailed: true}
		if got := s.next(); got != want {
			t.Errorf("%s after its last report: got %q, want %q", sinceReport, got, want)
		}
	}
}

func restartedInPlace(a state.Assignment) state.Assignment {
	a.Duty.Primary.RestartedInPlace = true
	return a
}

// The cluster was restored on a, which fails before b has been re-cloned.
func TestDataFromBeforeARestoreIsNeverPromoted(t *testing.T) {
	s := newCluster(t, "a b; async", "b lsn 0/900")
	s.rec.MinGeneration = s.obs.Nodes["a"].Report.Data.Generation + 1
	a := s.obs.Nodes["a"]
	a.Report.Data.Generation, a.Reachable = s.rec.MinGeneration, false
	s.obs.Nodes["a"] = a
	s.obs.Primary = state.PrimaryHealth{SinceContact: time.Minute, ProbesFailed: true, LSN: 0x400}
	if got := s.next(); !strings.HasPrefix(got, "wait: ") {
		t.Errorf("%s; want to wait for a", got)
	}
	s.rec = reconciletest.Apply(t, s.rec, state.Command{BeginFailover: failover.BeginRequested(s.rec, state.KindFailover, "", failover.Consent{})})
	s.runAgents()
	if got := s.next(); !strings.HasPrefix(got, "wait: ") {
		t.Errorf("%s; want to wait for a", got)
	}
}

// Node c is removed from the spec, and the primary fails while commits still wait for b or c.
func TestARemovedMemberOfTheSyncSetStillPromises(t *testing.T) {
	s := newCluster(t, "a b c d", "a silent 1m; d silent 1m")
	s.rec.Sync = state.SyncState{Current: state.SyncSet{K: 1, Members: []string{"b", "c"}}}
	next := *s.rec.Spec
	next.Nodes = slices.DeleteFunc(slices.Clone(next.Nodes), func(n spec.Node) bool { return n.Name == "c" })
	s.rec = reconciletest.Apply(t, s.rec, state.Command{AcceptSpec: &state.AcceptSpec{Spec: &next, Base: s.rec.Revision, Trigger: state.TriggerApply}})
	s.obs.Primary = state.PrimaryHealth{SinceContact: time.Minute, ProbesFailed: true}
	want := []string{
		"begin: no heartbeat from node a for more than 1s, and no other node can reach its PostgreSQL",
		"choose b: it has the most WAL of the standbys that can be promoted",
	}
	if diff := cmp.Diff(want, s.lines(2)); diff != "" {
		t.Error(diff)
	}
}

// A new leader receives the primary's report first.
func TestANewLeaderWaitsForAllReports(t *testing.T) {
	for _, rule := range []struct {
		name, spec string
		begun      bool
		late       string // reports last, and is the best choice
		want       []string
	}{
		{"a standby is promoted, and the primary is not restarted", "a b c", false, "c", []string{
			"begin: PostgreSQL on node a has stopped",
			"choose c: it has the most WAL of the standbys that can be promoted",
		}},
		{"the standby with the most WAL is promoted in async mode", "a b c; async", true, "c", []string{
			"choose c: it has the most WAL of the standbys that can be promoted; synchronous replication was not active",
		}},
	} {
		t.Run(rule.name, func(t *testing.T) {
			s := newCluster(t, rule.spec, "b lsn 0/300; c lsn 0/400", "a")
			s.obs.Primary.LSN = 0x400
			if rule.begun {
				s.rec = reconciletest.Apply(t, s.rec, state.Command{BeginFailover: failover.BeginRequested(s.rec, state.KindFailover, "", failover.Consent{})})
			}
			received := s.obs.Nodes[rule.late]
			s.obs.Nodes[rule.late] = state.NodeView{}
			s.runAgents()
			s.obs.Primary.PromisesRequestedFor = 0
			if got := s.next(); !strings.HasPrefix(got, "wait: ") {
				t.Errorf("before %s has reported: %s", rule.late, got)
			}
			s.obs.Nodes[rule.late] = received
			s.runAgents()
			if diff := cmp.Diff(rule.want, s.lines(len(rule.want))); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestAPrimaryWhoseAgentCannotStartItIsReplaced(t *testing.T) {
	s := newCluster(t, "a b c", "a stopped; b lsn 0/400; c lsn 0/300")
	s.rec = reconciletest.Apply(t, s.rec, state.Command{BeginStep: &state.BeginStep{Step: "restart/a", Change: state.StateChange{
		Revision: s.rec.Revision, Assignments: []state.Assignment{restarted(s.rec.Assignments["a"])},
	}}})
	s.stuck = "a"
	a := s.obs.Nodes["a"]
	a.Report.Server = pg.Server{State: pg.ServerStopped}
	s.obs.Nodes["a"] = a
	s.runAgents()
	want := []string{
		"begin: PostgreSQL on node a cannot be started: no space left on device",
		"choose b: it has the most WAL of the standbys that can be promoted",
	}
	if diff := cmp.Diff(want, s.lines(2)); diff != "" {
		t.Error(diff)
	}
}

func restarted(a state.Assignment) state.Assignment {
	a.Serial++
	a.Restart = a.Serial
	return a
}

func TestAPrimaryThatCannotBePromotedIsReplaced(t *testing.T) {
	s := newCluster(t, "a b c", "b lsn 0/400; c lsn 0/300")
	s.obs.Nodes["a"] = state.NodeView{}
	s.stuck = "b"
	s.obs.Primary = state.PrimaryHealth{SinceContact: time.Minute, ProbesFailed: true, LSN: 0x400}
	want := []string{
		"begin: no heartbeat from node a for more than 1s, and no other node can reach its PostgreSQL",
		"choose b: it has the most WAL of the standbys that can be promoted",
		"wait: PostgreSQL on node b cannot be promoted: no space left on device; the other standbys lack WAL that it has",
	}
	if diff := cmp.Diff(want, s.lines(9)); diff != "" {
		t.Error(diff)
	}
	c := s.obs.Nodes["c"]
	c.Report.Server.LSN = 0x400 // received from b
	s.obs.Nodes["c"] = c
	want = []string{
		"begin: PostgreSQL on node b cannot be promoted: no space left on device",
		"choose c: it has as much WAL as node b, and is the preferred standby",
	}
	if diff := cmp.Diff(want, s.lines(2)); diff != "" {
		t.Error(diff)
	}
	if got := s.rec.Sync.All(); len(got) != 2 {
		t.Errorf("sync sets that were never active are counted: %+v", got)
	}
}

// PostgreSQL on the chosen node still responds, as a standby.
func TestAPrimaryWhoseRamdFailsBeforeThePromotionIsReplaced(t *testing.T) {
	const lost = "no heartbeat from node b since it was chosen, and its PostgreSQL has not been promoted"
	for text, want := range map[string][]string{
		"a b c":        {"wait: " + lost + "; to lose no acknowledged write, a, c must disconnect from the old primary (missing: a)"},
		"a b c; async": {"begin: " + lost, "choose c: it has the most WAL of the standbys that can be promoted; synchronous replication was not active"},
	} {
		s := newCluster(t, text, "a silent; b lsn 0/400; c lsn 0/400")
		s.obs.Primary = state.PrimaryHealth{SinceContact: time.Minute, ProbesFailed: true, LSN: 0x400}
		if s.lines(2); s.rec.Primary != "b" {
			t.Fatalf("%s: the primary is %q", text, s.rec.Primary)
		}
		b := s.obs.Nodes["b"]
		b.Reachable = false
		s.obs.Nodes["b"] = b
		for _, observe := range []struct {
			silent time.Duration
			want   []string
		}{{5 * time.Second, nil}, {6 * time.Second, want}} {
			s.obs.Primary = state.PrimaryHealth{SinceContact: observe.silent}
			if diff := cmp.Diff(observe.want, s.lines(2)); diff != "" {
				t.Errorf("%s after %s: %s", text, observe.silent, diff)
			}
		}
	}
}

func TestSlowStartCausesFailoverOnlyInQuorumMode(t *testing.T) {
	for spec, want := range map[string]string{
		"a b c":        "begin: PostgreSQL on node a has been starting for more than 5s",
		"a b c; async": "",
	} {
		s := newCluster(t, spec, "")
		a := s.obs.Nodes["a"]
		a.Report.Server = pg.Server{State: pg.ServerStopped}
		for _, observe := range []struct {
			after time.Duration
			want  string
		}{{4 * time.Second, ""}, {5 * time.Second, want}} {
			a.Report.Activity = &state.Activity{Step: state.StepStart, For: observe.after}
			s.obs.Nodes["a"] = a
			if got := s.next(); got != observe.want {
				t.Errorf("%s after %s: %q, want %q", spec, observe.after, got, observe.want)
			}
		}
	}
}

// An operator chooses a standby while another one is on a later timeline.
func TestNewTimelineSkipsIDAfterDivergence(t *testing.T) {
	for _, rule := range []struct {
		ahead, want pg.Timeline
	}{{1, 2}, {5, 7}} {
		s := newCluster(t, "a b c", "a silent 1m; b lsn 0/200; c lsn 0/200")
		b := s.obs.Nodes["b"]
		b.Report.Server.Timeline = rule.ahead
		s.obs.Nodes["b"] = b
		begin := failover.BeginRequested(s.rec, state.KindFailover, "c", failover.Consent{Loss: true})
		s.rec = reconciletest.Apply(t, s.rec, state.Command{BeginFailover: begin})
		s.runAgents()
		if line := s.next(); line != "choose c: requested by an operator" || s.rec.Timeline != rule.want {
			t.Errorf("with another standby on timeline %d: %s, timeline %d, want %d", rule.ahead, line, s.rec.Timeline, rule.want)
		}
	}
}

// Node b has the most WAL, and was killed because its replay was stuck.
func TestAFailoverNamesAStuckStandbyThatDoesNotStartAgain(t *testing.T) {
	s := newCluster(t, "a b c", "a silent 1m; b lsn 0/400; c lsn 0/300")
	s.obs.Primary = state.PrimaryHealth{SinceContact: time.Minute, ProbesFailed: true}
	if got := s.next(); !strings.HasPrefix(got, "begin: ") {
		t.Fatalf("got %q, want a failover to begin", got)
	}
	b := s.obs.Nodes["b"]
	b.Report.StuckRestart = state.NewStuckRestart(s.rec.Assignments["b"], b.Report.Server.Timeline, 0x400)
	b.Report.Server = pg.Server{State: pg.ServerStopped}
	b.Report.Problem = &state.Problem{Step: state.StepStart, Text: "PostgreSQL has exited", Attempts: 1}
	s.obs.Nodes["b"] = b
	if got := s.next(); !strings.Contains(got, "node b is being restarted") {
		t.Errorf("after one failed start: got %q, want to wait for b", got)
	}
	b.Report.Problem.Attempts = 3
	if got := s.next(); !strings.Contains(got, "node b cannot be promoted") || !strings.Contains(got, "start node a") {
		t.Errorf("got %q, want the cause and the next action", got)
	}
}

// The cluster state checks the choice itself, with its own sync sets and consent.
func TestTransitionRejectsAnInadmissiblePrimary(t *testing.T) {
	for name, tamper := range map[string]func(*state.CompleteFailover){
		"a node that is behind": func(c *state.CompleteFailover) { c.Decision.Input.Nodes[0].LSN = 1 },
		"no grounds":            func(c *state.CompleteFailover) { c.Decision.Decision.Grounds = "" },
		"the old timeline":      func(c *state.CompleteFailover) { c.Timeline = 0 },
		"another sync set": func(c *state.CompleteFailover) {
			c.Decision.Input.Nodes[1].Promised, c.Decision.Input.SyncSets = false, []state.SyncSet{{K: 1, Members: []string{"b"}}}
		},
		"consent that no operator gave": func(c *state.CompleteFailover) {
			c.Decision.Decision.Grounds, c.Decision.Input.AcceptLoss = promotion.Consent, true
		},
	} {
		s := newCluster(t, "a b c", "a silent 1m")
		s.obs.Primary = state.PrimaryHealth{SinceContact: time.Minute, ProbesFailed: true}
		s.next()
		cmd := failover.Decide(s.rec, s.obs).Complete
		reconciletest.Apply(t, s.rec, state.Command{CompleteFailover: cmd})
		tamper(cmd)
		if _, err := state.Transition(s.rec, state.Command{CompleteFailover: cmd}); err == nil {
			t.Errorf("%s: the command is accepted", name)
		}
	}
}
