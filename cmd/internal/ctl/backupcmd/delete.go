package backupcmd

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/cmd/internal/ctl/names"
	"github.com/ramhq/ram/cmd/internal/render"
)

func (a app) deleteCommand() *cobra.Command {
	var f follow.Flags
	var repository string
	cmd := &cobra.Command{
		Use:   "delete ID...",
		Short: "Delete backups and the WAL that only they need",
		Long: `Delete the given backups, and any WAL that no other backup needs. This cannot be
undone. Scheduled backups are pruned automatically according to the keep
settings in the spec; use this command for named or broken backups.

In a non-interactive session, --auto-approve is required.`,
		Example: `  ramctrl backup delete 20261122T101500Z-before-migration
  ramctrl backup delete --auto-approve 20261101T030000Z-daily 20261102T030000Z-daily`,
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: names.CompleteArgs(a.App, 0, names.BackupIDs),
	}
	f.Add(cmd)
	names.AddRepositoryFlag(a.App, cmd, &repository)
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, args []string) error {
		r := api.DeleteBackupsRequest{Repository: repository, By: a.Sys.User}
		for _, id := range args {
			// Only explicit IDs are accepted, and not "latest".
			if err := names.CheckBackupID(id, false); err != nil {
				return err
			}
			if !slices.Contains(r.Backups, id) {
				r.Backups = append(r.Backups, id)
			}
		}
		return a.deleteBackups(ctx, r, f)
	})
	return cmd
}

func (a app) deleteBackups(ctx context.Context, r api.DeleteBackupsRequest, f follow.Flags) error {
	client, err := a.Client()
	if err != nil {
		return err
	}
	chosen, err := client.Backups(ctx, r.Repository)
	if err != nil {
		return err
	}
	chosen = slices.DeleteFunc(chosen, func(b api.BackupInfo) bool { return !slices.Contains(r.Backups, b.ID) })
	for _, id := range r.Backups {
		if !slices.ContainsFunc(chosen, func(b api.BackupInfo) bool { return b.ID == id }) {
			return fmt.Errorf("there is no backup %s, so nothing was deleted: see ramctrl backup list", id)
		}
	}
	if err := a.Print(render.Backups(chosen, a.Style())); err != nil {
		return err
	}
	if err := a.Confirm(ctx, deleteQuestion(chosen)); err != nil {
		return err
	}
	return a.startJob(ctx, f, func(*api.Client) (api.OperationResponse, error) {
		return api.DeleteBackupsRoute.Call(ctx, client, r)
	})
}

func deleteQuestion(chosen []api.BackupInfo) string {
	what := "this backup"
	if len(chosen) > 1 {
		what = fmt.Sprintf("these %d backups", len(chosen))
	}
	return fmt.Sprintf("\nDelete %s, with the blocks and the WAL that no other backup needs? This cannot be undone.", what)
}
