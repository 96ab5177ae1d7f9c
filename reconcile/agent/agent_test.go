package agent_test

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

func TestNothingIsDoneWithoutAnAssignmentFromALeader(t *testing.T) {
	h, l := newHost(), &leader{absent: true}
	run(t, h, l, func(*agent.Agent) {
		wait(time.Minute)
		if got := h.actions(); got != nil {
			t.Errorf("without a leader the agent executed %v", got)
		}
		l.instruct(agent.Instructions{})
		wait(time.Minute)
		if got := h.actions(); got != nil {
			t.Errorf("without an assignment the agent executed %v", got)
		}
	})
}

func TestAPushedAssignmentIsIgnoredBeforeALeaderHasReplied(t *testing.T) {
	h, l := newHost(), &leader{absent: true}
	run(t, h, l, func(a *agent.Agent) {
		wait(time.Second)
		a.Assign(agent.Instructions{Assignment: standby(1)}) // its sender may no longer be the leader
		wait(time.Minute)
		if got := h.actions(); got != nil {
			t.Errorf("on a pushed assignment the agent executed %v", got)
		}
		l.instruct(agent.Instructions{Assignment: standby(2)})
		wait(5 * time.Second)
		a.Assign(agent.Instructions{Assignment: standby(3)})
		wait(5 * time.Second)
		if r := l.lastReport(); r.Serial != 3 || r.AppliedSerial != 3 {
			t.Errorf("the pushed assignment was not applied: %+v", r)
		}
	})
}

func TestAPushedJobTriggersAReport(t *testing.T) {
	h, l := newHost(), &leader{reply: agent.Instructions{Assignment: standby(1)}}
	run(t, h, l, func(a *agent.Agent) {
		wait(time.Minute)
		count := func() int {
			l.mu.Lock()
			defer l.mu.Unlock()
			return len(l.reports)
		}
		before := count()
		a.Assign(agent.Instructions{Assignment: standby(1), Jobs: []state.Operation{{ID: 1}}})
		synctest.Wait()
		if got := count() - before; got != 1 {
			t.Errorf("%d reports followed the push, want 1", got)
		}
	})
}

// primary returns an assignment as the primary.
func primary(serial uint64) state.Assignment {
	a := standby(serial)
	a.Duty, a.Grant.StartPermit = state.Primary{}.Duty(), serial
	return a
}

func TestAPrimaryIsStartedOnlyWithAConfirmedLease(t *testing.T) {
	h, l := newHost(), &leader{reply: agent.Instructions{Assignment: primary(1)}}
	h.state.Data = pg.DataDirectory{State: pg.DirCluster, Version: 15, SystemID: 7, Generation: 1, ControlState: "shut down"}
	h.noLease = true
	run(t, h, l, func(*agent.Agent) {
		wait(time.Minute)
		if got := h.actions(); slices.Contains(got, nodeplan.ActStart) {
			t.Errorf("without a lease the agent executed %v", got)
		}
		h.mu.Lock()
		h.noLease = false
		h.mu.Unlock()
		wait(time.Minute)
		if got := h.actions(); !slices.Contains(got, nodeplan.ActStart) {
			t.Errorf("with a lease the agent executed %v", got)
		}
	})
}

// ramd or its host may have crashed after stopping the server for a release. Heartbeats grant no lease while the server
// is stopped.
func TestAnInterruptedReleaseOfAPrimaryGetsALease(t *testing.T) {
	assigned := primary(1)
	assigned.Task = state.Release{}.Task()
	h, l := newHost(), &leader{reply: agent.Instructions{Assignment: assigned}}
	h.state.Data = pg.DataDirectory{State: pg.DirCluster, Version: 15, SystemID: 7, Generation: 1, ControlState: "shut down"}
	h.state.ReleasePrepared, h.noLease = true, true
	run(t, h, l, func(*agent.Agent) {
		wait(time.Minute)
		if got := h.actions(); len(got) > 0 {
			t.Errorf("without a lease the agent executed %v", got)
		}
		h.mu.Lock()
		h.noLease = false
		h.mu.Unlock()
		wait(time.Minute)
		if got := h.actions(); !slices.Equal(got, []nodeplan.ActionKind{nodeplan.ActRelease}) {
			t.Errorf("with a lease the agent executed %v", got)
		}
	})
}

