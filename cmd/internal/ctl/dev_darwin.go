package ctl

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/ctl/cli"
)

// devCommand returns a command that reports, for all subcommands and flags of ramctrl dev, that they need Linux.
func devCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:                "dev",
		Short:              "Run a local cluster for development and testing (needs Linux)",
		FParseErrWhitelist: cobra.FParseErrWhitelist{UnknownFlags: true},
		RunE: a.Do(func(_ context.Context, cmd *cobra.Command, _ []string) error {
			return cli.NeedsLinux(cmd.CommandPath())
		}),
	}
}
