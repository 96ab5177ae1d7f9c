package speccmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/fleet"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

type planFlags struct {
	undeclared bool
	specFlags
	fleet                       fleet.Flags
	base                        string
	out, observed, saveObserved string
	detailed                    bool
}

func (a app) planCommand() *cobra.Command {
	var f planFlags
	cmd := &cobra.Command{
		Use:   "plan [SPEC]",
		Short: "Show the changes required by the spec",
		Long: `Show what "ramctrl apply" would do, without changing anything. The plan lists
the objects to add (+), change (~) or remove (-), and the steps in order, each
with its reason. It also shows restarts, clones and their sizes, write
interruptions, destructive changes, and anything that blocks a step.

SPEC is a file or a directory of *.hcl files. It defaults to --spec, RAM_SPEC or
./cluster.hcl, in that order. Without any of these, ramctrl uses the spec that
was last applied, so the plan shows how the servers differ from it.

With --observed, plan offline against the state saved by --save-observed.

With --base, plan offline by comparing the Git work tree with a branch, tag or
commit. This assumes a healthy cluster running the spec of that commit, so the
plan cannot show manual changes, sizes, or the backups that would be deleted.

With --recursive, plan all clusters under a directory in parallel and print one
summary. Unless --base is given, ramctrl connects to the hosts in each spec,
using a token from --tokens-file.

With -o markdown, format the result as a pull request comment.

With --detailed-exitcode, the exit code is 0 if there are no changes, 2 if there
are changes, and 1 on error or if all changes are blocked.`,
		Example: `  ramctrl plan cluster.hcl
  ramctrl plan cluster.hcl --out next.plan && ramctrl apply next.plan
  ramctrl plan --detailed-exitcode
  ramctrl plan cluster.hcl --save-observed now.json
  ramctrl plan other.hcl --observed now.json
  ramctrl plan --base origin/main clusters/orders
  ramctrl plan --base origin/main --recursive clusters -o markdown`,
		Args: cobra.MaximumNArgs(1),
	}
	f.add(cmd)
	cmd.Flags().StringVar(&f.out, "out", "", "save the plan to `FILE`, for ramctrl apply FILE")
	cmd.Flags().StringVar(&f.observed, "observed", "", "plan offline against a `FILE` written by --save-observed")
	cmd.Flags().StringVar(&f.saveObserved, "save-observed", "", "save the observed cluster state to `FILE`")
	cmd.Flags().BoolVar(&f.detailed, "detailed-exitcode", false, "exit with 2 if there are changes")
	cmd.Flags().BoolVar(&f.undeclared, "undeclared", false, "also list the SQL objects that the spec does not declare")
	cmd.MarkFlagsMutuallyExclusive("observed", "save-observed")
	cmd.Flags().StringVar(&f.base, "base", "", "plan offline against the specs in Git commit `REF`")
	f.fleet.Add(cmd)
	for _, single := range []string{"out", "observed", "save-observed"} {
		cmd.MarkFlagsMutuallyExclusive("base", single)
		cmd.MarkFlagsMutuallyExclusive("recursive", single)
	}
	cmd.MarkFlagsMutuallyExclusive("recursive", "spec")
	cli.AllowMarkdown(cmd)
	cmd.RunE = a.Do(func(ctx context.Context, cmd *cobra.Command, args []string) error {
		if err := f.fleet.Check(cmd, args); err != nil {
			return err
		}
		switch {
		case f.base != "":
			return a.planFromBase(ctx, f, args)
		case f.fleet.Dir != "":
			return a.planRecursive(ctx, f)
		}
		return a.plan(ctx, f, args)
	})
	return cmd
}

func (a app) plan(ctx context.Context, f planFlags, args []string) error {
	// The argument must be a spec, and not a saved plan.
	p, err := a.propose(ctx, f.specFlags, args, false)
	if err != nil {
		return err
	}
	resp, err := a.planOf(ctx, f, p)
	if err != nil {
		return err
	}
	// Prefix each rejection with the file and line of its block.
	resp.Plan.Locate(p.positions)
	resp.Plan.Warnings = append(resp.Plan.Warnings, resp.Approval...)
	if f.undeclared {
		for _, path := range resp.Plan.Undeclared {
			resp.Plan.Warnings = append(resp.Plan.Warnings, path+" is not declared, and is left as it is")
		}
	}
	if err := a.showPlan(resp.Plan); err != nil {
		return err
	}
	if resp.Plan.Rejected() {
		return errors.New("the cluster rejected this spec for the reasons above")
	}
	if f.out != "" && f.observed != "" && resp.Spec.HasSensitive() {
		return errors.New("the plan was not saved, because only the cluster can encrypt its sensitive values: plan without --observed")
	}
	if f.out != "" {
		if err := a.savePlan(f.out, resp, p.source); err != nil {
			return err
		}
	}
	if !f.detailed {
		return nil
	}
	return detailedExit(resp.Plan)
}