func TestThePrimarysLeaseIsRenewedDuringRecoveryAndPromotion(t *testing.T) {
	for _, rule := range []struct {
		name   string
		action nodeplan.ActionKind
		server pg.Server
		state  string
	}{
		{"recovery after a crash", nodeplan.ActStart, pg.Server{State: pg.ServerStopped}, "in production"},
		{"a promotion with a long replay", nodeplan.ActPromote, pg.Server{State: pg.ServerRunning, PID: 7, Guarded: true, Recovery: true}, "in archive recovery"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			h, l := newHost(), &leader{reply: agent.Instructions{Assignment: primary(1)}}
			h.state.Data = pg.DataDirectory{State: pg.DirCluster, Version: 15, SystemID: 7, Generation: 1, ControlState: rule.state, Standby: rule.server.Recovery}
			h.state.Server = rule.server
			h.durations = map[nodeplan.ActionKind]time.Duration{rule.action: time.Minute}
			run(t, h, l, func(*agent.Agent) {
				wait(59 * time.Second)
				if got, expired := h.actions(), h.leaseExpired(); !slices.Contains(got, rule.action) || expired {
					t.Errorf("the agent executed %v; the lease expired: %v", got, expired)
				}
			})
		})
	}
}

func TestAnAssignmentIsAppliedOneActionAtATime(t *testing.T) {
	h, l := newHost(), &leader{reply: agent.Instructions{Assignment: standby(1)}}
	run(t, h, l, func(*agent.Agent) {
		wait(5 * time.Second)
		want := []nodeplan.ActionKind{nodeplan.ActClone, nodeplan.ActWrite, nodeplan.ActStart, nodeplan.ActFinish}
		if diff := cmp.Diff(want, h.actions()); diff != "" {
			t.Error(diff)
		}
		if r := l.lastReport(); r.Serial != 1 || r.AppliedSerial != 1 || r.Problem != nil || r.Activity != nil {
			t.Errorf("the last report is %+v", r)
		}
	})
}

func TestUnqueryableServerIsConfiguredAndReported(t *testing.T) {
	h, l := newHost(), &leader{reply: agent.Instructions{Assignment: standby(1)}}
	run(t, h, l, func(a *agent.Agent) {
		wait(5 * time.Second)
		h.mu.Lock()
		h.state.Refusal, h.state.Server = "no such role", pg.Server{State: pg.ServerRunning, Guarded: true}
		h.errs[nodeplan.ActReload] = errors.New("no such role")
		h.mu.Unlock()
		l.instruct(agent.Instructions{Assignment: standby(2)})
		wait(5 * time.Second)
		if !slices.Contains(h.actions()[4:], nodeplan.ActWrite) {
			t.Errorf("the agent executed %v and did not write the new configuration", h.actions())
		}
		if r := l.lastReport(); r.Problem == nil || r.Problem.Text != "no such role" || !r.Server.Recovery || !r.Server.Receiver.Streaming() {
			t.Errorf("the agent reports the problem %+v and the server %+v", r.Problem, r.Server)
		}
	})
}

func TestAPausedClusterIsObservedAndNotChanged(t *testing.T) {
	h, l := newHost(), &leader{reply: agent.Instructions{Assignment: standby(1), Paused: true}}
	run(t, h, l, func(*agent.Agent) {
		wait(time.Minute)
		if got := h.actions(); got != nil {
			t.Errorf("while paused the agent executed %v", got)
		}
		if r := l.lastReport(); r.Serial != 1 {
			t.Errorf("the agent reports serial %d", r.Serial)
		}
	})
}

