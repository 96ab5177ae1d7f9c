package leader_test

import (
	"cmp"
	"context"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/leader"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
)

// peers simulates the other nodes' view of a primary whose heartbeats can be stopped.
type peers struct {
	leader    string         // the Raft leader; empty means b
	transfers atomic.Int32   // of the Raft leadership
	poolers   leader.Poolers // may be nil
	pooler    bool           // whether the initial spec has a pooler
	paused    bool           // whether the cluster is paused at first
	held      func() bool    // whether the pooler of node c holds its clients; may be nil
	// checkpoint is leader.Config.PrepareShutdown.
	checkpoint func(context.Context, string) error
	// edit, if not nil, modifies each report before it is sent.
	edit          func(*state.Record, *state.Report)
	mu            sync.Mutex
	lastHeartbeat func() time.Time
	reachPrimary  bool              // the result of the other nodes' probes
	unreachable   string            // the node to which requests for probes fail
	probers       []string          // the nodes that have probed the primary
	revoked       map[string]uint64 // by voter, the term before which it rejects leases
	wake          func()
}

func (p *peers) LastHeartbeat(string) (time.Duration, pg.LSN) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Since(p.lastHeartbeat()), 0
}

func (p *peers) ProbePrimary(_ context.Context, node string, _ state.Upstream) (bool, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if node == p.unreachable {
		return false, context.DeadlineExceeded
	}
	if !slices.Contains(p.probers, node) {
		p.probers = append(p.probers, node)
	}
	return p.reachPrimary, nil
}

func (p *peers) RevokeLeases(_ context.Context, voter string, term uint64) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.revoked[voter] = term
	return nil
}

// stopHeartbeats ends the heartbeats of the primary now.
func (p *peers) stopHeartbeats() {
	p.mu.Lock()
	defer p.mu.Unlock()
	last := time.Now()
	p.lastHeartbeat = func() time.Time { return last }
	time.AfterFunc(liveness.ProbeAfter(time.Second)+time.Millisecond, p.wake)
}

// leadConverged runs the leader of a converged cluster. Every node that is not in silent sends a report each second.
func leadConverged(t *testing.T, p *peers, silent []string, test func(s *store)) {
	t.Helper()
	c, err := sim.ParseSpec("a b c")
	if err != nil {
		t.Fatal(err)
	}
	w := sim.New(1, c)
	if err := w.Accept(c); err != nil {
		t.Fatal(err)
	}
	if err := w.Converge(200); err != nil {
		t.Fatal(err)
	}
	reports := w.Observed().Nodes
	synctest.Test(t, func(t *testing.T) {
		p.lastHeartbeat, p.revoked = time.Now, map[string]uint64{}
		s := &store{rec: w.Record, changed: make(chan struct{})}
		if p.pooler {
			withPooler(s)
		}
		if p.paused {
			s.rec.Pause = &state.Pause{By: "ann"}
		}
		l := leader.New(leader.Config{
			PrepareShutdown: p.checkpoint,
			Name:            cmp.Or(p.leader, "b"), Store: s, Group: group{[]string{"a", "b", "c"}, &p.transfers},
			Peers: p, Poolers: p.poolers, Logger: zerolog.Nop(),
			UnreachableAfter: 5 * time.Second, Interval: time.Second,
		})
		p.wake = l.Wake
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- l.Run(ctx) }()
		synctest.Wait()
		stop := make(chan struct{})
		go func() {
			for {
				for name, v := range reports {
					if !slices.Contains(silent, name) {
						r := v.Report
						r.Server.Senders = slices.DeleteFunc(slices.Clone(r.Server.Senders), func(w pg.WALSender) bool {
							return slices.ContainsFunc(silent, func(lost string) bool { return w.Application == pg.ApplicationName(lost) })
						})
						if name == "c" && p.held != nil {
							r.Pooler = &state.PoolerReport{Held: p.held()}
						}
						if p.edit != nil {
							p.edit(s.Record(), &r)
						}
						l.Report(r)
					}
				}
				select {
				case <-stop:
					return
				case <-time.After(time.Second):
				}
			}
		}()
		test(s)
		close(stop)
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("Run: %v", err)
		}
	})
}

