package speccmd

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/reconcile/state"
)

func (a app) rollbackCommand() *cobra.Command {
	var f applyFlags
	cmd := &cobra.Command{
		Use:   "rollback REV",
		Short: "Roll back to an earlier revision of the spec",
		Long: `Plan and apply the spec of an earlier revision, as "ramctrl apply" does. History
is preserved: the old spec becomes a new revision.

If ramd watches a spec file, revert that file as well. If the cluster follows a
Git source, revert the commit as well: the rollback overrides the source only
until a new commit changes the spec.`,
		Example: `  ramctrl spec history
  ramctrl spec rollback 3`,
		Args: cli.OneArg,
	}
	f.add(cmd)
	f.addNow(cmd)
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, args []string) error {
		number, err := revisionNumber(args[0])
		if err != nil {
			return err
		}
		return a.rollback(ctx, number, f)
	})
	return cmd
}

func (a app) rollback(ctx context.Context, number uint64, f applyFlags) error {
	client, err := a.Client()
	if err != nil {
		return err
	}
	revision, err := api.RevisionRoute.Call(ctx, client, number)
	if err != nil {
		return err
	}
	if revision.Spec == nil {
		return fmt.Errorf("the spec of revision %d is no longer stored: see ramctrl spec history", number)
	}
	message := cmp.Or(f.message, fmt.Sprintf("rollback to revision %d", number))
	p := proposal{spec: revision.Spec, source: revision.Source, cause: state.TriggerRollback, message: message}
	return a.apply(ctx, p, f)
}
