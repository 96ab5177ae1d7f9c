// Package ctl implements the root command of ramctrl and the few commands that have no subpackage. A command parses its
// flags and calls ramd through package api. It writes data to standard output and diagnostics to standard error.
package ctl

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/ctl/cli"
)

// Command returns ramctrl with all its commands, for manual pages and completions.
func Command() *cobra.Command { return root(cli.New(cli.OS())) }

// Main runs one command and returns its exit code. Ctrl-C cancels the context.
func Main(ctx context.Context) int {
	a := cli.New(cli.OS())
	return a.Execute(ctx, root(a))
}
