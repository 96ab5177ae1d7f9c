package leader_test

import (
	"context"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/leader"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// store holds the cluster state in memory, without Raft.
type store struct {
	mu      sync.Mutex
	rec     *state.Record
	changed chan struct{}
	begun   int // the number of steps begun
}

func (s *store) Record() *state.Record {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rec
}

func (s *store) Changed() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.changed
}

func (s *store) Propose(_ context.Context, cmd state.Command) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	next, err := state.Transition(s.rec, cmd)
	if err != nil {
		return err
	}
	if cmd.BeginStep != nil {
		s.begun++
	}
	s.rec = next
	close(s.changed)
	s.changed = make(chan struct{})
	return nil
}

// group is a Raft group in which every member votes.
type group struct {
	names []string
	// transfers counts the calls of TransferLeadership.
	transfers *atomic.Int32
}

func (g group) Members() []state.RaftMember {
	var list []state.RaftMember
	for _, name := range g.names {
		list = append(list, state.RaftMember{Name: name, Incarnation: "1", Voter: true})
	}
	return list
}

func (group) SetVoter(context.Context, string, bool) error { return nil }

func (group) SetAddress(context.Context, string, state.RamdAddress) error { return nil }

func (g group) TransferLeadership(context.Context, string) error {
	g.transfers.Add(1)
	return nil
}

func (group) Remove(context.Context, string) error { return nil }

// cluster is a leader with the nodes a and b and an applied spec.
type cluster struct {
	*testing.T
	store  *store
	leader *leader.Leader
	mu     sync.Mutex
	pushed []string
}

func lead(t *testing.T, test func(c *cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{T: t, store: &store{rec: &state.Record{}, changed: make(chan struct{})}}
		desired := spec.NewCluster("test")
		desired.Postgres.Version = 15
		var members []state.Member
		for i, name := range []string{"a", "b"} {
			n := spec.NewNode(name, i+1)
			n.Host = "10.0.0." + name
			desired.Nodes = append(desired.Nodes, n)
			members = append(members, state.Member{Name: name, Incarnation: "1", Host: n.Host, APIPort: n.Ports.API, RaftPort: n.Ports.Raft})
		}
		desired.SetDefaultSyncStandbys()
		c.propose(state.Command{Bootstrap: &state.Bootstrap{Cluster: "test", Members: members}})
		c.propose(state.Command{AcceptSpec: &state.AcceptSpec{Spec: desired, Trigger: state.TriggerApply}})
		c.leader = leader.New(leader.Config{
			Name: "a", Store: c.store, Group: group{[]string{"a", "b"}, new(atomic.Int32)}, Logger: zerolog.Nop(),
			UnreachableAfter: 5 * time.Second, Interval: time.Second,
			Push: func(node string, _ state.Assignment) {
				c.mu.Lock()
				defer c.mu.Unlock()
				c.pushed = append(c.pushed, node)
			},
		})
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- c.leader.Run(ctx) }()
		synctest.Wait()
		test(c)
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("Run: %v", err)
		}
		if c.leader.Report(emptyNode("a")) {
			t.Error("Report accepted a report after Run returned")
		}
	})
}

func (c *cluster) propose(cmd state.Command) {
	c.Helper()
	if err := c.store.Propose(c.Context(), cmd); err != nil {
		c.Fatal(err)
	}
}

func (c *cluster) report(r state.Report) {
	c.Helper()
	if !c.leader.Report(r) {
		c.Error("the leader accepts no reports")
	}
	synctest.Wait()
}

func (c *cluster) stepsBegun() int {
	c.store.mu.Lock()
	defer c.store.mu.Unlock()
	return c.store.begun
}

// emptyNode returns the report of a node without a data directory.
func emptyNode(node string) state.Report {
	return state.Report{
		Node: node, Incarnation: "1",
		Data: pg.DataDirectory{State: pg.DirAbsent}, Server: pg.Server{State: pg.ServerStopped},
	}
}

func TestStepsWaitForFirstReports(t *testing.T) {
	lead(t, func(c *cluster) {
		c.report(emptyNode("a"))
		time.Sleep(4 * time.Second)
		synctest.Wait()
		if c.leader.ReadyToDecide() || c.stepsBegun() != 0 {
			t.Error("a step began without a report of b")
		}
		c.report(emptyNode("b"))
		if rec := c.store.Record(); rec.Primary != "a" || rec.Run == nil ||
			rec.Assignments["a"].Role() != state.RolePrimary {
			t.Errorf("no primary although both nodes have reported: %q, run %+v", rec.Primary, rec.Run)
		}
		if !slices.Equal(c.pushed, []string{"a"}) {
			t.Errorf("assignments went to %v", c.pushed)
		}
	})
	lead(t, func(c *cluster) {
		for range 7 {
			c.report(emptyNode("a"))
			time.Sleep(time.Second)
		}
		synctest.Wait()
		if c.store.Record().Primary != "a" {
			t.Error("an unreachable member blocks the run indefinitely")
		}
	})
}

