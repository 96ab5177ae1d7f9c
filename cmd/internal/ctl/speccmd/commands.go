// Package speccmd implements the commands that validate, format, import, plan, apply and roll back a cluster's spec.
package speccmd

import (
	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/ctl/cli"
)

type app struct{ *cli.App }

// Commands returns the commands of this package.
func Commands(of *cli.App) []*cobra.Command {
	a := app{of}
	return []*cobra.Command{
		a.validateCommand(), a.fmtCommand(), a.planCommand(), a.applyCommand(), a.driftCommand(), a.historyCommand(),
		a.rollbackCommand(), a.releaseCommand(), a.importCommand(), a.specCommand(),
	}
}
