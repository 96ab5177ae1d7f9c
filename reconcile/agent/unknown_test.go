package agent_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

func TestTheLastGoodObservationExpires(t *testing.T) {
	errIO := errors.New("input/output error")
	for _, rule := range []struct {
		name  string
		fault func(*host)
		want  pg.ServerState
	}{
		{"the probe fails", func(h *host) { h.state, h.observeErr = nodeplan.HostState{}, errIO }, pg.ServerUnknown},
		{"the server has stopped and its files are unreadable", func(h *host) {
			h.state.Server, h.observeErr = pg.Server{State: pg.ServerStopped}, errIO
		}, pg.ServerStopped},
		{"the server rejects queries and its files are unreadable", func(h *host) { h.state.Refusal, h.observeErr = "no", errIO }, pg.ServerUnknown},
		{"the observation hangs and the server is gone", func(h *host) { h.observeHangs, h.probeErr = true, agent.ErrNoConnection }, pg.ServerUnknown},
		{"the observation waits for a server that accepts writes", func(h *host) { h.observeHangs = true }, pg.ServerRunning},
	} {
		t.Run(rule.name, func(t *testing.T) {
			primary := state.Assignment{
				Serial: 1, Node: "b", Term: 1,
				Duty:  state.Primary{}.Duty(),
				Data:  state.Data{Generation: 1},
				Grant: state.Grant{StartPermit: 1},
			}
			h, l := newHost(), &leader{reply: agent.Instructions{Assignment: primary}}
			run(t, h, l, func(*agent.Agent) {
				wait(5 * time.Second)
				h.mu.Lock()
				h.state.Server.PID = 1
				h.mu.Unlock()
				wait(5 * time.Second)
				h.mu.Lock()
				rule.fault(h)
				h.mu.Unlock()
				wait(30 * time.Second)
				r := l.lastReport()
				if healthy := rule.want == pg.ServerRunning; r.Server.State != rule.want || (r.Problem == nil) != healthy || (r.Data.State == pg.DirCluster) != healthy {
					t.Errorf("server %q, data %q, problem %+v; want server %q", r.Server.State, r.Data.State, r.Problem, rule.want)
				}
				if (r.UnknownFor >= timeouts().Lease) != (rule.want == pg.ServerUnknown) {
					t.Errorf("UnknownFor is %s", r.UnknownFor)
				}
				h.mu.Lock()
				defer h.mu.Unlock()
				if rule.want != pg.ServerStopped && h.leaseEnd.Before(time.Now()) {
					t.Error("the lease has expired, although the server may be the only primary")
				}
			})
		})
	}
}

func TestTheFirstObservationOfAPrimaryMayWaitForACheckpoint(t *testing.T) {
	for _, rule := range []struct {
		name     string
		action   nodeplan.ActionKind
		probeErr error
		unknown  bool
	}{
		{"after a start", nodeplan.ActStart, nil, false},
		{"after a promotion", nodeplan.ActPromote, nil, false},
		{"not if the write probe gets no response", nodeplan.ActStart, agent.ErrNoConnection, true},
	} {
		t.Run(rule.name, func(t *testing.T) {
			assigned := primary(1)
			assigned.Grant.StartPermit = 1
			h, l := newHost(), &leader{reply: agent.Instructions{Assignment: assigned}}
			h.state.Data = pg.DataDirectory{State: pg.DirCluster, Version: 15, SystemID: 7, Generation: 1}
			if rule.action == nodeplan.ActPromote {
				h.state.Data.Standby = true
				h.state.Server = pg.Server{State: pg.ServerRunning, Guarded: true, Recovery: true}
			}
			h.durations = map[nodeplan.ActionKind]time.Duration{rule.action: 2 * time.Second}
			run(t, h, l, func(*agent.Agent) {
				wait(time.Second)
				if got := h.actions(); len(got) == 0 || got[len(got)-1] != rule.action {
					t.Fatalf("the agent executed %v", got)
				}
				h.mu.Lock()
				h.observeHangs, h.probeErr = true, rule.probeErr
				h.mu.Unlock()
				wait(time.Minute)
				if r := l.lastReport(); (r.Server.State == pg.ServerUnknown) != rule.unknown || r.UnresponsiveFor != 0 {
					t.Errorf("server %q, unknown for %s, unresponsive for %s", r.Server.State, r.UnknownFor, r.UnresponsiveFor)
				}
			})
		})
	}
}

