package daemon

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/state"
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

func TestAHandoverIsRepeatedOnlyWhileTheSuccessorLags(t *testing.T) {
	for _, c := range []struct {
		rule         string
		code         state.Code
		rejections   int
		wantRequests int
	}{
		{"a standby catches up", state.CodeReplicationLag, 3, 4},
		{"a standby stays behind", state.CodeReplicationLag, 100, 31},
		{"there is no standby", state.CodeNoCandidate, 3, 1},
		{"another node is the primary", state.CodeStateChanged, 3, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			requests := 0
			begun, err := retryWhileLagging(t.Context(), func() (api.FailoverResponse, error) {
				requests++
				if requests <= c.rejections {
					return api.FailoverResponse{}, api.Conflictf(c.code, "rejected")
				}
				return api.FailoverResponse{Operation: 7}, nil
			})
			accepted := err == nil && begun.Operation == 7
			if requests != c.wantRequests || accepted != (requests > c.rejections) {
				t.Errorf("%s: %d requests, operation %d, error %v", c.rule, requests, begun.Operation, err)
			}
		})
	}
}
