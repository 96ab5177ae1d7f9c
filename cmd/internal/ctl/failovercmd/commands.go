// Package failovercmd implements the switchover, failover, takeover, upgrade and explain commands.
package failovercmd

import (
	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/ctl/cli"
)

type app struct{ *cli.App }

// Commands returns the switchover, failover, takeover and upgrade commands.
func Commands(of *cli.App) []*cobra.Command {
	a := app{of}
	return []*cobra.Command{a.switchoverCommand(), a.failoverCommand(), a.takeoverCommand(), a.upgradeCommand()}
}

// Explain returns the command that explains how a primary was chosen.
func Explain(of *cli.App) *cobra.Command { return app{of}.explainCommand() }