func TestAPauseLetsARestartComplete(t *testing.T) {
	for _, rule := range []struct {
		name         string
		otherPrimary bool
		fails        error
		want         pg.ServerState
	}{
		{"the server is started first", false, nil, pg.ServerRunning},
		{"no start if another server is a primary", true, nil, pg.ServerStopped},
		{"a failed start is not repeated", false, errors.New("no memory"), pg.ServerStopped},
	} {
		t.Run(rule.name, func(t *testing.T) {
			h, l := newHost(), &leader{reply: agent.Instructions{Assignment: standby(1)}}
			h.durations = map[nodeplan.ActionKind]time.Duration{nodeplan.ActStop: time.Second}
			run(t, h, l, func(a *agent.Agent) {
				wait(5 * time.Second)
				restart := standby(2)
				restart.Restart = 2
				l.instruct(agent.Instructions{Assignment: restart})
				a.Assign(agent.Instructions{Assignment: restart})
				wait(500 * time.Millisecond)
				h.mu.Lock()
				h.errs[nodeplan.ActStart] = rule.fails
				h.mu.Unlock()
				before := len(h.actions())
				paused := agent.Instructions{Assignment: restart, Paused: true, OtherPrimary: rule.otherPrimary}
				l.instruct(paused)
				a.Assign(paused)
				wait(time.Minute)
				got := h.actions()
				if h.state.Server.State != rule.want || got[before-1] != nodeplan.ActStop || len(got) > before+1 {
					t.Errorf("PostgreSQL is %s after %v", h.state.Server.State, got)
				}
			})
		})
	}
}

func TestAFailedActionIsRetriedWithBackoff(t *testing.T) {
	h, l := newHost(), &leader{reply: agent.Instructions{Assignment: standby(1)}}
	h.errs[nodeplan.ActClone] = errors.New("the source\n\tis not there")
	run(t, h, l, func(*agent.Agent) {
		wait(10 * time.Minute)
		if n := len(h.actions()); n < 10 || n > 30 {
			t.Errorf("%d attempts in ten minutes", n)
		}
		p := l.lastReport().Problem
		if p == nil || p.Text != "the source is not there" || p.Step != state.StepClone || p.Attempts < 10 {
			t.Errorf("the agent reports %+v", p)
		}
	})
}

func TestARewindThatKeepsFailingIsImpossible(t *testing.T) {
	for name, test := range map[string]struct {
		err        error
		impossible bool
	}{
		"an unknown error of pg_rewind": {errors.New("pg_rewind: error: unexpected record"), true},
		"an unreachable primary":        {agent.Mark(agent.ErrNoPrimary, errors.New("connection refused")), false},
	} {
		t.Run(name, func(t *testing.T) {
			h, l := newHost(), &leader{reply: agent.Instructions{Assignment: standby(1)}}
			h.state.Data = pg.DataDirectory{State: pg.DirCluster, Version: 15, SystemID: 7, Generation: 1, ControlState: "in production"}
			h.errs[nodeplan.ActRewind] = test.err
			run(t, h, l, func(a *agent.Agent) {
				wait(100 * time.Millisecond)
				if p := a.CurrentReport().Problem; p == nil || p.Impossible {
					t.Errorf("after the first attempt the agent reports %+v, want a problem that may be retried", p)
				}
				wait(time.Minute)
				if p := a.CurrentReport().Problem; p == nil || p.Impossible != test.impossible || p.Text != test.err.Error() {
					t.Errorf("after a minute the agent reports %+v, want %q with Impossible = %v", p, test.err, test.impossible)
				}
			})
		})
	}
}

func TestANewAssignmentEndsTheBackoff(t *testing.T) {
	h, l := newHost(), &leader{reply: agent.Instructions{Assignment: standby(1)}}
	h.errs[nodeplan.ActClone] = errors.New("no")
	run(t, h, l, func(a *agent.Agent) {
		wait(10 * time.Minute)
		before := len(h.actions())
		h.mu.Lock()
		delete(h.errs, nodeplan.ActClone)
		h.mu.Unlock()
		l.instruct(agent.Instructions{Assignment: standby(2)})
		a.Assign(agent.Instructions{Assignment: standby(2)})
		wait(time.Millisecond)
		if len(h.actions()) == before || a.CurrentReport().Problem != nil {
			t.Errorf("the action is still in backoff: %+v", a.CurrentReport().Problem)
		}
	})
}