func TestAReportOfAnotherIncarnationDoesNotCount(t *testing.T) {
	lead(t, func(c *cluster) {
		other := emptyNode("b")
		other.Incarnation = "2"
		c.report(emptyNode("a"))
		c.report(other)
		if c.leader.ReadyToDecide() || c.leader.Observed().Nodes["b"].Reported {
			t.Error("the report of a node that is not a member counts")
		}
	})
}

func TestAPausedClusterDecidesNothing(t *testing.T) {
	lead(t, func(c *cluster) {
		c.propose(state.Command{Pause: &state.SetPause{Paused: true}})
		c.report(emptyNode("a"))
		c.report(emptyNode("b"))
		time.Sleep(time.Minute)
		synctest.Wait()
		if rec := c.store.Record(); c.stepsBegun() != 0 || rec.Primary != "" || rec.Run != nil {
			t.Errorf("while paused: %d steps, primary %q, run %+v", c.stepsBegun(), rec.Primary, rec.Run)
		}
		c.propose(state.Command{Pause: &state.SetPause{}})
		c.report(emptyNode("a"))
		c.report(emptyNode("b"))
		if c.store.Record().Primary != "a" {
			t.Error("nothing happens after the cluster was resumed")
		}
	})
}

func TestAStepWithoutLastingEffectIsRepeatedWithBackoff(t *testing.T) {
	lead(t, func(c *cluster) {
		c.report(emptyNode("a"))
		c.report(emptyNode("b"))
		// Node a creates its data directory, and reports each time that pg_hba.conf was edited.
		for i := range 600 {
			a := c.store.Record().Assignments["a"]
			r := emptyNode("a")
			r.Serial, r.AppliedSerial, r.WrittenSerial, r.LoadedSerial, r.StartedSerial = a.Serial, a.Serial, a.Serial, a.Serial, a.Serial
			r.Data = pg.DataDirectory{State: pg.DirCluster, Version: 15, SystemID: 7, Generation: a.Data.Generation}
			r.Server = pg.Server{State: pg.ServerRunning, Guarded: true, Timeline: 1, LSN: 1}
			for _, name := range a.Slots {
				r.Server.Slots = append(r.Server.Slots, pg.Slot{Name: name})
			}
			r.Drift = []state.Drift{{Where: "file", Name: "pg_hba.conf", Have: strconv.Itoa(i)}}
			c.report(r)
			time.Sleep(time.Second)
		}
		if serial := c.store.Record().Assignments["a"].Serial; serial < 5 || serial > 25 {
			t.Errorf("in ten minutes node a was given %d assignments", serial)
		}
	})
}

func TestEventsReportAnUnreachableAndAReturningNode(t *testing.T) {
	lead(t, func(c *cluster) {
		c.report(emptyNode("a"))
		c.report(emptyNode("b"))
		for range 18 {
			time.Sleep(time.Second)
			c.report(emptyNode("a"))
		}
		if v := c.leader.Observed().Nodes["b"]; !v.Reported || v.Reachable {
			t.Errorf("after 18 seconds without a report: %+v", v)
		}
		c.report(emptyNode("b"))
		var messages []string
		for _, e := range c.store.Record().Events {
			if e.Topic == "node_unreachable" {
				messages = append(messages, e.Message)
			}
		}
		if !slices.Equal(messages, []string{"node b does not respond", "resolved: node b does not respond"}) {
			t.Errorf("events: %q", messages)
		}
	})
}

// A node often fails together with the previous leader, which ran on the same host.
func TestANewLeaderReportsChangesFromTheLeaderlessPeriod(t *testing.T) {
	lead(t, func(c *cluster) {
		for range 17 {
			c.report(emptyNode("a"))
			time.Sleep(time.Second)
		}
		synctest.Wait()
		for _, e := range c.store.Record().Events {
			if e.Kind == state.EventNode && e.Node == "b" && e.Message == "node b does not respond" {
				return
			}
		}
		t.Errorf("no event about b, which never reported to this leader: %+v", c.store.Record().Events)
	})
}
