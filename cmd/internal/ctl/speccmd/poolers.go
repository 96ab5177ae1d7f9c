package speccmd

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg/clock"
	"github.com/ramhq/ram/reconcile"
	"github.com/ramhq/ram/spec"
)

// awaitPoolers waits until the poolers listen that a plan has added or changed, so that a script can connect to them after
// ramctrl apply. They are no steps of a run: each node starts its own. The spec is in force in any case, so what goes wrong here
// is a warning.
func (a app) awaitPoolers(ctx context.Context, client *api.Client, plan reconcile.Plan, c *spec.Cluster) {
	concerned := slices.ContainsFunc(plan.Changes, func(change reconcile.Change) bool {
		return change.Object == "pooler" || strings.HasPrefix(change.Object, "node ")
	})
	if !concerned || c == nil || c.Pooler == nil || c.ReleaseTo != "" {
		return
	}
	for deadline := time.Now().Add(a.Timing.Stuck); ctx.Err() == nil; clock.Sleep(ctx, a.Timing.Poll) {
		now, err := client.Status(ctx)
		if err != nil {
			a.Warn("could not find out whether the poolers listen: %s", err)
			return
		}
		if reasons, starting := now.PoolersMissing(c); !starting || time.Now().After(deadline) {
			for _, reason := range reasons {
				a.Warn("%s", reason)
			}
			return
		}
	}
}