// The leader assigns a clone while the data directory is unusable. If the agent still reported that afterwards, the leader
// would replace the new clone too.
func TestAnUnneededActionThatFailsIsNotReported(t *testing.T) {
	clone := standby(2)
	clone.Data.Generation++
	for name, test := range map[string]struct {
		next     state.Assignment
		reported bool
	}{
		"the next assignment replaces the data": {clone, false},
		"the next assignment needs the action":  {standby(2), true},
	} {
		t.Run(name, func(t *testing.T) {
			h, l := newHost(), &leader{reply: agent.Instructions{Assignment: standby(1)}}
			h.state.Data = pg.DataDirectory{State: pg.DirCluster, Version: 15, SystemID: 7, Generation: 1, ControlState: "in production"}
			h.errs[nodeplan.ActRewind] = agent.Mark(agent.ErrImpossible, errors.New("it has diverged"))
			h.failureDelay = 20 * time.Millisecond // shorter than the grace period of a canceled action
			run(t, h, l, func(a *agent.Agent) {
				wait(h.failureDelay / 2)
				if got := h.actions(); !slices.Equal(got, []nodeplan.ActionKind{nodeplan.ActRewind}) {
					t.Fatalf("the agent executed %v, want a rewind", got)
				}
				l.instruct(agent.Instructions{Assignment: test.next})
				a.Assign(agent.Instructions{Assignment: test.next})
				wait(h.failureDelay)
				if p := a.CurrentReport().Problem; (p != nil) != test.reported {
					t.Errorf("the agent reports %+v, want a problem: %v", p, test.reported)
				}
			})
		})
	}
}

func TestUnneededActionIsCanceled(t *testing.T) {
	retired := standby(2)
	retired.Duty = state.Retire()
	for _, rule := range []struct {
		name string
		next agent.Instructions
	}{
		{"the node is removed", agent.Instructions{Assignment: retired}},
		{"the cluster is paused", agent.Instructions{Assignment: standby(1), Paused: true}},
	} {
		t.Run(rule.name, func(t *testing.T) {
			h, l := newHost(), &leader{reply: agent.Instructions{Assignment: standby(1)}}
			h.blocking[nodeplan.ActClone] = true
			run(t, h, l, func(a *agent.Agent) {
				wait(5 * time.Second)
				if r := l.lastReport(); r.Activity == nil || r.Activity.Step != state.StepClone || r.Activity.Done != pg.MB {
					t.Fatalf("during the clone the agent reports %+v", r.Activity)
				}
				l.instruct(rule.next)
				wait(5 * time.Second)
				if r := a.CurrentReport(); r.Activity != nil || r.Problem != nil {
					t.Errorf("the action was not canceled: %+v %+v", r.Activity, r.Problem)
				}
				if n := len(h.actions()); n != 1 {
					t.Errorf("the agent executed %v", h.actions())
				}
			})
		})
	}
}

// Canceling an action immediately would close the session that observes the server.
func TestACanceledActionHasAGracePeriod(t *testing.T) {
	h, l := newHost(), &leader{reply: agent.Instructions{Assignment: standby(1)}}
	h.blocking[nodeplan.ActClone] = true
	run(t, h, l, func(a *agent.Agent) {
		wait(5 * time.Second)
		paused := agent.Instructions{Assignment: standby(1), Paused: true}
		l.instruct(paused)
		a.Assign(paused)
		for _, rule := range []struct {
			after   time.Duration
			running bool
		}{{40 * time.Millisecond, true}, {20 * time.Millisecond, false}} {
			wait(rule.after)
			if running := a.CurrentReport().Activity != nil; running != rule.running {
				t.Errorf("%s later the action is running: %v", rule.after, running)
			}
		}
	})
}

