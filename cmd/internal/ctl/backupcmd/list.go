package backupcmd

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/names"
	"github.com/ramhq/ram/cmd/internal/render"
)

func (a app) listCommand() *cobra.Command {
	var repository string
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List backups",
		Long: `List the backups in all repositories, oldest first. VERIFIED shows when a backup
was last restored successfully. A backup that cannot be restored is marked as
broken, with the reason.

The periods to which the cluster can be restored follow, with any known damage.
Missing files are always shown, and damaged ones once a verification has read
them.`,
		Example: `  ramctrl backup list
  ramctrl backup list -o json | jq -r '.backups[-1].id'`,
		Args: cobra.NoArgs,
	}
	names.AddRepositoryFlag(a.App, cmd, &repository)
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, _ []string) error {
		return a.backups(ctx, client, repository)
	})
	return cmd
}

func (a app) backups(ctx context.Context, client *api.Client, repository string) error {
	list, err := client.Backups(ctx, repository)
	if err != nil {
		return err
	}
	slices.SortStableFunc(list, func(a, b api.BackupInfo) int { return a.Finished.Compare(b.Finished) })
	out := cli.List("backups", list)
	if len(list) == 0 {
		return a.Show(out, explainNoBackups(ctx, client))
	}
	text := render.Backups(list, a.Style())
	restorable, err := client.Restorable(ctx, repository)
	if err != nil {
		// An older ramd lacks the route, and the list is useful without it.
		a.Warn("Warning: the restorable periods are unknown: %v", err)
		return a.Show(out, text)
	}
	out["periods"] = restorable.Periods
	out["damage"] = restorable.Damage
	return a.Show(out, text+render.Restorable(restorable, a.Style()))
}

// explainNoBackups returns a line with the reason for an empty list, and the next step. If the spec cannot be fetched,
// it assumes that there is a repository.
func explainNoBackups(ctx context.Context, client *api.Client) string {
	const noBackups = "There are no backups yet. "
	current, err := api.SpecRoute.Call(ctx, client)
	switch {
	case err != nil:
	case current.Revision == 0:
		return "No spec has been applied yet, so no repository was read. " +
			"To restore an existing backup, apply a spec with a bootstrap block.\n"
	case current.Spec == nil || len(current.Spec.Repositories) == 0:
		return noBackups + "To take backups, add a repository and an archive block to the spec, and apply it.\n"
	}
	return noBackups + "Take a backup with: ramctrl backup create\n"
}

func (a app) showCommand() *cobra.Command {
	var repository string
	var objects bool
	cmd := &cobra.Command{
		Use:   "show [ID|latest]",
		Short: "Show the details of a backup",
		Long: `Show when and from which server a backup was taken, its location, size and
verification status, and the time range that can be recovered from it with the
archived WAL. With --verbose, also list its objects in the repository.`,
		Example: `  ramctrl backup show
  ramctrl backup show 20261122T030000Z-daily -v`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: names.CompleteArgs(a.App, 1, names.BackupIDsOrLatest),
	}
	names.AddRepositoryFlag(a.App, cmd, &repository)
	cmd.Flags().BoolVarP(&objects, "verbose", "v", false, "also list the backup's objects")
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, args []string) error {
		id, err := names.BackupArg(args)
		if err != nil {
			return err
		}
		client, err := a.Client()
		if err != nil {
			return err
		}
		detail, err := client.Backup(ctx, repository, id)
		if err != nil {
			return err
		}
		return a.Show(detail, render.Backup(detail, objects, a.Style()))
	})
	return cmd
}
