// Package clustercmd implements the commands that inspect a running cluster, connect to it, pause it, and manage its
// secrets.
package clustercmd

import (
	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/ctl/cli"
)

type app struct{ *cli.App }

// Commands returns the commands that show the cluster or connect to it.
func Commands(of *cli.App) []*cobra.Command {
	a := app{of}
	return []*cobra.Command{
		a.statusCommand(), a.nodesCommand(), a.eventsCommand(), a.auditCommand(), a.logLevelCommand(),
		a.healthCommand(), a.notifyCommand(), a.dsnCommand(), a.psqlCommand(), a.exampleCommand(),
		a.sessionsCommand(), a.logsCommand(), a.bugReportCommand(),
	}
}

// SecretsCommands returns the keygen, secrets, encrypt and token commands.
func SecretsCommands(of *cli.App) []*cobra.Command {
	a := app{of}
	return []*cobra.Command{a.keygenCommand(), a.secretsCommand(), a.encryptCommand(), a.tokenCommand()}
}

// PauseCommands returns the replication, pause and resume commands.
func PauseCommands(of *cli.App) []*cobra.Command {
	a := app{of}
	return []*cobra.Command{a.replicationCommand(), a.pauseCommand(), a.resumeCommand()}
}
