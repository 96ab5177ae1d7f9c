package endpoint

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/ramhq/ram/reconcile/state"
)

func TestTheSessionCheckFollowsThePrimaryAndToleratesOneFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var rec atomic.Pointer[state.Record]
		rec.Store(&state.Record{Primary: "a", Term: 1})
		changed, results := make(chan struct{}), make(chan error)
		n := NewNode(Config{Record: rec.Load, Changed: func() <-chan struct{} { return changed }})
		var held tenure
		go n.checkSessions(t.Context(), &held, func(context.Context, *state.Record) error { return <-results })
		defer close(results)
		expect := func(result error, want state.EndpointReport) {
			t.Helper()
			results <- result
			synctest.Wait()
			if got := held.report(); got != want {
				t.Errorf("after the result %v: got %+v, want %+v", result, got, want)
			}
		}
		refused := errors.New("refused")
		expect(refused, state.EndpointReport{})
		expect(nil, state.EndpointReport{WritableTerm: 1})
		expect(refused, state.EndpointReport{WritableTerm: 1})
		expect(refused, state.EndpointReport{SessionError: "refused"})
		expect(nil, state.EndpointReport{WritableTerm: 1})

		rec.Store(&state.Record{Primary: "b", Term: 2})
		changed <- struct{}{}
		synctest.Wait()
		select {
		case results <- refused:
		default:
			t.Error("a new primary is checked only after the interval")
		}
		expect(nil, state.EndpointReport{WritableTerm: 2})
	})
}
