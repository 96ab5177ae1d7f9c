package backupcmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/cmd/internal/ctl/names"
	"github.com/ramhq/ram/cmd/internal/render"
)

type restoreFlags struct {
	follow.Flags
	targetFlags
	backup, repository, node, acceptGap string
	full                                bool
}

func (a app) restoreCommand() *cobra.Command {
	var f restoreFlags
	cmd := &cobra.Command{
		Use:   "restore",
		Short: "Restore the cluster to a point in time",
		Long: `Perform a point-in-time recovery of the whole cluster. Writes stop, and one node
is restored from a backup, recovers to the target and becomes the primary on a
new timeline. The other nodes are cloned from it. The old data directories are
renamed and kept. All changes after the target are discarded; a second restore
to a later target can recover them for at least 7 days.

Set the recovery target with one of the --to flags. The default is the end of
the archived WAL. A time without a zone is interpreted as local time. Unless
--backup is given, the newest backup that can reach the target is used. If the
archive has a gap, a restore to its end requires --accept-gap.

ramctrl first shows the plan and the data that would be lost, and prompts for
the cluster name as confirmation. An unreachable target is rejected, and the
recoverable time ranges are shown. In a non-interactive session, --auto-approve
is required.

Ctrl-C stops the progress display but does not cancel the restore. Use
"ramctrl operation cancel" to cancel it and return to the previous data. This is
possible until the restored data directory is in place.

To create a new cluster from a backup, add bootstrap { restore { ... } } to its
spec. To restore a single node, use "ramctrl reinit NODE --from backup".`,
		Example: `  ramctrl backup restore --to-time "2026-11-22 14:05:00"
  ramctrl backup restore --to-time 2026-11-22T13:05:00Z --node b
  ramctrl backup restore --to-point before-migration
  ramctrl backup restore --backup 20261122T030000Z-daily --to-backup-end`,
		Args: cobra.NoArgs,
	}
	f.Flags.Add(cmd)
	f.AddApprove(cmd)
	f.targetFlags.add(cmd)
	cmd.Flags().StringVar(&f.backup, "backup", "", "`ID` of the backup to restore (default: the newest that can reach the target)")
	cmd.Flags().StringVar(&f.node, "node", "", "`NODE` to restore and promote (default: the current primary)")
	cmd.Flags().BoolVar(&f.full, "full", false, "download all blocks, without reading the old data directory")
	cmd.Flags().StringVar(&f.acceptGap, "accept-gap", "", "end at the missing WAL `FILE`, and lose all later commits")
	names.AddRepositoryFlag(a.App, cmd, &f.repository)
	names.CompleteSpecFlag(a.App, cmd, "node", names.DataNodes)
	names.CompleteFlag(a.App, cmd, "backup", names.BackupIDsOrLatest)
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, _ []string) error {
		target, err := f.target(a.Sys.Zone)
		if err != nil {
			return err
		}
		if f.backup != "" {
			if err := names.CheckBackup(f.backup); err != nil {
				return err
			}
		}
		return a.restore(ctx, f, api.RestoreRequest{
			Repository: f.repository, Backup: f.backup, Target: target, Node: f.node, FullCopy: f.full,
			AcceptGap: f.acceptGap, By: a.Sys.User,
		})
	})
	return cmd
}

// restore shows a dry run, prompts for confirmation, and starts and follows the restore.
func (a app) restore(ctx context.Context, f restoreFlags, r api.RestoreRequest) error {
	client, err := a.Client()
	if err != nil {
		return err
	}
	before, err := client.Status(ctx)
	if err != nil {
		return err
	}
	dry := r
	dry.DryRun = true
	plan, err := client.Restore(ctx, dry)
	if err != nil {
		return err
	}
	if err := a.Print(render.Restore(before.Cluster, plan, a.Style())); err != nil {
		return err
	}
	question := fmt.Sprintf("\nThis replaces the data of the whole cluster. Type its name, %s, to confirm: ", before.Cluster)
	if err := a.ConfirmWord(ctx, question, before.Cluster, f.AutoApprove); err != nil {
		return err
	}
	// Restore the backup that was confirmed, even if a newer one has completed since.
	r.Repository, r.Backup, r.Node = plan.Backup.Repository, plan.Backup.ID, plan.Node
	plan, err = client.Restore(ctx, r)
	if err != nil {
		return err
	}
	return follow.Operation{Flags: f.Flags, ID: plan.Operation, Plan: plan}.Run(ctx, a.App, client)
}
