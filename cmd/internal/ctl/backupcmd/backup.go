// Package backupcmd implements ramctrl backup, which creates, verifies, lists, deletes and restores backups.
package backupcmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/reconcile/state"
)

// Command returns the backup command with its subcommands.
func Command(of *cli.App) *cobra.Command {
	a := app{of}
	cmd := &cobra.Command{
		Use:   "backup",
		Short: "Create, verify and restore backups",
		Long: `The cluster stores base backups and archived WAL in the repositories defined in
its spec. It takes, verifies and prunes backups on the schedules set in the
backup blocks. These commands perform the same tasks on demand.

Long-running tasks run in the cluster as operations. Ctrl-C stops the progress
display only; "ramctrl operation" lists, follows and cancels them.

ID is a backup ID as shown by "ramctrl backup list", the word latest, or a
backup name, which selects the newest backup with that name. Backups can only be
deleted by ID. If the spec has several repositories, select one with
--repository.`,
		Example: `  ramctrl backup create
  ramctrl backup list
  ramctrl backup verify latest
  ramctrl backup restore --to-time "2026-11-22 14:05:00"`,
	}
	cmd.AddCommand(
		a.createCommand(), a.listCommand(), a.showCommand(), a.verifyCommand(), a.restoreCommand(), a.pointCommand(),
		a.dropsCommand(), a.openCommand(), a.extractCommand(), a.downloadCommand(), a.retentionCommand(), a.keepCommand(),
		a.deleteCommand(), a.keygenCommand(), a.claimCommand(),
	)
	return cmd
}

type app struct{ *cli.App }

// startJob starts the operation of a job and, unless --detach is set, follows it.
func (a app) startJob(ctx context.Context, f follow.Flags, begin func(*api.Client) (api.OperationResponse, error)) error {
	client, err := a.Client()
	if err != nil {
		return err
	}
	started, err := follow.AfterPruning(ctx, a.App, client, f, func() (api.OperationResponse, error) {
		return begin(client)
	})
	if err != nil {
		return err
	}
	o := follow.Operation{Flags: f, ID: started.Operation.ID, Job: started.Operation.Job}
	last, end := o.Watch(ctx, a.App, client)
	err = o.Report(a.App, last, end)
	// A restore point has a warning if the cluster may be unable to reach it, for example because WAL is missing.
	if end.Outcome == follow.Done && o.Job.Kind == state.JobRestorePoint && last.Operation.Warning == "" {
		a.Info("Restore the cluster to it with: ramctrl backup restore --to-point %s", o.Job.Name)
	}
	return err
}
