package ctl

import (
	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/devcluster"
)

// devCommand returns ramctrl dev. No other file may import devcluster, which compiles only for Linux.
func devCommand(a *cli.App) *cobra.Command { return devcluster.Command(a) }
