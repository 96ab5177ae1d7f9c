package leader_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/reconcile/operation/switchover"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// slowPoolers simulates poolers that take time to drain their transactions.
type slowPoolers struct {
	drain         time.Duration
	held, resumed atomic.Int32
	busy          atomic.Bool // whether a transaction is still open after drain
}

// slowCheckpoint returns a leader.Config.PrepareShutdown that ends with err after the given time.
func slowCheckpoint(takes time.Duration, err error) func(context.Context, string) error {
	return func(ctx context.Context, _ string) error {
		select {
		case <-time.After(takes):
			return err
		case <-ctx.Done():
			return nil
		}
	}
}

func (p *slowPoolers) Hold(ctx context.Context) (open []pooling.OpenTransaction) {
	p.held.Add(1)
	select {
	case <-time.After(p.drain):
	case <-ctx.Done():
	}
	if p.busy.Load() {
		open = append(open, pooling.OpenTransaction{Pooler: "c", User: "app", Database: "shop", PID: 7})
	}
	return open
}

func (p *slowPoolers) Resume(context.Context) { p.resumed.Add(1) }

// withPooler adds a pooler to the current spec.
func withPooler(s *store) {
	pooler := spec.NewPooler()
	setPooler(s, &pooler)
}

func TestClientsWaitBeforeASwitchoverBegins(t *testing.T) {
	p := &slowPoolers{drain: 700 * time.Millisecond}
	leadConverged(t, &peers{poolers: p, pooler: true}, nil, func(s *store) {
		schedule(t, s, "b", 10*time.Second)
		for p.held.Load() == 0 {
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(p.drain - 50*time.Millisecond)
		synctest.Wait()
		if rec := s.Record(); rec.Failover != nil {
			t.Fatal("the switchover began while a transaction was running")
		}
		time.Sleep(100 * time.Millisecond)
		synctest.Wait()
		if rec := s.Record(); rec.Failover == nil || p.held.Load() != 1 || p.resumed.Load() != 0 {
			t.Errorf("failover %+v, held %d times, resumed %d times", rec.Failover, p.held.Load(), p.resumed.Load())
		}
	})
}

func TestClientsDoNotWaitForTheCheckpointOfThePrimary(t *testing.T) {
	p := &slowPoolers{}
	leadConverged(t, &peers{poolers: p, pooler: true, checkpoint: slowCheckpoint(30*time.Second, nil)}, nil, func(s *store) {
		schedule(t, s, "b", 10*time.Second)
		time.Sleep(39 * time.Second)
		synctest.Wait()
		if rec := s.Record(); rec.Failover != nil || p.held.Load() != 0 {
			t.Fatalf("during the checkpoint: failover %+v, held %d times", rec.Failover, p.held.Load())
		}
		time.Sleep(3 * time.Second)
		synctest.Wait()
		if rec := s.Record(); rec.Failover == nil || p.held.Load() != 1 {
			t.Errorf("after the checkpoint: failover %+v, held %d times", rec.Failover, p.held.Load())
		}
	})
}

func TestClientsResumeIfTheChangeIsWithdrawn(t *testing.T) {
	p := &slowPoolers{drain: time.Second}
	leadConverged(t, &peers{poolers: p, pooler: true}, nil, func(s *store) {
		schedule(t, s, "b", 10*time.Second)
		for p.held.Load() == 0 {
			time.Sleep(10 * time.Millisecond)
		}
		change, err := sim.Cancel(switchover.ScheduledName)(s.Record(), state.Observed{})
		if err := errors.Join(err, s.Propose(t.Context(), state.Command{At: time.Now(), By: "ann", Operate: &change})); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		synctest.Wait()
		if rec := s.Record(); rec.Failover != nil || p.held.Load() != 1 || p.resumed.Load() != 1 {
			t.Errorf("failover %+v, held %d times, resumed %d times", rec.Failover, p.held.Load(), p.resumed.Load())
		}
	})
}

// pause pauses or resumes the cluster.
func pause(t *testing.T, s *store, paused bool) {
	t.Helper()
	if err := s.Propose(t.Context(), state.Command{At: time.Now(), By: "ann", Pause: &state.SetPause{Paused: paused}}); err != nil {
		t.Fatal(err)
	}
}

func TestPauseDuringCheckpointHoldsNoClients(t *testing.T) {
	p := &slowPoolers{}
	leadConverged(t, &peers{poolers: p, pooler: true, checkpoint: slowCheckpoint(30*time.Second, nil)}, nil, func(s *store) {
		schedule(t, s, "b", 10*time.Second)
		time.Sleep(20 * time.Second)
		pause(t, s, true)
		time.Sleep(time.Minute)
		synctest.Wait()
		if rec := s.Record(); rec.Failover != nil || p.held.Load() != 0 {
			t.Errorf("failover %+v, held %d times", rec.Failover, p.held.Load())
		}
	})
}

func TestClientsResumeOnPauseAndAreHeldForTheNextChange(t *testing.T) {
	p := &slowPoolers{drain: time.Second}
	leadConverged(t, &peers{poolers: p, pooler: true}, nil, func(s *store) {
		schedule(t, s, "b", 10*time.Second)
		for p.held.Load() == 0 {
			time.Sleep(10 * time.Millisecond)
		}
		pause(t, s, true)
		time.Sleep(5 * time.Second)
		synctest.Wait()
		if rec := s.Record(); rec.Failover != nil || p.held.Load() != 1 || p.resumed.Load() != 1 {
			t.Errorf("while paused: failover %+v, held %d times, resumed %d times", rec.Failover, p.held.Load(), p.resumed.Load())
		}
		pause(t, s, false)
		schedule(t, s, "b", 10*time.Second)
		time.Sleep(15 * time.Second)
		synctest.Wait()
		if rec := s.Record(); rec.Failover == nil || p.held.Load() != 2 {
			t.Errorf("afterwards: failover %+v, held %d times", rec.Failover, p.held.Load())
		}
	})
}

func TestClientsResumeWithoutAPendingChange(t *testing.T) {
	p := &slowPoolers{}
	held := func() bool { return p.resumed.Load() == 0 }
	leadConverged(t, &peers{poolers: p, pooler: true, held: held}, nil, func(*store) {
		time.Sleep(10 * time.Second)
		synctest.Wait()
		if p.held.Load() != 0 || p.resumed.Load() != 1 {
			t.Errorf("held %d times, resumed %d times", p.held.Load(), p.resumed.Load())
		}
	})
}

// removePrimary removes the primary from the spec, so that the leader plans a switchover, and sets how running
// transactions are handled.
func removePrimary(s *store, action spec.HoldTimeoutAction) {
	s.mu.Lock()
	defer s.mu.Unlock()
	rec, desired, pooler := *s.rec, *s.rec.Spec, *s.rec.Spec.Pooler
	pooler.HoldTimeoutAction = action
	desired.Nodes = slices.DeleteFunc(slices.Clone(desired.Nodes), func(n spec.Node) bool { return n.Name == rec.Primary })
	desired.Pooler, rec.Spec = &pooler, &desired
	s.rec = &rec
}

func TestAChangePostponedForTransactionsIsRetried(t *testing.T) {
	p := &slowPoolers{drain: time.Second}
	p.busy.Store(true)
	leadConverged(t, &peers{poolers: p, pooler: true}, nil, func(s *store) {
		removePrimary(s, spec.HoldFail)
		time.Sleep(time.Hour)
		synctest.Wait()
		if held := p.held.Load(); s.Record().Failover != nil || held < 6 || held > 12 || p.resumed.Load() < held {
			t.Errorf("in an hour: failover %+v, held %d times, resumed %d times", s.Record().Failover, held, p.resumed.Load())
		}
		reported := 0
		for _, e := range s.Record().Events {
			if strings.Contains(e.Reason, "user app in database shop on node a (pid 7)") {
				reported++
			}
		}
		if reported != 1 {
			t.Errorf("%d events were recorded", reported)
		}
		p.busy.Store(false)
		time.Sleep(11 * time.Minute)
		synctest.Wait()
		if s.Record().Failover == nil {
			t.Error("the switchover does not begin after the transaction has ended")
		}
	})
}

// setPooler replaces the pooler in the current spec.
func setPooler(s *store, pooler *spec.Pooler) {
	s.mu.Lock()
	defer s.mu.Unlock()
	rec, desired := *s.rec, *s.rec.Spec
	desired.Pooler, rec.Spec = pooler, &desired
	s.rec = &rec
}

func TestSpecChangeEndsPostponement(t *testing.T) {
	for rule, change := range map[string]func(*store){
		"the spec now permits terminating transactions": func(s *store) {
			pooler := spec.NewPooler()
			setPooler(s, &pooler)
		},
		"the pooler was removed": func(s *store) { setPooler(s, nil) },
		"the spec has a new revision": func(s *store) {
			s.mu.Lock()
			defer s.mu.Unlock()
			rec := *s.rec
			rec.Revision++
			s.rec = &rec
		},
	} {
		t.Run(rule, func(t *testing.T) {
			p := &slowPoolers{drain: time.Second}
			p.busy.Store(true)
			leadConverged(t, &peers{poolers: p, pooler: true}, nil, func(s *store) {
				removePrimary(s, spec.HoldFail)
				time.Sleep(20 * time.Minute)
				p.busy.Store(false)
				change(s)
				time.Sleep(10 * time.Second)
				synctest.Wait()
				if s.Record().Failover == nil {
					t.Error("the change still waits")
				}
			})
		})
	}
}

func TestEachPostponedChangeHasAnEvent(t *testing.T) {
	p := &slowPoolers{drain: time.Second}
	p.busy.Store(true)
	leadConverged(t, &peers{poolers: p, pooler: true}, nil, func(s *store) {
		pooler := spec.NewPooler()
		pooler.HoldTimeoutAction = spec.HoldFail
		setPooler(s, &pooler)
		for want := 1; want <= 2; want++ {
			schedule(t, s, "b", 10*time.Second)
			time.Sleep(time.Hour)
			synctest.Wait()
			reported := 0
			for _, e := range s.Record().Events {
				if strings.HasPrefix(e.Message, "a planned change of the primary was aborted") {
					reported++
				}
			}
			if reported != want {
				t.Errorf("after %d switchovers, %d events were recorded", want, reported)
			}
		}
	})
}

func TestAChangeTerminatesTransactionsByDefault(t *testing.T) {
	p := &slowPoolers{drain: time.Second}
	p.busy.Store(true)
	leadConverged(t, &peers{poolers: p, pooler: true}, nil, func(s *store) {
		removePrimary(s, "")
		time.Sleep(10 * time.Second)
		synctest.Wait()
		if s.Record().Failover == nil || p.held.Load() != 1 {
			t.Errorf("failover %+v, held %d times", s.Record().Failover, p.held.Load())
		}
	})
}

func TestAPrimaryThatFailsWhileClientsWaitIsReplaced(t *testing.T) {
	p := &peers{poolers: &slowPoolers{drain: time.Minute}, pooler: true}
	leadConverged(t, p, []string{"a"}, func(s *store) {
		schedule(t, s, "b", 10*time.Second)
		time.Sleep(12 * time.Second)
		p.stopHeartbeats()
		time.Sleep(1200 * time.Millisecond)
		synctest.Wait()
		if rec := s.Record(); rec.Failover == nil || rec.Failover.Kind != state.KindFailover {
			t.Errorf("failover %+v", rec.Failover)
		}
	})
}
