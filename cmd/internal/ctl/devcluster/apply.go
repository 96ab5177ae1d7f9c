package devcluster

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/specfile"
)

// applyCopy applies the copy of a spec, and waits until the cluster matches it. If the cluster rejects the copy or
// cannot reach it, the error has the reasons with their positions in the original.
func (d *dev) applyCopy(ctx context.Context, p *clusterDir, original, copied specfile.Loaded) error {
	client, err := p.client()
	if err != nil {
		return err
	}
	d.Info("Applying the copy:")
	planned, err := api.PlanRoute.Call(ctx, client, api.PlanRequest{Spec: copied.Spec})
	if err != nil {
		return err
	}
	if planned.Plan.Rejected() {
		return p.specError(original, planned.Plan.Blocked)
	}
	// The data is disposable, so nothing needs an approval.
	applied, err := api.ApplyRoute.Call(ctx, client, api.ApplyRequest{
		Spec: copied.Spec, Source: copied.Text(), By: d.Sys.User, Cause: state.TriggerApply, AllowDestroy: true,
	})
	if err != nil {
		return err
	}
	// Run is zero if the revision has no steps to execute.
	if applied.Run != 0 {
		end, last := follow.Watch(ctx, d.App, client, applied.Run)
		switch {
		case end.Outcome == follow.Done:
		case ctx.Err() != nil:
			return stoppedWaiting(ctx, "the run is not complete")
		case end.Err != nil:
			return end.Err
		case len(last.Blocked) > 0:
			return p.specError(original, last.Blocked)
		default:
			return p.specError(original, []planner.Blocker{{Reason: end.Reason}})
		}
	}
	return d.awaitConverged(ctx, client, copied.Spec)
}

// awaitConverged waits until no work remains and the poolers listen. A run does not wait for the poolers.
func (d *dev) awaitConverged(ctx context.Context, client *api.Client, c *spec.Cluster) error {
	reason := "the cluster does not respond"
	for {
		if now, err := api.StatusRoute.Call(ctx, client); err == nil {
			reasons, _ := now.PoolersMissing(c)
			if now.Converged && len(reasons) == 0 {
				return nil
			}
			for _, b := range now.Blocked {
				reasons = append(reasons, b.Reason)
			}
			reason = strings.Join(append([]string{"the cluster has not converged"}, reasons...), "; ")
		}
		clock.Sleep(ctx, d.Timing.Poll)
		if ctx.Err() != nil {
			return stoppedWaiting(ctx, reason)
		}
	}
}

// stoppedWaiting returns the error for a wait whose context has ended.
func stoppedWaiting(ctx context.Context, reason string) error {
	if errors.Is(ctx.Err(), context.Canceled) {
		return fmt.Errorf("interrupted while waiting: %s", reason)
	}
	return fmt.Errorf("the copy was not ready before --timeout: %s", reason)
}

// specError returns an error with one line for each blocker, which begins with the position of its cause if that is
// known.
func (p *clusterDir) specError(original specfile.Loaded, blocked []planner.Blocker) error {
	// The reasons contain the lines of the log that matter, and the file is about to be deleted with a new cluster.
	logHint := regexp.MustCompile(`; see ` + regexp.QuoteMeta(p.dir) + `/\S+`)
	var lines []string
	for _, b := range blocked {
		reason := logHint.ReplaceAllString(b.Reason, "")
		lines = append(lines, positioned(positionOf(original, b), reason))
	}
	return notWorking(lines)
}

// notWorking returns the error for a spec that has the given problems.
func notWorking(problems []string) error {
	return fmt.Errorf("the spec does not work on this machine:\n  %s", strings.Join(problems, "\n  "))
}