func TestAfterAPromotionTheOtherActionsWait(t *testing.T) {
	h, l := newHost(), &leader{reply: agent.Instructions{Assignment: primary(1)}}
	h.state.Data = pg.DataDirectory{State: pg.DirCluster, Version: 15, SystemID: 7, Generation: 1, Standby: true}
	h.state.Server = pg.Server{State: pg.ServerRunning, Guarded: true, Recovery: true}
	run(t, h, l, func(a *agent.Agent) {
		wait(50 * time.Millisecond) // the promotion takes 100 ms
		if a.JustPromoted() {
			t.Error("an incomplete promotion is reported to load balancers")
		}
		wait(200 * time.Millisecond)
		if !a.JustPromoted() {
			t.Error("load balancers have to wait for the next observation")
		}
		if r := a.CurrentReport(); r.Server.Recovery && r.Activity == nil {
			t.Error("the state from before the promotion is reported as current")
		}
		if diff := cmp.Diff([]nodeplan.ActionKind{nodeplan.ActPromote}, h.actions()); diff != "" {
			t.Error(diff)
		}
		wait(time.Second)
		if got := h.actions(); len(got) < 3 || got[1] != nodeplan.ActWrite {
			t.Errorf("after the pause the agent executed %v", got)
		}
		if a.JustPromoted() {
			t.Error("the promotion overrides a later observation")
		}
	})
}

func TestAnOlderAssignmentThatArrivesLateIsIgnored(t *testing.T) {
	h, l := newHost(), &leader{reply: agent.Instructions{Assignment: standby(2)}}
	run(t, h, l, func(a *agent.Agent) {
		wait(5 * time.Second)
		before := len(h.actions())
		a.Assign(agent.Instructions{Assignment: standby(1)})
		synctest.Wait()
		if a.CurrentReport().Serial != 2 || len(h.actions()) != before {
			t.Errorf("the agent went back to serial %d", a.CurrentReport().Serial)
		}
	})
}

func TestAnExitedServerIsReportedAndRestartedImmediately(t *testing.T) {
	h, l := newHost(), &leader{reply: agent.Instructions{Assignment: standby(1)}}
	run(t, h, l, func(*agent.Agent) {
		wait(5 * time.Second)
		before := len(h.actions())
		h.mu.Lock()
		h.state.Server = pg.Server{State: pg.ServerStopped}
		h.mu.Unlock()
		h.exited <- struct{}{}
		wait(200 * time.Millisecond)
		if got := h.actions()[before:]; len(got) == 0 || got[0] != nodeplan.ActStart {
			t.Errorf("the agent executed %v", got)
		}
		if !slices.ContainsFunc(l.reports, func(r state.Report) bool {
			return r.Serial == 1 && r.Server.State == pg.ServerStopped && r.AppliedSerial == 1
		}) {
			t.Error("the stop was not reported to the leader")
		}
	})
}

func TestReportsAreRepeatedUntilALeaderAcceptsThem(t *testing.T) {
	h, l := newHost(), &leader{absent: true}
	run(t, h, l, func(*agent.Agent) {
		wait(time.Minute)
		l.instruct(agent.Instructions{Assignment: standby(1)})
		wait(2 * time.Second)
		if len(h.actions()) == 0 {
			t.Error("the instructions of the new leader were not followed")
		}
	})
}

func TestSuccessfulObservationClearsProblem(t *testing.T) {
	h, l := newHost(), &leader{}
	h.observeErr = errors.New("PostgreSQL's server programs were not found")
	run(t, h, l, func(*agent.Agent) {
		wait(5 * time.Second)
		if l.lastReport().Problem == nil {
			t.Error("the problem is not reported")
		}
		h.mu.Lock()
		h.observeErr = nil
		h.mu.Unlock()
		wait(5 * time.Second)
		if p := l.lastReport().Problem; p != nil {
			t.Errorf("the problem is gone, and is still reported by a node without an assignment: %+v", p)
		}
	})
}
