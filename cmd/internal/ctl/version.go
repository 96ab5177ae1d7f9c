package ctl

import (
	"cmp"
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/buildinfo"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
)

func versionCommand(a *cli.App) *cobra.Command {
	var clientOnly bool
	cmd := &cobra.Command{
		Use:   "version",
		Short: "Show the ramctrl and ramd versions",
		Long: `Show the version of ramctrl and of ramd on each node. The command succeeds even
if the cluster is unreachable.`,
		Example: `  ramctrl version
  ramctrl version --client`,
		Args: cobra.NoArgs,
	}
	cmd.Flags().BoolVar(&clientOnly, "client", false, "show only the ramctrl version, without contacting the cluster")
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, _ []string) error {
		return showVersions(ctx, a, clientOnly)
	})
	return cmd
}

// versionOutput is the JSON output of version.
type versionOutput struct {
	Format  int           `json:"format"`
	Version string        `json:"version"`
	Commit  string        `json:"commit,omitempty"`
	Date    string        `json:"date,omitempty"`
	Nodes   []nodeVersion `json:"nodes,omitempty"`
	// FetchError is the error that prevented fetching the ramd versions.
	FetchError string `json:"fetch_error,omitempty"`
}

type nodeVersion struct {
	Node string `json:"node"`
	Ramd string `json:"ramd"`
}

func showVersions(ctx context.Context, a *cli.App, clientOnly bool) error {
	out := versionOutput{Format: cli.OutputFormat, Version: buildinfo.Version, Commit: buildinfo.Commit, Date: buildinfo.Date}
	if !clientOnly {
		nodes, err := ramdVersions(ctx, a)
		if err != nil {
			out.FetchError = err.Error()
		}
		out.Nodes = nodes
	}
	if a.JSON() {
		return a.PrintJSON(out)
	}
	a.Info("ramctrl %s", buildinfo.String())
	for _, n := range out.Nodes {
		a.Info("ramd on %s: %s", n.Node, n.Ramd)
	}
	if out.FetchError != "" {
		a.Warn("Could not get the ramd versions: %s", out.FetchError)
	}
	return nil
}

// versionTimeout is short, because version is often the first command that a new user runs, possibly without a cluster.
const versionTimeout = 3 * time.Second

func ramdVersions(ctx context.Context, a *cli.App) ([]nodeVersion, error) {
	client, err := a.Client()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, versionTimeout)
	defer cancel()
	nodes, err := api.NodesRoute.Call(ctx, client)
	if err != nil {
		return nil, cli.ExplainError(err)
	}
	var versions []nodeVersion
	for _, n := range nodes {
		versions = append(versions, nodeVersion{n.Name, cmp.Or(n.Ramd, "unknown")})
	}
	return versions, nil
}