func TestAStandbyThatRejectsQueriesStopsCountingAsStreaming(t *testing.T) {
	h, l := newHost(), &leader{reply: agent.Instructions{Assignment: standby(1)}}
	run(t, h, l, func(*agent.Agent) {
		wait(5 * time.Second)
		h.mu.Lock()
		h.state.Refusal, h.state.Server = "no such role", pg.Server{State: pg.ServerRunning, Guarded: true}
		h.errs[nodeplan.ActReload] = errors.New("no such role")
		h.mu.Unlock()
		wait(time.Minute)
		if s := l.lastReport().Server; s.State != pg.ServerRunning || !s.Recovery || s.Receiver.Streaming() {
			t.Errorf("the agent reports %+v", s)
		}
	})
}

func TestTheServerIsWatchedDuringALongAction(t *testing.T) {
	for _, rule := range []struct {
		name    string
		fault   func(*host)
		running bool
	}{
		{"the server keeps running", func(*host) {}, true},
		{"the server shuts down", func(h *host) { h.state.Server.State = pg.ServerStopping }, false},
		{"the server hangs", func(h *host) { h.observeHangs = true }, false},
	} {
		t.Run(rule.name, func(t *testing.T) {
			h, l := newHost(), &leader{reply: agent.Instructions{Assignment: standby(1)}}
			h.blocking[nodeplan.ActFinish] = true
			run(t, h, l, func(*agent.Agent) {
				wait(5 * time.Second)
				h.mu.Lock()
				rule.fault(h)
				h.mu.Unlock()
				wait(time.Minute)
				r := l.lastReport()
				if r.Activity == nil || r.Server.State != pg.ServerRunning {
					t.Fatalf("activity %+v, server %q", r.Activity, r.Server.State)
				}
				if s := r.Displayed().Server; (s.State == pg.ServerRunning) != rule.running || s.Receiver.Streaming() != rule.running {
					t.Errorf("the current state is %+v", s)
				}
			})
		})
	}
}

func TestAShortenedLeaseDoesNotMakeThePrimaryUnresponsive(t *testing.T) {
	assigned := primary(1)
	assigned.Grant.StartPermit = 1
	h, l := newHost(), &leader{reply: agent.Instructions{Assignment: assigned}}
	h.state.Data = pg.DataDirectory{State: pg.DirCluster, Version: 15, SystemID: 7, Generation: 1}
	h.extraLease.Store(int64(time.Minute))
	run(t, h, l, func(a *agent.Agent) {
		wait(10 * time.Second)
		h.extraLease.Store(0)
		for range 60 {
			wait(time.Second)
			if r := a.CurrentReport(); r.Server.State != pg.ServerRunning || r.UnresponsiveFor != 0 {
				t.Fatalf("server %q, unresponsive for %s", r.Server.State, r.UnresponsiveFor)
			}
		}
		h.mu.Lock()
		h.probeErr = errors.New("timeout")
		h.mu.Unlock()
		wait(2 * timeouts().Lease)
		if got := a.CurrentReport().UnresponsiveFor; got < timeouts().Lease {
			t.Errorf("a server that fails every probe is unresponsive for %s", got)
		}
	})
}

// A checkpoint on a slow disk delays commits for seconds.
func TestAPrimaryThatRespondsWithinTheLeaseHasNotFailed(t *testing.T) {
	assigned := primary(1)
	assigned.Grant.StartPermit = 1
	h, l := newHost(), &leader{reply: agent.Instructions{Assignment: assigned}}
	h.state.Data = pg.DataDirectory{State: pg.DirCluster, Version: 15, SystemID: 7, Generation: 1}
	h.probeDelay = timeouts().Lease * 9 / 10
	run(t, h, l, func(a *agent.Agent) {
		var longest time.Duration
		for range 300 {
			wait(100 * time.Millisecond)
			longest = max(longest, a.CurrentReport().UnresponsiveFor)
		}
		if longest == 0 || longest > h.probeDelay {
			t.Errorf("a server whose probes take %s is unresponsive for %s", h.probeDelay, longest)
		}
	})
}

