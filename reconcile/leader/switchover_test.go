package leader_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/reconcile/operation/switchover"
	"github.com/ramhq/ram/reconcile/state"
)

// schedule schedules a switchover.
func schedule(t *testing.T, s *store, to string, in time.Duration) {
	t.Helper()
	rec := s.Record()
	err := s.Propose(t.Context(), state.Command{At: time.Now(), By: "ann", Operate: new(switchover.Schedule(rec, to, time.Now().Add(in), "ann"))})
	if err != nil {
		t.Fatal(err)
	}
}

func TestAScheduledSwitchoverBeginsOnTime(t *testing.T) {
	leadConverged(t, &peers{}, nil, func(s *store) {
		schedule(t, s, "b", time.Hour)
		time.Sleep(time.Hour - 10*time.Second)
		synctest.Wait()
		if rec := s.Record(); rec.Failover != nil || switchover.Scheduled(rec) == nil {
			t.Fatalf("before the scheduled time: failover %+v, scheduled %+v", rec.Failover, switchover.Scheduled(rec))
		}
		time.Sleep(12 * time.Second)
		synctest.Wait()
		rec := s.Record()
		if switchover.Scheduled(rec) != nil || rec.Failover == nil || rec.Failover.Kind != state.KindSwitchover || rec.Failover.Target != "b" || rec.Failover.By != "ann" {
			t.Errorf("failover %+v, scheduled %+v", rec.Failover, switchover.Scheduled(rec))
		}
	})
}

func TestAScheduledSwitchoverThatIsNotPossibleIsCanceled(t *testing.T) {
	leadConverged(t, &peers{}, []string{"b"}, func(s *store) {
		schedule(t, s, "b", time.Minute)
		time.Sleep(10 * time.Minute)
		synctest.Wait()
		rec := s.Record()
		if switchover.Scheduled(rec) != nil || rec.Failover != nil || rec.Primary != "a" || rec.Term != 1 {
			t.Errorf("scheduled %+v, failover %+v, primary %s of term %d", switchover.Scheduled(rec), rec.Failover, rec.Primary, rec.Term)
		}
		events := 0
		for _, e := range rec.Events {
			if e.Kind == state.EventScheduled && strings.Contains(e.Message, "is dropped") && strings.Contains(e.Reason, "its ramd does not respond") {
				events++
			}
		}
		if events != 1 {
			t.Errorf("%d events about the cancellation: %+v", events, rec.Events)
		}
	})
}
