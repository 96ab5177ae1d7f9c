package speccmd

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg/clock"
	"github.com/ramhq/ram/reconcile"
	"github.com/ramhq/ram/spec"
)

// concernsPoolers reports whether a plan for a spec has poolers start, or start again.
func concernsPoolers(plan reconcile.Plan, c *spec.Cluster) bool {
	return c != nil && c.Pooler != nil && c.ReleaseTo == "" && slices.ContainsFunc(plan.Changes, func(change reconcile.Change) bool {
		return change.Object == "pooler" || strings.HasPrefix(change.Object, "node ")
	})
}

// awaitPoolers waits until the poolers of a spec listen, so that a script can connect to them after ramctrl apply. They are no steps
// of a run: each node starts its own. The spec is in force in any case, so a pooler that does not start is only a warning. Timeout
// is that of the operator, or zero.
func (a app) awaitPoolers(ctx context.Context, client *api.Client, c *spec.Cluster, timeout time.Duration) error {
	deadline := time.Now().Add(min(a.Timing.Stuck, cmp.Or(timeout, a.Timing.Stuck)))
	for {
		now, err := client.Status(ctx)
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
