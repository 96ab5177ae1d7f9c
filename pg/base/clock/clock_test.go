package clock

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestPollFor(t *testing.T) {
	for name, c := range map[string]struct {
		succeedsAt  int           // the number of the first call that returns true; zero for none
		callTakes   time.Duration // the duration of each call
		cancelAfter time.Duration
		want        bool
		wantCalls   int
	}{
		"the first call needs no wait":        {succeedsAt: 1, cancelAfter: time.Hour, want: true, wantCalls: 1},
		"a later call succeeds":               {succeedsAt: 3, cancelAfter: time.Hour, want: true, wantCalls: 3},
		"the timeout expires":                 {cancelAfter: time.Hour, wantCalls: 6},
		"a call outlasts the timeout":         {succeedsAt: 2, callTakes: time.Minute, cancelAfter: time.Hour, want: true, wantCalls: 2},
		"the context ends before the timeout": {succeedsAt: 3, cancelAfter: 1500 * time.Millisecond, wantCalls: 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), c.cancelAfter)
				defer cancel()
				calls := 0
				got := PollFor(ctx, 5*time.Second, time.Second, func() bool {
					calls++
					time.Sleep(c.callTakes)
					return calls == c.succeedsAt
				})
				if got != c.want || calls != c.wantCalls {
					t.Errorf("got %t after %d calls, want %t after %d", got, calls, c.want, c.wantCalls)
				}
			})
		})
	}
}
