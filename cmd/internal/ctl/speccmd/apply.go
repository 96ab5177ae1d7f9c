package speccmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

type applyFlags struct {
	follow.Flags
	allowDestroy bool
	now          bool
	message      string
}

func (f *applyFlags) add(cmd *cobra.Command) {
	f.Flags.Add(cmd)
	cmd.Flags().BoolVar(&f.allowDestroy, "allow-destroy", false, "allow destructive changes")
	cmd.Flags().StringVarP(&f.message, "message", "m", "", "`TEXT` to record with the revision as its message")
}

func (f *applyFlags) addNow(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&f.now, "now", false, "do not wait for a maintenance window")
}

func (a app) applyCommand() *cobra.Command {
	var f applyFlags
	var s specFlags
	var run uint64
	cmd := &cobra.Command{
		Use:   "apply [SPEC|PLANFILE]",
		Short: "Change the cluster to match the spec",
		Long: `Show the plan, prompt for confirmation, and execute the plan. The execution is
called a run, and ramctrl shows its progress until it finishes. The run takes
place in the cluster, so it continues after Ctrl-C or the failure of any single
node. Afterwards, ramctrl waits for new poolers to accept connections, and warns
about any that do not.

SPEC replaces the cluster's whole spec, so a file that is out of date undoes the
later changes. The plan warns of that only if SPEC equals an earlier revision.
If others change the spec too, run "ramctrl spec pull" before you edit it.

SPEC has the same defaults as in "ramctrl plan". PLANFILE is a plan saved by
"ramctrl plan --out". A saved plan is applied exactly as shown, and is rejected
if the cluster or the file has changed since it was created.

If ramd watches a spec file (ramd start --watch) and a change to it
awaits approval, --allow-destroy without SPEC applies that change.

If the spec has maintenance windows, restarts wait for the next one, and ramctrl
exits with 0 once the other steps are complete. --now restarts immediately, even
for a revision that is already waiting.

In a non-interactive session, --auto-approve is required. The exit code is 1 on
error, or if the run is stuck because a step keeps failing or cannot start.
ramctrl then shows the reason, and the cluster keeps retrying.`,
		Example: `  ramctrl apply cluster.hcl
  ramctrl apply cluster.hcl --auto-approve --message "more connections"
  ramctrl apply next.plan
  ramctrl apply --allow-destroy without-node-c.hcl
  ramctrl apply --follow 7`,
		Args: cobra.MaximumNArgs(1),
	}
	s.add(cmd)
	f.add(cmd)
	f.addNow(cmd)
	cmd.Flags().Uint64Var(&run, "follow", 0, "follow an existing `RUN` instead of applying")
	for _, other := range []string{"spec", "var", "var-file", "allow-destroy", "detach", "message", "now"} {
		cmd.MarkFlagsMutuallyExclusive("follow", other)
	}
	cmd.RunE = a.Do(func(ctx context.Context, cmd *cobra.Command, args []string) error {
		switch {
		case !cmd.Flags().Changed("follow"):
		case len(args) > 0:
			return cli.Usagef("--follow takes no spec: it applies nothing")
		case run == 0:
			return cli.Usagef("there is no run 0: see ramctrl events")
		default:
			return a.followRun(ctx, run, f.Timeout)
		}
		// Unlike plan, apply also accepts a saved plan.
		p, err := a.propose(ctx, s, args, true)
		if err != nil {
			return err
		}
		p.cause, p.message = state.TriggerApply, f.message
		return a.apply(ctx, p, f)
	})
	return cmd
}

// followRun follows a run that another command started.
func (a app) followRun(ctx context.Context, run uint64, timeout time.Duration) error {
	client, err := a.Client()
	if err != nil {
		return err
	}
	return follow.Run(ctx, a.App, client, follow.RunResult{Run: run}, timeout)
}

// maxReplans limits how often apply plans again after the cluster has changed.
const maxReplans = 10

// apply shows the plan, prompts for confirmation, applies the spec and follows the run. If the cluster changes between
// the plan and the request, it starts again with a new plan, unless p is a saved plan.
func (a app) apply(ctx context.Context, p proposal, f applyFlags) error {
	client, err := a.Client()
	if err != nil {
		return err
	}
	// Without a spec, --allow-destroy approves a pending change of the file that ramd watches.
	if p.spec == nil && f.allowDestroy {
		if p, err = a.waitingSpec(ctx, client, p); err != nil {
			return err
		}
	}
	for range maxReplans {
		planned, err := a.rehearsedPlan(ctx, client, api.PlanRequest{Spec: p.spec, Now: f.now})
		if err != nil {
			return err
		}
		// The cluster follows a Git source, which this spec would override.
		if planned.Override != "" {
			a.Warn("Warning: %s.\n", planned.Override)
		}
		plan, err := a.confirmPlan(ctx, &planned.Plan, p, f)
		if err != nil || plan == nil {
			return err
		}
		// awaitHosts only prints progress while the request runs. Base identifies the state for which the plan was
		// made.
		resp, err := awaitHosts(a, func() (api.ApplyResponse, error) {
			return api.ApplyRoute.Call(ctx, client, api.ApplyRequest{
				Spec: p.spec, Source: p.source, Inputs: p.inputs, Message: p.message, By: a.Sys.User,
				Base: &plan.Base, AllowDestroy: f.allowDestroy, Cause: p.cause, Now: f.now,
			})
		})
		if err != nil {
			if !a.isStale(ctx, client, err, p, plan.Base) {
				return err
			}
			if p.plan != nil {
				return fmt.Errorf("the saved plan is stale, because the cluster has changed since: plan again (%w)", err)
			}
			a.Info("The cluster has changed since this plan was made. This is the new plan:\n")
			continue
		}
		if err := a.followApplied(ctx, client, resp, f.Flags); err != nil {
			return err
		}
		if f.Detach || !concernsPoolers(resp.Plan, planned.Spec) {
			return nil
		}
		return a.awaitPoolers(ctx, client, planned.Spec, f.Timeout)
	}
	return errors.New("nothing was applied, because the cluster keeps changing while ramctrl plans: see ramctrl events, and try again")
}

