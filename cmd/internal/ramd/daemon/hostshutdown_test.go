package daemon

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestAHandoverEndsAfterALeaseWithoutALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var hasLeader atomic.Bool
		ctx, stop := untilLeaderless(t.Context(), 5*time.Second, hasLeader.Load)
		defer stop()
		for _, step := range []struct {
			rule      string
			hasLeader bool
			lasts     time.Duration
			want      error
		}{
			{"an election is awaited", false, 4 * time.Second, nil},
			{"a slow switchover is awaited", true, time.Minute, nil},
			{"elections do not add up", false, 4 * time.Second, nil},
			{"the majority is lost", false, 2 * time.Second, errLeaderless},
		} {
			hasLeader.Store(step.hasLeader)
			time.Sleep(step.lasts)
			if err := context.Cause(ctx); !errors.Is(err, step.want) {
				t.Errorf("%s: got %v, want %v", step.rule, err, step.want)
			}
		}
	})
}
