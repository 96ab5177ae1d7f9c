// Package clustercmd has the commands that show a running cluster, connect to it, and
// pause it.
package clustercmd

import (
	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/ctl/cli"
)

// app is the run of ramctrl that the commands belong to.
type app struct{ *cli.App }

// Commands returns the commands that show the cluster or connect to it.
func Commands(of *cli.App) []*cobra.Command {
	a := app{of}
	return []*cobra.Command{
		a.statusCommand(), a.nodesCommand(), a.eventsCommand(), a.auditCommand(), a.logLevelCommand(), a.healthCommand(), a.notifyCommand(), a.dsnCommand(), a.psqlCommand(), a.exampleCommand(),
	}
}

// SecretsCommands returns keygen, secrets, encrypt and token.
func SecretsCommands(of *cli.App) []*cobra.Command {
	a := app{of}
	return []*cobra.Command{a.keygenCommand(), a.secretsCommand(), a.encryptCommand(), a.tokenCommand()}
}

// PauseCommands returns replication, pause and resume.
func PauseCommands(of *cli.App) []*cobra.Command {
	a := app{of}
	return []*cobra.Command{a.replicationCommand(), a.pauseCommand(), a.resumeCommand()}
}
