package names

import (
	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/pg/backup/ident"
	"github.com/ramhq/ram/reconcile/state"
)

// AddRepositoryFlag adds --repository.
func AddRepositoryFlag(a *cli.App, cmd *cobra.Command, into *string) {
	cmd.Flags().StringVar(into, "repository", "", "`NAME` of the repository, if the spec has several")
	CompleteSpecFlag(a, cmd, "repository", Repositories)
}

// CheckNewName refuses a name for a backup or a restore point that the cluster would
// refuse. An empty name means the default, and is accepted.
func CheckNewName(name string) error {
	if name == "" {
		return nil
	}
	if err := ident.ValidName(name); err != nil {
		return cli.Usagef("%s", err)
	}
	return nil
}

// CheckBackupID refuses what cannot be the ID of a backup. The word latest is one only
// where orLatest is set.
func CheckBackupID(id string, orLatest bool) error {
	switch {
	case id == state.BackupLatest && orLatest:
		return nil
	case id == state.BackupLatest:
		return cli.Usagef("latest cannot be used here: specify backup IDs from ramctrl backup list")
	}
	if err := ident.ValidID(id); err != nil {
		return cli.Usagef("%s", err)
	}
	return nil
}

// CheckBackup refuses what can be neither latest nor the ID or the name of a backup.
func CheckBackup(text string) error {
	if ident.ValidName(text) == nil {
		return nil
	}
	return CheckBackupID(text, true)
}

// BackupArg is the backup among arguments, of which there is one at most; the latest when
// there is none.
func BackupArg(args []string) (string, error) {
	if len(args) == 0 {
		return state.BackupLatest, nil
	}
	return args[0], CheckBackup(args[0])
}
