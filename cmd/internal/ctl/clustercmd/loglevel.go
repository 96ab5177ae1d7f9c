package clustercmd

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/logs"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
)

func (a app) logLevelCommand() *cobra.Command {
	request := api.LogLevelRequest{}
	cmd := &cobra.Command{
		Use:   "log-level [COMPONENT] LEVEL",
		Short: "Change the log level of ramd",
		Long: `Set the log level of ramd on all nodes to trace, debug, info, warn or error. The
change lasts until ramd restarts. The level default restores the value of ramd's
--log-level flag.

COMPONENT limits the change to one of daemon, raft, leader, agent, postgres,
archive, console or pooler.`,
		Example: `  ramctrl logs level debug
  ramctrl logs level raft debug --node b
  ramctrl logs level default`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 && len(args) != 2 {
				return cli.Usagef("expected a level, optionally preceded by a component")
			}
			return nil
		},
		ValidArgsFunction: func(_ *cobra.Command, _ []string, _ string) ([]string, cobra.ShellCompDirective) {
			choices := []string{"trace", "debug", "info", "warn", "error", logs.Default}
			for _, c := range logs.Components {
				choices = append(choices, string(c))
			}
			return choices, cobra.ShellCompDirectiveNoFileComp
		},
	}
	cmd.Flags().StringVar(&request.Node, "node", "", "change the level only on this `NODE`")
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, args []string) error {
		request.Level = args[len(args)-1]
		if len(args) == 2 {
			request.Component = args[0]
		}
		if err := logs.Check(request.Component, request.Level); err != nil {
			return cli.Usagef("%s", err)
		}
		return a.setLogLevel(ctx, request)
	})
	return cmd
}

// logLevelOutput is the JSON output of log-level.
type logLevelOutput struct {
	Format int `json:"format"`
	api.LogLevelResponse
}

func (a app) setLogLevel(ctx context.Context, request api.LogLevelRequest) error {
	client, err := a.Client()
	if err != nil {
		return err
	}
	resp, err := api.SetLogLevelRoute.Call(ctx, client, request)
	if err != nil {
		return err
	}
	if a.JSON() {
		err = a.PrintJSON(logLevelOutput{cli.OutputFormat, resp})
	} else if len(resp.Nodes) > 0 {
		a.Info("The log level has changed on %s.", strings.Join(resp.Nodes, ", "))
	}
	for _, node := range slices.Sorted(maps.Keys(resp.Missing)) {
		a.Warn("Could not change the log level on node %s: %s", node, resp.Missing[node])
		err = errors.New("the log level was not changed on all nodes: retry, or run ramd log-level on those hosts")
	}
	return err
}
