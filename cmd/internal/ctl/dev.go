package ctl

import (
	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/devcluster"
)

func devCommand(a *cli.App) *cobra.Command {
	return devcluster.Command(devcluster.Env{
		Stdout: a.Sys.Stdout, Stderr: a.Sys.Stderr, Environ: a.Sys.Environ, LookupEnv: a.Sys.LookupEnv,
		JSON: a.JSON, Style: a.Style,
		Do: a.Do,
	})
}
