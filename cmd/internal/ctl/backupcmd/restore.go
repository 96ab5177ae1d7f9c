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
	full, stopWrites                    bool
}

func (a app) restoreCommand() *cobra.Command {
	var f restoreFlags
	cmd := &cobra.Command{
		Use:   "restore",
		Short: "Restore the cluster to a point in time",
		Long: `Perform a point-in-time recovery of the whole cluster. Each node stages the
restored data beside its data directory while the cluster keeps serving. Writes
then stop briefly, and the directories are swapped. The primary's old directory
is kept. A restore to the end of the archive stops writes before it replays WAL.

All changes after the target are discarded, INCLUDING THE WRITES MADE WHILE THE
RESTORE IS STAGED. Use --stop-writes to stop them first. A second restore to a
later target can recover discarded changes for at least 7 days.

To check a target, first read its data with "ramctrl backup open".

Set the recovery target with one of the --to flags. The default is the end of
the archived WAL. A time without a zone is interpreted as local time. Unless
--backup is given, the newest backup that can reach the target is used. If the
archive has a gap, a restore to its end requires --accept-gap.

ramctrl first shows the plan and the data that would be lost, and prompts for
the cluster name as confirmation. An unreachable target is rejected, and the
recoverable time ranges are shown. In a non-interactive session, --auto-approve
is required.

Ctrl-C stops the progress display but does not cancel the restore. Use
"ramctrl operation cancel" to cancel it. Until the directories are swapped, a
cancellation or a failure only discards the staged data.

To create a new cluster from a backup, add bootstrap { restore { ... } } to its
spec. To restore a single node, use "ramctrl nodes reinit NODE --from backup".`,
		Example: `  ramctrl backup restore --to-time "2026-11-22 14:05:00"
  ramctrl backup restore --to-time 2026-11-22T13:05:00Z --node b
  ramctrl backup restore --to-point before-migration
  ramctrl backup restore --backup 20261122T030000Z-daily --to-backup-end`,
		Args: cobra.NoArgs,
	}
	f.Flags.Add(cmd)
	f.targetFlags.add(cmd)
	cmd.Flags().StringVar(&f.backup, "backup", "", "`ID` of the backup to restore (default: the newest that can reach the target)")
	cmd.Flags().StringVar(&f.node, "node", "", "`NODE` to restore and promote (default: the current primary)")
	cmd.Flags().BoolVar(&f.full, "full", false, "download all blocks, without reading the old data directory")
	cmd.Flags().StringVar(&f.acceptGap, "accept-gap", "", "end at the missing WAL `FILE`, and lose all later commits")
	cmd.Flags().BoolVar(&f.stopWrites, "stop-writes", false, "stop the primary before the restore is staged")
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
			AcceptGap: f.acceptGap, StopWrites: f.stopWrites, By: a.Sys.User,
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
	dry := r
	dry.DryRun = true
	send := func(r api.RestoreRequest) (api.RestoreResponse, error) {
		return follow.AfterPruning(ctx, a.App, client, f.Flags, func() (api.RestoreResponse, error) {
			return api.RestoreRoute.Call(ctx, client, r)
		})
	}
	plan, err := send(dry)
	if err != nil {
		return err
	}
	if err := a.confirmRestore(ctx, client, plan); err != nil {
		return err
	}
	// Restore the backup that was confirmed, even if a newer one has completed since.
	r.Repository = plan.Backup.Repository
	r.Backup = plan.Backup.ID
	r.Node = plan.Node
	plan, err = send(r)
	if err != nil {
		return err
	}
	summary := fmt.Sprintf("restore the cluster to %s", plan.Target)
	return follow.Operation{Flags: f.Flags, ID: plan.Operation, Summary: summary, Plan: plan}.Run(ctx, a.App, client)
}

// confirmRestore shows a plan and its effect, and prompts for the name of the cluster.
func (a app) confirmRestore(ctx context.Context, client *api.Client, plan api.RestoreResponse) error {
	s, err := api.StatusRoute.Call(ctx, client)
	if err != nil {
		return err
	}
	if err := a.Print(render.Restore(s.Cluster, plan, a.Style())); err != nil {
		return err
	}
	prompt := fmt.Sprintf("\nThis replaces the data of the whole cluster. Type its name, %s, to confirm: ", s.Cluster)
	return a.ConfirmWord(ctx, prompt, s.Cluster)
}
