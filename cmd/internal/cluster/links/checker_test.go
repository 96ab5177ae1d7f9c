package links

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

func TestChecker(t *testing.T) {
	rec := reconciletest.ConvergedWorld(t, "a b").Record
	link := state.Link{To: "b", Service: state.ServiceRaft}
	synctest.Test(t, func(t *testing.T) {
		var record atomic.Pointer[state.Record]
		var broken atomic.Bool
		var attempts atomic.Int32
		record.Store(rec)
		changed := make(chan struct{})
		c := NewChecker(Config{
			Node: "a", Record: record.Load, Changed: func() <-chan struct{} { return changed }, OnChange: func() {},
			Connect: func(_ context.Context, l state.Link) error {
				if l != link {
					return nil
				}
				if attempts.Add(1); broken.Load() {
					return errors.New("refused")
				}
				return nil
			},
		})
		go func() { _ = c.Run(t.Context()) }()
		expect := func(rule string, after time.Duration, wantAttempts int32, wantError string) {
			t.Helper()
			time.Sleep(after)
			synctest.Wait()
			got := "no result"
			for _, r := range c.Results() {
				if r.Link == link {
					got = r.Error
				}
			}
			if n := attempts.Swap(0); n != wantAttempts || got != wantError {
				t.Fatalf("%s: %d attempts and %q, want %d and %q", rule, n, got, wantAttempts, wantError)
			}
		}
		expect("an unknown link is checked at once", 0, 1, "")
		expect("a working link is checked at the interval", 2*Interval, 2, "")
		broken.Store(true)
		expect("one failure does not count", Interval, 1, "")
		expect("two do", retryDelay, 1, "refused")
		broken.Store(false)
		expect("one success ends it", retryDelay, 1, "")

		next := *rec
		next.Term++
		record.Store(&next)
		changed <- struct{}{}
		expect("a failover has the CPU for itself", settleDelay/2, 0, "")
		expect("a change causes a check", settleDelay/2, 1, "")

		broken.Store(true)
		c.CheckNow(t.Context(), []state.Link{link})
		expect("CheckNow is conclusive", 0, 2, "refused")
		expect("a lasting failure is retried slowly", time.Minute, 7, "refused")
		broken.Store(false)
		c.Retry("b")
		expect("a node that has started is checked at once", 0, 1, "")
	})
}
