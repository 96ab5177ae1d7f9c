// Package speccmd has the commands about the spec of a cluster: check and format it, plan
// and apply it, list its revisions and return to one.
package speccmd

import (
	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/ctl/cli"
)

// app is the run of ramctrl that the commands belong to.
type app struct{ *cli.App }

// Commands returns the commands of this package.
func Commands(of *cli.App) []*cobra.Command {
	a := app{of}
	return []*cobra.Command{
		a.validateCommand(), a.fmtCommand(), a.planCommand(), a.applyCommand(), a.driftCommand(), a.historyCommand(), a.rollbackCommand(), a.releaseCommand(), a.importCommand(), a.configCommand(), a.specCommand(),
	}
}
