package local

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/reconcile/nodeplan"
)

func TestTickReturnsAtTheNextMultipleOfItsInterval(t *testing.T) {
	for _, offset := range []time.Duration{0, time.Nanosecond, 400 * time.Millisecond, time.Second - time.Nanosecond} {
		synctest.Test(t, func(t *testing.T) {
			midnight := time.Now()
			time.Sleep(offset)
			Tick(t.Context(), time.Second)
			if got := time.Since(midnight); got != time.Second {
				t.Errorf("a call at %s has returned at %s, want 1s", offset, got)
			}
		})
	}
}

func TestAwaitChangeReturnsAtTheFirstEvent(t *testing.T) {
	const eventAt = 300 * time.Millisecond
	for name, c := range map[string]struct {
		event func(latest *Latest, record chan struct{})
		want  time.Duration
	}{
		"an observation":      {func(l *Latest, _ chan struct{}) { l.SetObservation(nodeplan.HostState{}) }, eventAt},
		"a new cluster state": {func(_ *Latest, record chan struct{}) { close(record) }, eventAt},
		"no event":            {func(*Latest, chan struct{}) {}, time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			latest, record := &Latest{}, make(chan struct{})
			env := Environment{RecordChanged: func() <-chan struct{} { return record }}
			time.AfterFunc(eventAt, func() { c.event(latest, record) })
			began := time.Now()
			env.AwaitChange(t.Context(), latest)
			if got := time.Since(began); got != c.want {
				t.Errorf("with %s, AwaitChange returned after %s, want %s", name, got, c.want)
			}
		})
	}
}
