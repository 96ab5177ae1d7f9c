package backupcmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/cmd/internal/ctl/names"
	"github.com/ramhq/ram/spec"
)

func (a app) createCommand() *cobra.Command {
	var f follow.Flags
	var r api.CreateBackupRequest
	cmd := &cobra.Command{
		Use:   "create",
		Short: "Take a backup now",
		Long: `Take a base backup now, besides those on a schedule, and show the progress. The backup
appears in ramctrl backup list once it is stored completely. A backup that fails or is
cancelled never appears there.

The backup block of the spec says in which repository the backup is stored and which
server it is read from; flags override that. If no standby is fit to be read, the
primary is. A backup with a --name of its own is kept until somebody deletes it.

Ctrl-C only stops showing the progress. Exit code 1 also means that the backup failed.`,
		Example: `  ramctrl backup create
  ramctrl backup create --name before-migration
  ramctrl backup create --from primary --detach`,
		Args: cobra.NoArgs,
	}
	f.Add(cmd)
	cmd.Flags().StringVar(&r.Name, "name", "", "`NAME` of the backup (default: that of the backup block)")
	cmd.Flags().StringVar(&r.From, "from", "", "`SERVER` to read: standby, primary or the name of a node")
	cmd.Flags().StringVar(&r.Schedule, "schedule", "", "backup `BLOCK` of the spec whose settings apply, if there are several")
	names.AddRepositoryFlag(a.App, cmd, &r.Repository)
	names.CompleteSpecFlag(a.App, cmd, "from", a.backupSources)
	names.CompleteSpecFlag(a.App, cmd, "schedule", names.BackupBlocks)
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, _ []string) error {
		if err := names.CheckNewName(r.Name); err != nil {
			return err
		}
		r.By = a.Sys.User
		return a.startJob(ctx, f, func(client *api.Client) (api.JobAnswer, error) { return client.CreateBackup(ctx, r) })
	})
	return cmd
}

func (a app) verifyCommand() *cobra.Command {
	var f follow.Flags
	var r api.VerifyBackupRequest
	cmd := &cobra.Command{
		Use:   "verify [ID|latest]",
		Short: "Verify a backup by restoring it",
		Long: `Restore a backup into a temporary directory on a node with enough free space, and
start PostgreSQL there without network. Recover to the end of the backup, then check
the checksum of every page and, if the extension amcheck is installed, every index.
Afterwards remove the copy. The result is kept with the backup. The data of the
cluster is not touched. The default, latest, is the newest backup that is not on a
timeline that a restore has abandoned.

--quick restores nothing: it reads the stored data and compares checksums. This finds
damage in the repository, but does not show whether the backup can be restored.

Ctrl-C only stops showing the progress. Exit code 1 also means that the verification
failed.`,
		Example: `  ramctrl backup verify
  ramctrl backup verify 20261122T030000Z-daily --node c
  ramctrl backup verify latest --quick`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: names.CompleteArgs(a.App, 1, names.BackupIDsOrLatest),
	}
	f.Add(cmd)
	cmd.Flags().BoolVar(&r.Quick, "quick", false, "only compare the stored data with its checksums")
	cmd.Flags().StringVar(&r.Node, "node", "", "`NODE` to restore it on (default: one with enough space, standbys first)")
	names.AddRepositoryFlag(a.App, cmd, &r.Repository)
	names.CompleteSpecFlag(a.App, cmd, "node", names.DataNodes)
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, args []string) error {
		var err error
		if r.Backup, err = names.BackupArg(args); err != nil {
			return err
		}
		r.By = a.Sys.User
		return a.startJob(ctx, f, func(client *api.Client) (api.JobAnswer, error) { return client.VerifyBackup(ctx, r) })
	})
	return cmd
}

func (a app) pointCommand() *cobra.Command {
	var f follow.Flags
	cmd := &cobra.Command{
		Use:   "point NAME",
		Short: "Create a named restore point",
		Long: `Write a named restore point into the WAL, for example before a migration or a large
delete. The cluster can be restored to exactly this moment as soon as that WAL is in
the repository. The command waits for that, and warns if the WAL is not archived, if
there is no backup, or if WAL since the backup is missing or damaged.`,
		Example: `  ramctrl backup point before-migration
  ramctrl backup restore --to-point before-migration`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	f.Add(cmd)
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, args []string) error {
		if args[0] == "" {
			return cli.Usagef("a restore point needs a name")
		}
		if err := names.CheckNewName(args[0]); err != nil {
			return err
		}
		r := api.RestorePointRequest{Name: args[0], By: a.Sys.User}
		return a.startJob(ctx, f, func(client *api.Client) (api.JobAnswer, error) { return client.RestorePoint(ctx, r) })
	})
	return cmd
}

// backupSources are the values of --from.
func (a app) backupSources(c *spec.Cluster) []string {
	return append([]string{spec.FromStandby, spec.FromPrimary}, names.DataNodes(c)...)
}
