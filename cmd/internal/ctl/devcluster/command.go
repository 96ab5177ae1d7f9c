// Package devcluster implements ramctrl dev, which runs a cluster of ramd processes on one machine for development and
// testing. All files are created under one directory, and only processes that belong to that directory are stopped.
package devcluster

import (
	"context"
	"errors"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/render"
)

// dev holds the state of one ramctrl dev invocation.
type dev struct {
	*cli.App
	dir string // --dir
}

// Command returns the dev command with its subcommands.
func Command(a *cli.App) *cobra.Command {
	d := &dev{App: a}
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run a local cluster for development and testing",
		Long: `Run every node of a spec on this machine, with one ramd per node on a loopback
address. The cluster uses real ramd and PostgreSQL processes, so plan, apply and
all other commands work as they do in production.

All data is stored in one directory, which "ramctrl dev down" deletes. The
default is /var/lib/ram-dev/CLUSTER for root and ~/.local/state/ram-dev/CLUSTER
for other users; override it with --dir.`,
		Example: `  ramctrl dev up examples/quickstart.hcl
  eval "$(ramctrl dev env)"
  ramctrl apply examples/quickstart.hcl
  ramctrl dev down`,
	}
	cmd.PersistentFlags().StringVar(&d.dir, "dir", "", "`DIR` of the dev cluster (default: a directory named after the cluster)")
	cmd.AddCommand(d.upCommand(), d.statusCommand(), d.envCommand(), d.downCommand())
	return cmd
}

func (d *dev) upCommand() *cobra.Command {
	f := upFlags{timeout: 5 * time.Minute}
	cmd := &cobra.Command{
		Use:   "up SPEC",
		Short: "Start a dev cluster",
		Long: `Start a ramd in the background for each node of the spec, and wait for the
cluster to form. Running nodes are not affected, so you can rerun this command
to start a node that was added to the spec or killed. Omitted flags keep their
values from the previous run.

A spec that names other hosts, repositories, commands or other targets, as that
of a production cluster does, runs as an empty local copy. The copy has loopback
addresses, free ports, little memory, local repositories and new passwords, and
no Git source, endpoint, notifications or commands. ramctrl lists each
replacement, applies the copy, and waits until the cluster matches it. If that
fails, the exit code is 1, and a new cluster is stopped and deleted. Rerun the
command to apply a change of the spec.

Any other spec runs as it is written, and its PostgreSQL servers are not created
yet: run "ramctrl apply" next, or add --watch to apply the spec automatically.`,
		Example: `  ramctrl dev up examples/quickstart.hcl
  ramctrl dev up examples/production.hcl
  ramctrl dev up --watch cluster.hcl
  ramctrl dev up --var version=16 --dir /tmp/try examples/five-nodes.hcl`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 {
				return errors.New("specify one spec: ramctrl dev up SPEC, a file or a directory")
			}
			return nil
		},
	}
	cmd.Flags().StringArrayVar(&f.vars, "var", nil, "set a spec variable as `NAME=VALUE` (repeatable; use --var-file for secrets)")
	cmd.Flags().StringArrayVar(&f.varFiles, "var-file", nil, "load variable values from `FILE` (repeatable)")
	cmd.Flags().BoolVar(&f.watch, "watch", false, "apply the spec whenever its file changes")
	cmd.Flags().DurationVar(&f.timeout, "timeout", f.timeout, "`TIME` to wait for the cluster")
	f.given = cmd.Flags().Changed
	cmd.RunE = d.Do(func(ctx context.Context, _ *cobra.Command, args []string) error { return d.up(ctx, args[0], f) })
	return cmd
}

func (d *dev) statusCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status [SPEC]",
		Short: "Show the processes and status of a dev cluster",
		Long: `Show the process ID, address and log file of each ramd, followed by the cluster
status if a node is reachable. Without SPEC, show all dev clusters in the
default directory.`,
		Args: cobra.MaximumNArgs(1),
	}
	cmd.RunE = d.Do(func(ctx context.Context, _ *cobra.Command, args []string) error { return d.status(ctx, args) })
	return cmd
}

func (d *dev) envCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "env [SPEC]",
		Short: "Print the environment variables for a dev cluster",
		Long: `Print shell commands that set RAM_ADDR and RAM_TOKEN_FILE for the dev cluster.
SPEC is optional if there is only one dev cluster. Run this again after you
remove a node, because the token file is a link to that of one node.`,
		Example: `  eval "$(ramctrl dev env)"`,
		Args:    cobra.MaximumNArgs(1),
	}
	cmd.RunE = d.Do(func(_ context.Context, _ *cobra.Command, args []string) error { return d.env(args) })
	return cmd
}

func (d *dev) downCommand() *cobra.Command {
	var keep bool
	cmd := &cobra.Command{
		Use:   "down [SPEC]",
		Short: "Stop a dev cluster and delete its data",
		Long: `Stop all ramd and PostgreSQL processes of the dev cluster, including servers
whose ramd was killed, and delete its directory with all data. Nothing else is
affected. SPEC is optional if there is only one dev cluster.`,
		Example: `  ramctrl dev down
  ramctrl dev down --keep examples/quickstart.hcl`,
		Args: cobra.MaximumNArgs(1),
	}
	cmd.Flags().BoolVar(&keep, "keep", false, "keep the data for the next dev up")
	cmd.RunE = d.Do(func(ctx context.Context, _ *cobra.Command, args []string) error { return d.down(ctx, args, keep) })
	return cmd
}

// command formats a ramctrl command line, adding --dir if this invocation had it.
func (d *dev) command(words ...string) string {
	line := []string{"ramctrl"}
	for _, word := range words {
		line = append(line, render.ShellWord(word))
	}
	if d.dir != "" && len(words) > 0 && words[0] == "dev" {
		line = append(line, "--dir", render.ShellWord(d.dir))
	}
	return strings.Join(line, " ")
}

// devCommand formats a ramctrl dev command line for the spec of p.
func (d *dev) devCommand(subcommand string, p *clusterDir) string {
	return d.command("dev", subcommand, relativePath(p.Spec))
}

// relativePath shortens a path that is below the working directory.
func relativePath(path string) string {
	here, err := os.Getwd()
	if err != nil {
		return path
	}
	if rest, below := strings.CutPrefix(path, strings.TrimSuffix(here, "/")+"/"); below {
		return rest
	}
	return path
}