func detailedExit(p planner.Plan) error {
	switch {
	case !p.Empty():
		return cli.ExitChanges
	case len(p.Blocked) > 0:
		return errors.New("the cluster does not match the spec, and nothing can be changed now for the reasons above")
	}
	return nil
}

func (a app) planOf(ctx context.Context, f planFlags, p proposal) (api.PlanResponse, error) {
	if f.observed != "" {
		return planOffline(f.observed, p)
	}
	client, err := a.Client()
	if err != nil {
		return api.PlanResponse{}, err
	}
	if f.saveObserved != "" {
		if err := a.saveObserved(ctx, client, f.saveObserved); err != nil {
			return api.PlanResponse{}, err
		}
	}
	return a.rehearsedPlan(ctx, client, api.PlanRequest{Spec: p.spec})
}

// rehearsedPlan returns the plan for a request. If the plan is a major upgrade, rehearsedPlan runs the rehearsal and
// plans again, so that the plan includes the results of the rehearsal.
func (a app) rehearsedPlan(ctx context.Context, client *api.Client, request api.PlanRequest) (api.PlanResponse, error) {
	plan := func() (api.PlanResponse, error) { return api.PlanRoute.Call(ctx, client, request) }
	planned, err := awaitHosts(a, plan)
	if err != nil || !planned.Rehearse {
		return planned, err
	}
	if _, err := follow.Rehearsal(ctx, a.App, client, api.RehearseRequest{Spec: request.Spec}); err != nil {
		return planned, err
	}
	return awaitHosts(a, plan)
}

// awaitHosts sends a request for which the hosts check a spec, and reports at intervals that it is still waiting.
func awaitHosts[T any](a app, request func() (T, error)) (response T, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		response, err = request()
	}()
	for waited := a.Timing.Report; ; waited += a.Timing.Report {
		select {
		case <-done:
			return response, err
		case <-time.After(a.Timing.Report):
			a.Warn("Still checking the hosts and comparing the databases with the spec (%s).", waited)
		}
	}
}

// planOffline computes the plan in this process, from a file written by --save-observed.
func planOffline(path string, p proposal) (api.PlanResponse, error) {
	var file api.ObservedFile
	text, err := os.ReadFile(path)
	if err != nil {
		return api.PlanResponse{}, fmt.Errorf("read the saved state of the cluster: %w", err)
	}
	err = json.Unmarshal(text, &file)
	if errors.Is(err, state.ErrUnknownFormat) {
		return api.PlanResponse{}, fmt.Errorf("%s was saved by another version of ramctrl: use that version (%w)", path, err)
	}
	if err != nil || file.Format == 0 || file.Record == nil {
		return api.PlanResponse{}, fmt.Errorf("%s was not written by ramctrl plan --save-observed: "+
			"specify a file written by that command", path)
	}
	// The file and the cluster state in it, Record, have separate format versions.
	if file.Format > api.ObservedFormat || file.Record.Format > state.RecordFormat {
		return api.PlanResponse{}, fmt.Errorf("%s was saved by a newer ramctrl: use that version", path)
	}
	if file.Record.Formed() && file.Record.Format < state.OldestFormat {
		return api.PlanResponse{}, fmt.Errorf("%s was saved by an earlier build of ramctrl: save it again", path)
	}
	want := cmp.Or(p.spec, file.Record.Spec)
	if want == nil {
		return api.PlanResponse{}, cli.Usagef("%s has no applied spec: specify the spec to plan", path)
	}
	want = want.Redacted() // the saved cluster state is redacted too
	plan := planner.Diff(want, file.Record, file.Observed)
	if want.HasSensitive() && file.Record.Spec.HasSensitive() {
		plan.Warnings = append(plan.Warnings, "sensitive values were not compared, because the saved state does not contain them")
	}
	return api.PlanResponse{Plan: plan, Spec: want}, nil
}

func (a app) saveObserved(ctx context.Context, client *api.Client, path string) error {
	file, err := api.ObservedRoute.Call(ctx, client)
	if err != nil {
		return err
	}
	if err := saveJSON(path, file); err != nil {
		return fmt.Errorf("save the state of the cluster: %w", err)
	}
	a.Warn("Saved the state of the cluster to %s.", path)
	return nil
}

func (a app) showPlan(p planner.Plan) error {
	if a.JSON() {
		return a.PrintJSON(p)
	}
	if a.Markdown() {
		return a.Print(render.PlansMarkdown(render.NewPlanSet("", []render.ClusterPlan{render.NewClusterPlan("", p)})))
	}
	return a.Print(render.Plan(p, a.Style()))
}

func (a app) savePlan(path string, resp api.PlanResponse, source string) error {
	saved := savedPlan{Kind: savedPlanKind, Format: savedPlanFormat, Plan: resp.Plan, Spec: resp.Spec, Source: source}
	if err := saveJSON(path, saved); err != nil {
		return fmt.Errorf("save plan: %w", err)
	}
	a.Warn("Saved the plan. Apply it with: ramctrl apply %s", path)
	return nil
}