func TestAShortenedLeaseAppliesToTheNextProbe(t *testing.T) {
	assigned := primary(1)
	assigned.Grant.StartPermit = 1
	h, l := newHost(), &leader{reply: agent.Instructions{Assignment: assigned}}
	h.state.Data = pg.DataDirectory{State: pg.DirCluster, Version: 15, SystemID: 7, Generation: 1}
	h.extraLease.Store(int64(time.Minute))
	run(t, h, l, func(a *agent.Agent) {
		wait(20 * time.Second)
		h.extraLease.Store(0)
		h.mu.Lock()
		h.probeErr = errors.New("timeout")
		h.mu.Unlock()
		lease := timeouts().Lease
		limit := lease + lease/2 + time.Second // the next probe begins within half a lease
		wait(limit)
		if got := a.CurrentReport().UnresponsiveFor; got < lease || got > 2*lease {
			t.Errorf("%s after the failure, the server is unresponsive for %s", limit, got)
		}
	})
}

func TestALeaseThatIsShortenedAfterAPauseDoesNotCountThePause(t *testing.T) {
	assigned := primary(1)
	assigned.Grant.StartPermit = 1
	h, l := newHost(), &leader{reply: agent.Instructions{Assignment: assigned}}
	h.state.Data = pg.DataDirectory{State: pg.DirCluster, Version: 15, SystemID: 7, Generation: 1}
	h.extraLease.Store(int64(55 * time.Second)) // a probe every 30 s
	run(t, h, l, func(a *agent.Agent) {
		wait(40 * time.Second)
		h.mu.Lock()
		h.probeErr = errors.New("timeout")
		h.mu.Unlock()
		wait(20*time.Second + 500*time.Millisecond)
		h.extraLease.Store(0)
		if got := a.CurrentReport().UnresponsiveFor; got != 0 {
			t.Errorf("half a second after its first failed probe, the server is unresponsive for %s", got)
		}
	})
}

func TestAnObservationKeepsTheStampWithWhichItBegan(t *testing.T) {
	h, l := newHost(), &leader{reply: agent.Instructions{Assignment: standby(1), Paused: true}}
	run(t, h, l, func(a *agent.Agent) {
		wait(1500 * time.Millisecond)
		gate := make(chan struct{})
		defer close(gate)
		h.mu.Lock()
		h.observeGate = gate
		h.mu.Unlock()
		wait(time.Second) // an observation has begun
		next := agent.Instructions{Assignment: standby(2), Paused: true, Epoch: state.Epoch{Leadership: "a", Number: 1}}
		l.instruct(next)
		a.Assign(next)
		gate <- struct{}{}
		synctest.Wait()
		if r := a.CurrentReport(); r.Serial != 1 || r.Epoch != (state.Epoch{}) || r.PendingSerial != 2 {
			t.Errorf("the earlier observation has serial %d, epoch %v, pending serial %d", r.Serial, r.Epoch, r.PendingSerial)
		}
		gate <- struct{}{}
		synctest.Wait() // no time passes, and the host is unchanged
		if r := l.lastReport(); r.Serial != 2 || r.Epoch != next.Epoch || r.PendingSerial != 0 {
			t.Errorf("the leader has serial %d, epoch %v, pending serial %d", r.Serial, r.Epoch, r.PendingSerial)
		}
	})
}

func TestAnUnresponsivePrimaryKeepsItsLeaseOnlyWhileItsDisksStall(t *testing.T) {
	assigned := primary(1)
	assigned.Grant.StartPermit = 1
	h, l := newHost(), &leader{reply: agent.Instructions{Assignment: assigned}}
	h.state.Data = pg.DataDirectory{State: pg.DirCluster, Version: 15, SystemID: 7, Generation: 1}
	h.probeErr = errors.New("timeout")
	var recovered atomic.Bool
	h.flushDisks = func(ctx context.Context) error {
		clock.Poll(ctx, 100*time.Millisecond, recovered.Load)
		return nil
	}
	hasLease := func() bool {
		h.mu.Lock()
		defer h.mu.Unlock()
		return h.leaseEnd.After(time.Now())
	}
	run(t, h, l, func(*agent.Agent) {
		wait(time.Second)
		h.mu.Lock()
		h.state.Server.PID = 1 // only a known postmaster gets a lease
		h.mu.Unlock()
		for second := range 120 {
			wait(time.Second)
			if !hasLease() {
				t.Fatalf("the lease has expired in second %d of the stall", second)
			}
		}
		recovered.Store(true)
		wait(timeouts().Lease * 3 / 2)
		if !hasLease() {
			t.Error("the server had no time to respond after the stall")
		}
		wait(timeouts().Lease)
		if hasLease() {
			t.Error("a server that hangs on working disks keeps its lease")
		}
	})
}
