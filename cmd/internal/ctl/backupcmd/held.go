package backupcmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/reconcile/state"
)

func (a app) commitRestoreCommand() *cobra.Command {
	var f follow.Flags
	cmd := &cobra.Command{
		Use:   "commit",
		Short: "Replace the cluster's data with that of the held restore",
		Long: `Complete a restore that was started with --hold. The staged data is promoted,
the standbys replay it, and writes stop while the data directories are swapped.
All changes after the target are discarded, including those made during the hold.

ramctrl prompts for the cluster name as confirmation. In a non-interactive
session, --auto-approve is required.`,
		Example: "  ramctrl backup restore commit",
		Args:    cobra.NoArgs,
	}
	f.Add(cmd)
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, _ []string) error {
		client, err := a.Client()
		if err != nil {
			return err
		}
		plan, err := api.CommitRestoreRoute.Call(ctx, client, api.CommitRestoreRequest{DryRun: true, By: a.Sys.User})
		if err != nil {
			return err
		}
		if err := a.confirmRestore(ctx, client, plan, replacesData); err != nil {
			return err
		}
		// With Target, the request fails if the restore has been moved since the confirmation.
		if plan, err = api.CommitRestoreRoute.Call(ctx, client, api.CommitRestoreRequest{
			Target: plan.Target, By: a.Sys.User,
		}); err != nil {
			return err
		}
		// The empty verdict reports success with the default word, "done".
		return restoreOperation(f, plan, "").Run(ctx, a.App, client)
	})
	return cmd
}

func (a app) retargetRestoreCommand() *cobra.Command {
	var f follow.Flags
	var to targetFlags
	cmd := &cobra.Command{
		Use:   "move",
		Short: "Change the target of the held restore",
		Long: `Move a restore that was started with --hold to another target, and hold it again.
A later target only replays the additional WAL. For an earlier one, the same
backup is staged again. Sessions on the staged data are disconnected. The
cluster's data is not changed.`,
		Example: `  ramctrl backup restore move --to-time "2026-11-22 14:07:00"`,
		Args:    cobra.NoArgs,
	}
	f.Add(cmd)
	to.add(cmd)
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, _ []string) error {
		target, err := to.target(a.Sys.Zone)
		if err != nil {
			return err
		}
		if target == (state.RecoveryTarget{}) {
			return cli.Usagef("specify the new target with one of the --to flags")
		}
		client, err := a.Client()
		if err != nil {
			return err
		}
		plan, err := api.RetargetRestoreRoute.Call(ctx, client, api.RetargetRestoreRequest{Target: target, By: a.Sys.User})
		if err != nil {
			return err
		}
		// Success is reported as "staged", because the restore then waits again.
		return restoreOperation(f, plan, "staged").Run(ctx, a.App, client)
	})
	return cmd
}
