package names

import (
	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/pg/backup/ident"
	"github.com/ramhq/ram/reconcile/state"
)

// AddRepositoryFlag adds the --repository flag, with completion, to cmd.
func AddRepositoryFlag(a *cli.App, cmd *cobra.Command, into *string) {
	cmd.Flags().StringVar(into, "repository", "", "`NAME` of the repository, if the spec has several")
	CompleteSpecFlag(a, cmd, "repository", Repositories)
}

// CheckNewName returns a usage error if name is not a valid backup or restore point name. An empty name selects the
// default and is accepted.
func CheckNewName(name string) error {
	if name == "" {
		return nil
	}
	if err := ident.ValidName(name); err != nil {
		return cli.Usagef("%s", err)
	}
	return nil
}

// CheckBackupID returns a usage error if id is not a valid backup ID. It accepts "latest" only if orLatest is set.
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

// CheckBackup returns a usage error unless text is "latest", a valid backup ID or a valid backup name.
func CheckBackup(text string) error {
	if ident.ValidName(text) == nil {
		return nil
	}
	return CheckBackupID(text, true)
}

// BackupArg returns the optional backup argument, which defaults to "latest". It returns an error if [CheckBackup]
// rejects the argument.
func BackupArg(args []string) (string, error) {
	if len(args) == 0 {
		return state.BackupLatest, nil
	}
	return args[0], CheckBackup(args[0])
}
