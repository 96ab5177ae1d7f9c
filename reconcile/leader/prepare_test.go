package leader_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/operation/switchover"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func requestSwitchover(t *testing.T, s *store) {
	t.Helper()
	change := switchover.Start(s.Record(), state.Observed{}, state.KindSwitchover, "b", failover.Consent{})
	if err := s.Propose(t.Context(), state.Command{At: time.Now(), By: "ann", Operate: &change}); err != nil {
		t.Fatal(err)
	}
}

func TestNothingIsRevokedDuringALongCheckpoint(t *testing.T) {
	for name, request := range map[string]func(*testing.T, *store){
		"immediate": requestSwitchover,
		"scheduled": func(t *testing.T, s *store) { schedule(t, s, "b", time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			leadConverged(t, &peers{checkpoint: slowCheckpoint(2*switchover.Grace, nil)}, nil, func(s *store) {
				term := s.Record().Term
				request(t, s)
				time.Sleep(2*switchover.Grace - time.Second)
				synctest.Wait()
				if got := s.Record().Term; got != term {
					t.Errorf("the term is %d during the checkpoint, want %d", got, term)
				}
				time.Sleep(10 * time.Second)
				synctest.Wait()
				if s.Record().Failover == nil {
					t.Errorf("no switchover began after the checkpoint: %+v", s.Record().Operations)
				}
			})
		})
	}
}

func TestAnAbortedSwitchoverChangesNothing(t *testing.T) {
	for reason, checkpointErr := range map[string]error{
		"the disk hangs":            errors.New("the disk hangs"),
		"user app in database shop": nil,
	} {
		poolers := &slowPoolers{drain: time.Second}
		poolers.busy.Store(true)
		p := &peers{poolers: poolers, pooler: true, checkpoint: slowCheckpoint(time.Second, checkpointErr)}
		leadConverged(t, p, nil, func(s *store) {
			pooler := spec.NewPooler()
			pooler.HoldTimeoutAction = spec.HoldFail
			setPooler(s, &pooler)
			term := s.Record().Term
			requestSwitchover(t, s)
			time.Sleep(time.Minute)
			synctest.Wait()
			op := s.Record().Operations[0]
			if s.Record().Term != term || op.Outcome != state.OutcomeFailed || !strings.Contains(op.Message, reason) {
				t.Errorf("%s: term %d after %d, operation %+v", reason, s.Record().Term, term, op)
			}
			if held, resumed := poolers.held.Load(), poolers.resumed.Load(); held != resumed {
				t.Errorf("%s: clients were held %d times, and resumed %d times", reason, held, resumed)
			}
		})
	}
}

func TestAPrimaryThatFailsDuringItsCheckpointIsReplaced(t *testing.T) {
	p := &peers{checkpoint: slowCheckpoint(time.Hour, nil)}
	leadConverged(t, p, []string{"a"}, func(s *store) {
		requestSwitchover(t, s)
		time.Sleep(12 * time.Second)
		p.stopHeartbeats()
		time.Sleep(3 * time.Second)
		synctest.Wait()
		rec := s.Record()
		if rec.Failover == nil || rec.Failover.Kind != state.KindFailover || rec.Operations[0].InProgress() {
			t.Errorf("failover %+v, operations %+v", rec.Failover, rec.Operations)
		}
	})
}