// waitingSpec returns a proposal for a change to the watched spec file that awaits --allow-destroy. If there is no such
// change, it returns p.
func (a app) waitingSpec(ctx context.Context, client *api.Client, p proposal) (proposal, error) {
	resp, err := api.SpecRoute.Call(ctx, client)
	if err != nil || resp.Waiting == nil {
		return p, err
	}
	p.spec, p.source = resp.Waiting.Spec, resp.Waiting.Source
	a.Info("No spec was given. Using the change to the watched spec that awaits approval: %s.\n", resp.Waiting.Reason)
	return p, nil
}

// confirmPlan shows the plan and prompts for confirmation. The caller may apply the result if both the plan is not nil
// and the error is nil. Both are nil if there is nothing to do. A saved plan in p must match plan.
func (a app) confirmPlan(ctx context.Context, plan *planner.Plan, p proposal, f applyFlags) (*planner.Plan, error) {
	if p.plan != nil {
		if err := p.checkAgainst(*plan); err != nil {
			return nil, err
		}
	}
	// Prefix each rejection with the file and line of its block.
	plan.Locate(p.positions)
	if err := a.Print(render.Plan(*plan, a.Style())); err != nil {
		return nil, err
	}
	switch {
	case plan.Rejected():
		return nil, a.notApplied(plan, follow.Rejected, "the cluster rejected this spec for the reasons above; nothing was changed")
	case plan.Empty() && len(plan.Blocked) > 0:
		return nil, a.notApplied(plan, follow.Blocked, "nothing can be changed now for the reasons above. "+
			"The cluster continues automatically once they are resolved")
	case plan.Empty():
		return nil, follow.RunResult{Outcome: follow.Nothing, Revision: plan.Revision, Plan: plan}.Print(a.App)
	case plan.Summary.Destructive && !f.allowDestroy:
		return nil, a.notApplied(plan, follow.Rejected, "nothing was changed, because the plan is destructive: "+
			"review it, and add --allow-destroy to proceed")
	case plan.Summary.OutsideWindow:
		return nil, a.notApplied(plan, follow.Rejected, "nothing was changed, because the spec interrupts clients as soon "+
			"as it is applied: repeat in a maintenance window, or add --now")
	}
	return plan, a.Confirm(ctx, "\n"+render.PlanQuestion(*plan))
}

// notApplied prints the result for a plan that cannot be applied, and returns an error whose text is reason.
func (a app) notApplied(plan *planner.Plan, outcome, reason string) error {
	result := follow.RunResult{Outcome: outcome, Revision: plan.Base.Revision, Reason: reason, Plan: plan}
	if err := result.Print(a.App); err != nil {
		return err
	}
	return errors.New(reason)
}

// isStale reports whether the spec was rejected because the cluster has changed since the plan was made.
func (a app) isStale(ctx context.Context, client *api.Client, applyErr error, p proposal, base planner.Base) bool {
	if errors.Is(applyErr, api.ErrStalePlan) {
		return true // even if the cluster has since changed back
	}
	if !errors.Is(applyErr, api.ErrConflict) {
		return false
	}
	// Another conflict can also result from a change of the cluster. Covers reports whether the old plan is still
	// valid.
	now, err := api.PlanRoute.Call(ctx, client, api.PlanRequest{Spec: p.spec})
	return err == nil && !base.Covers(now.Plan.Base)
}

// followApplied follows the run that an apply has started.
func (a app) followApplied(ctx context.Context, client *api.Client, resp api.ApplyResponse, f follow.Flags) error {
	result := follow.RunResult{Revision: resp.Revision, Run: resp.Run, Plan: &resp.Plan}
	switch {
	// Run is zero if the revision has no steps to execute.
	case resp.Run == 0 && len(resp.Plan.Blocked) > 0:
		result.Outcome, result.Reason = follow.Blocked, resp.Plan.Blocked[0].Reason
		if err := result.Print(a.App); err != nil {
			return err
		}
		return fmt.Errorf("applied revision %d, but nothing can be changed now: %s. "+
			"The cluster continues automatically once this is resolved", resp.Revision, result.Reason)
	case resp.Run == 0:
		if len(resp.Plan.Effects) > 0 {
			a.Info("Applied revision %d. It takes effect immediately.", resp.Revision)
		} else {
			a.Info("Applied revision %d. No node had to change.", resp.Revision)
		}
		result.Outcome = follow.Done
		return result.Print(a.App)
	case f.Detach:
		a.Info("Applied revision %d. Run %d has started; follow it with: ramctrl apply --follow %d", resp.Revision,
			resp.Run, resp.Run)
		result.Outcome = follow.Detached
		return result.Print(a.App)
	}
	a.Info("Applied revision %d. Run %d:", resp.Revision, resp.Run)
	return follow.Run(ctx, a.App, client, result, f.Timeout)
}
