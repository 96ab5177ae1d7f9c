package speccmd

import (
	"context"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/fleet"
	"github.com/ramhq/ram/cmd/internal/render"
)

// planRecursive requests a plan from every cluster below a directory.
func (a app) planRecursive(ctx context.Context, f planFlags) error {
	plans, err := fleet.Visit(ctx, a.App, f.fleet, a.specOptions(f.fleet.Dir, f.specFlags),
		func(s fleet.Spec, client *api.Client, err error) render.ClusterPlan {
			if err != nil {
				return withoutPlan(s, render.OutcomeFailed, err)
			}
			resp, err := api.PlanRoute.Call(ctx, client, api.PlanRequest{Spec: s.Cluster})
			if err != nil {
				return withoutPlan(s, render.OutcomeFailed, cli.ExplainError(err))
			}
			resp.Plan.Locate(s.Positions)
			resp.Plan.Warnings = append(resp.Plan.Warnings, resp.Approval...)
			return render.NewClusterPlan(s.Path, resp.Plan)
		})
	if err != nil {
		return err
	}
	return a.showPlanSet(render.NewPlanSet("", plans), f.detailed)
}

// withoutPlan returns the result for a cluster without a plan. The reason may be nil.
func withoutPlan(s fleet.Spec, outcome render.Outcome, reason error) render.ClusterPlan {
	p := render.ClusterPlan{Path: s.Path, Outcome: outcome}
	if s.Cluster != nil {
		p.Cluster = s.Cluster.Name
	}
	if reason != nil {
		p.Error = reason.Error()
	}
	return p
}

// showPlanSet prints the plans, and returns the exit code for the most severe outcome. Blocked plans and changes affect
// it only if detailed is set, by --detailed-exitcode.
func (a app) showPlanSet(set render.PlanSet, detailed bool) (err error) {
	switch {
	case a.JSON():
		err = a.PrintJSON(set)
	case a.Markdown():
		err = a.Print(render.PlansMarkdown(set))
	default:
		err = a.Print(render.Plans(set, a.Style()))
	}
	n := set.Outcomes
	switch {
	case err != nil:
		return err
	case n[render.OutcomeFailed]+n[render.OutcomeRejected] > 0, detailed && n[render.OutcomeBlocked] > 0:
		return cli.ExitError
	case detailed && n[render.OutcomeUnchanged] < len(set.Clusters):
		return cli.ExitChanges
	}
	return nil
}
