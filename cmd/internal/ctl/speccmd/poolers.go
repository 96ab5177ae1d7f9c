package speccmd

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/spec"
)

// concernsPoolers reports whether the plan may start or restart poolers.
func concernsPoolers(plan planner.Plan, c *spec.Cluster) bool {
	if c == nil || c.Pooler == nil || c.ReleaseTo != "" {
		return false
	}
	return slices.ContainsFunc(plan.Changes, func(change planner.Change) bool {
		return change.Object == "pooler" || strings.HasPrefix(change.Object, "node ")
	})
}

// awaitPoolers waits until the poolers are listening, so that a script can connect right after ramctrl apply. The run
// does not wait for them, because each node starts its pooler independently. A pooler that does not start causes only a
// warning, because the spec is already applied. timeout is the value of --timeout, or zero.
func (a app) awaitPoolers(ctx context.Context, client *api.Client, c *spec.Cluster, timeout time.Duration) error {
	deadline := time.Now().Add(min(a.Timing.Stuck, cmp.Or(timeout, a.Timing.Stuck)))
	for {
		now, err := api.StatusRoute.Call(ctx, client)
		// reasons describes the unusable poolers. starting is set if one of them is expected to listen shortly.
		reasons, starting := now.PoolersMissing(c)
		switch {
		case ctx.Err() != nil:
			return errors.New("stopped waiting for the poolers; the spec has been applied. See ramctrl status")
		case err != nil:
			a.Warn("could not check whether the poolers are listening: %s", err)
			return nil
		case !starting || time.Now().After(deadline):
			for _, reason := range reasons {
				a.Warn("%s", reason)
			}
			return nil
		}
		clock.Sleep(ctx, a.Timing.Poll)
	}
}