func TestAPrimaryThatSendsNoHeartbeatsIsReplaced(t *testing.T) {
	p := &peers{}
	leadConverged(t, p, []string{"a"}, func(s *store) {
		time.Sleep(10 * time.Second)
		if rec := s.Record(); rec.Failover != nil || rec.Term != 1 {
			t.Fatalf("term %d has a failover despite heartbeats: %+v", rec.Term, rec.Failover)
		}
		p.stopHeartbeats()
		time.Sleep(900 * time.Millisecond)
		if rec := s.Record(); rec.Failover != nil {
			t.Fatal("the failover began before the detection time had passed")
		}
		time.Sleep(300 * time.Millisecond)
		rec := s.Record()
		if rec.Failover == nil || rec.Term != 2 || rec.Failover.OldPrimary != "a" || rec.Primary != "" {
			t.Fatalf("term %d, primary %q, failover %+v", rec.Term, rec.Primary, rec.Failover)
		}
		for name, a := range rec.Assignments {
			if !a.Detached() || a.Term != 2 {
				t.Errorf("node %s is not detached: %+v", name, a)
			}
		}
		time.Sleep(time.Second)
		if len(p.probers) != 2 || slices.Contains(p.probers, "a") {
			t.Errorf("the nodes %v probed the primary, want the two others", p.probers)
		}
		if len(p.revoked) != 3 || p.revoked["b"] != 2 {
			t.Errorf("leases were revoked at %v", p.revoked)
		}
	})
}

func TestAPrimaryThatOtherNodesReachIsKept(t *testing.T) {
	p := &peers{reachPrimary: true}
	leadConverged(t, p, []string{"a"}, func(s *store) {
		p.stopHeartbeats()
		time.Sleep(time.Minute)
		if rec := s.Record(); rec.Failover != nil || rec.Primary != "a" {
			t.Errorf("the primary was replaced: primary %q, failover %+v", rec.Primary, rec.Failover)
		}
		p.mu.Lock()
		p.reachPrimary = false
		p.mu.Unlock()
		time.Sleep(3 * time.Second)
		if rec := s.Record(); rec.Failover == nil {
			t.Error("the primary was kept although no node can reach it")
		}
	})
}

// The leader's own network may be the one that loses packets.
func TestTheLeadersProbeAloneCountsOnlyAfterALease(t *testing.T) {
	p := &peers{unreachable: "c"}
	leadConverged(t, p, []string{"a"}, func(s *store) {
		time.Sleep(10 * time.Second)
		p.stopHeartbeats()
		time.Sleep(4 * time.Second)
		if s.Record().Failover != nil {
			t.Error("a failover began although no other node has probed the primary")
		}
		time.Sleep(2 * time.Second)
		if s.Record().Failover == nil {
			t.Error("no failover began after a lease")
		}
	})
}

func TestALeaderWithoutReportsResigns(t *testing.T) {
	for silent, want := range map[string]bool{"c": false, "a c": true} {
		p := &peers{}
		leadConverged(t, p, strings.Fields(silent), func(*store) {
			time.Sleep(15 * time.Second)
			if got := p.transfers.Load() > 0; got != want {
				t.Errorf("no reports from %s: transferred is %t, want %t", silent, got, want)
			}
		})
	}
}

// A leader that was busy, or has just been elected, has not probed the primary yet.
func TestALeaderProbesThePrimaryBeforeItBeginsAFailover(t *testing.T) {
	p := &peers{reachPrimary: true}
	leadConverged(t, p, []string{"a"}, func(s *store) {
		p.mu.Lock()
		last := time.Now().Add(-time.Minute)
		p.lastHeartbeat = func() time.Time { return last }
		p.mu.Unlock()
		time.Sleep(time.Minute)
		if rec := s.Record(); rec.Failover != nil || rec.Primary != "a" {
			t.Errorf("the primary was replaced: primary %q, failover %+v", rec.Primary, rec.Failover)
		}
	})
}

func TestNoFailoverBeginsWithoutAPromotableStandby(t *testing.T) {
	p := &peers{}
	leadConverged(t, p, []string{"a", "c"}, func(s *store) {
		p.stopHeartbeats()
		time.Sleep(time.Minute)
		if rec := s.Record(); rec.Failover != nil || rec.Primary != "a" {
			t.Errorf("a failover began although one of two standbys is unreachable: %+v", rec.Failover)
		}
	})
}

