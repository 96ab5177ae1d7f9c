// Package backupcmd is ramctrl backup: take backups, verify, list and delete them, and
// restore the cluster from them.
package backupcmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/reconcile/state"
)

// Command returns ramctrl backup with the commands below it.
func Command(of *cli.App) *cobra.Command {
	a := app{of}
	cmd := &cobra.Command{
		Use:   "backup",
		Short: "Take and verify backups, and restore from them",
		Long: `The cluster keeps base backups, and the WAL that follows them, in the repositories
that its spec names. It takes backups, verifies them by restoring them, and deletes
old ones on the schedules of the backup blocks in the spec. These commands do the same
by hand.

Whatever takes long is a job of the cluster, which runs one job at a time. Ctrl-C only
stops showing a job; the job continues.

ID is the ID of a backup, as ramctrl backup list shows it, or latest, or the name that
a backup was given, which stands for the newest one with that name. To delete backups,
name their IDs. If the spec has several repositories, name one with --repository.`,
		Example: `  ramctrl backup create
  ramctrl backup list
  ramctrl backup verify latest
  ramctrl backup restore --to-time "2026-11-22 14:05:00"`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(
		a.createCommand(), a.listCommand(), a.showCommand(), a.verifyCommand(), a.restoreCommand(), a.pointCommand(),
		a.deleteCommand(), a.cancelCommand(), a.jobsCommand(), a.keygenCommand(), a.claimCommand(),
	)
	return cmd
}

// app is the run of ramctrl that the commands belong to.
type app struct{ *cli.App }

// jobCalled names a job within a sentence.
func jobCalled(j state.Job) string { return fmt.Sprintf("job %d (%s)", j.ID, j.Title()) }
