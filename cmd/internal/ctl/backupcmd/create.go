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
		Long: `Take an on-demand base backup and show its progress. The backup appears in
"ramctrl backup list" once it is complete. Failed and canceled backups are
never listed.

Only the blocks that have changed since the previous backup are stored. Each
backup is still complete, and remains so if earlier backups are deleted. With
--full, all blocks are read and stored again.

The repository and the source server default to those in the spec's backup
block. If no standby is suitable, the backup is taken from the primary. A backup
with a custom --name is kept until you delete it.

Ctrl-C stops the progress display but does not cancel the backup. The exit code
is 1 if the backup fails.`,
		Example: `  ramctrl backup create
  ramctrl backup create --name before-migration
  ramctrl backup create --full
  ramctrl backup create --from primary --detach`,
		Args: cobra.NoArgs,
	}
	f.Add(cmd)
	cmd.Flags().StringVar(&r.Name, "name", "", "`NAME` of the backup (default: the name of the backup block)")
	cmd.Flags().BoolVar(&r.Full, "full", false, "store all blocks again instead of only the changed ones")
	cmd.Flags().StringVar(&r.From, "from", "", "`SERVER` to back up: standby, primary or a node name")
	cmd.Flags().StringVar(&r.Schedule, "schedule", "", "use the settings of this backup `BLOCK`, if the spec has several")
	names.AddRepositoryFlag(a.App, cmd, &r.Repository)
	names.CompleteSpecFlag(a.App, cmd, "from", backupSources)
	names.CompleteSpecFlag(a.App, cmd, "schedule", names.BackupBlocks)
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, _ []string) error {
		if err := names.CheckNewName(r.Name); err != nil {
			return err
		}
		r.By = a.Sys.User
		return a.startJob(ctx, f, func(client *api.Client) (api.OperationResponse, error) {
			return api.CreateBackupRoute.Call(ctx, client, r)
		})
	})
	return cmd
}

func (a app) verifyCommand() *cobra.Command {
	var f follow.Flags
	var r api.VerifyBackupRequest
	cmd := &cobra.Command{
		Use:   "verify [ID|latest]",
		Short: "Verify a backup by restoring it",
		Long: `Restore a backup into a temporary directory on a node with enough free space,
start PostgreSQL on it without networking, and recover to the end of the backup.
Then verify all page checksums and, if the amcheck extension is installed, all
indexes. The temporary directory is removed and the result is stored with the
backup. The cluster's data is not affected. A damaged index fails the
verification, but the backup can still be restored.

The default is latest: the newest backup that is not on a timeline abandoned by
a restore.

With --quick, only the checksums of the stored data and the backup's map of files
are verified. This detects corruption in the repository, but does not prove that
the backup can be restored.

With --all, every backup and WAL file that the repository retains is read too,
and any damage fails the verification. Scheduled verifications read them in
turns.

Ctrl-C stops the progress display but does not cancel the job. The exit code is
1 if verification fails.`,
		Example: `  ramctrl backup verify
  ramctrl backup verify 20261122T030000Z-daily --node c
  ramctrl backup verify latest --quick`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: names.CompleteArgs(a.App, 1, names.BackupIDsOrLatest),
	}
	f.Add(cmd)
	cmd.Flags().BoolVar(&r.All, "all", false, "also read everything that the repository retains")
	cmd.Flags().BoolVar(&r.Quick, "quick", false, "only verify the stored data, without restoring it")
	cmd.Flags().StringVar(&r.Node, "node", "", "`NODE` to restore on (default: any with enough space, preferably a standby)")
	names.AddRepositoryFlag(a.App, cmd, &r.Repository)
	names.CompleteSpecFlag(a.App, cmd, "node", names.DataNodes)
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, args []string) error {
		var err error
		r.Backup, err = names.BackupArg(args)
		if err != nil {
			return err
		}
		r.By = a.Sys.User
		return a.startJob(ctx, f, func(client *api.Client) (api.OperationResponse, error) {
			return api.VerifyBackupRoute.Call(ctx, client, r)
		})
	})
	return cmd
}

func (a app) pointCommand() *cobra.Command {
	var f follow.Flags
	cmd := &cobra.Command{
		Use:   "point NAME",
		Short: "Create a named restore point",
		Long: `Write a named restore point to the WAL, for example before a migration or a bulk
delete. The cluster can be restored to this point once the WAL is archived. The
command waits for that, and warns if the WAL is not archived, if there is no
backup, or if any WAL since the backup is missing or corrupt.`,
		Example: `  ramctrl backup point before-migration
  ramctrl backup restore --to-point before-migration`,
		Args:              cli.OneArg,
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
		return a.startJob(ctx, f, func(client *api.Client) (api.OperationResponse, error) {
			return api.RestorePointRoute.Call(ctx, client, r)
		})
	})
	return cmd
}

// backupSources returns the valid values of --from.
func backupSources(c *spec.Cluster) []string {
	return append([]string{spec.FromStandby, spec.FromPrimary}, names.DataNodes(c)...)
}