// The agent's own backoff starts over with each new start permit.
func TestAPrimaryThatKeepsExitingIsRestartedWithBackoff(t *testing.T) {
	var standbysRun atomic.Bool
	p := &peers{edit: func(rec *state.Record, r *state.Report) {
		if r.Node == "a" || !standbysRun.Load() {
			serial := rec.Assignments[r.Node].Serial
			r.Serial, r.UsedStartPermit, r.Server = serial, serial, pg.Server{State: pg.ServerStopped}
		}
	}}
	leadConverged(t, p, nil, func(s *store) {
		permits := map[uint64]bool{}
		time.Sleep(time.Second / 2) // between two reports
		for range 60 {
			time.Sleep(time.Second)
			permits[s.Record().Assignments["a"].Grant.StartPermit] = true
		}
		if n := len(permits); n < 12 || n > 20 {
			t.Errorf("%d restarts in a minute, want one every five seconds after the first few", n)
		}
		standbysRun.Store(true)
		time.Sleep(time.Second)
		if s.Record().Failover == nil {
			t.Error("the first report of the standbys did not begin a failover")
		}
	})
}

func TestAnEventReportsBlockedWrites(t *testing.T) {
	leadConverged(t, &peers{}, []string{"b", "c"}, func(s *store) {
		count := func() (events int) {
			for _, e := range s.Record().Events {
				if strings.HasPrefix(e.Message, "WRITES WAIT: commits need any 1 of the standbys b, c, but none of them is replicating") {
					events++
				}
			}
			return events
		}
		time.Sleep(9 * time.Second) // both are unreachable after 5 s
		if n := count(); n != 0 {
			t.Errorf("%d events after four seconds", n)
		}
		time.Sleep(time.Minute)
		if n := count(); n != 1 {
			t.Errorf("%d events after a minute", n)
		}
	})
}

// Any other command that is committed while clients wait for a primary prolongs the outage.
func TestOtherStepsWaitAfterADecisionAboutThePrimary(t *testing.T) {
	p := &peers{}
	leadConverged(t, p, []string{"a"}, func(s *store) {
		time.Sleep(10 * time.Second)
		before := s.Record()
		p.stopHeartbeats()
		for s.Record().Failover == nil {
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(250 * time.Millisecond)
		if rec := s.Record(); !reflect.DeepEqual(rec.Run, before.Run) {
			t.Error("the run changed while promises were being requested")
		}
		time.Sleep(time.Second)
		if rec := s.Record(); rec.Run == nil || len(rec.Run.Steps) == 0 {
			t.Error("a failover that takes longer is not shown as a step")
		}
	})
}

func TestTheLeadershipMovesOnlyToANodeThatHasReceivedItsAssignment(t *testing.T) {
	for _, received := range []bool{true, false} {
		p := &peers{leader: "a", edit: func(_ *state.Record, r *state.Report) {
			if r.Node != "a" && !received {
				r.Serial--
			}
		}}
		leadConverged(t, p, nil, func(*store) {
			time.Sleep(10 * time.Second)
			if transferred := p.transfers.Load() > 0; transferred != received {
				t.Errorf("assignment received: %t, leadership transferred: %t", received, transferred)
			}
		})
	}
}

func TestAPauseKeepsTheLeaderUnlessItsAPIPortIsBlocked(t *testing.T) {
	for _, blocked := range []bool{true, false} {
		// Without the pause, the leadership would leave the primary in both cases.
		p := &peers{leader: "a", paused: true, edit: func(_ *state.Record, r *state.Report) {
			r.Links = slices.Clone(r.Links)
			for i, l := range r.Links {
				if blocked && l.Link == (state.Link{To: "a", Service: state.ServiceAPI}) {
					r.Links[i].Error = "i/o timeout"
				}
			}
		}}
		leadConverged(t, p, nil, func(*store) {
			time.Sleep(10 * time.Second)
			if transferred := p.transfers.Load() > 0; transferred != blocked {
				t.Errorf("API port blocked: %t, leadership transferred: %t", blocked, transferred)
			}
		})
	}
}
