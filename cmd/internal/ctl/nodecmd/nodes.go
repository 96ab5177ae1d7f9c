// Package nodecmd implements the restart, reload and reinit commands.
package nodecmd

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/monitor/status"
)

type app struct{ *cli.App }

// Commands returns the commands of this package.
func Commands(of *cli.App) []*cobra.Command {
	a := app{of}
	return []*cobra.Command{a.restartCommand(), a.reloadCommand(), a.reinitCommand()}
}

func (a app) restartCommand() *cobra.Command {
	var f follow.Flags
	cmd := &cobra.Command{
		Use:   "restart [NODE...]",
		Short: "Perform a rolling restart of PostgreSQL",
		Long: `Restart PostgreSQL on the given nodes, or on all nodes. Standbys restart first,
one at a time, followed by the primary. Each node must be healthy before the
next restarts. Clients of the primary are disconnected while it restarts.`,
		Example: `  ramctrl nodes restart b
  ramctrl nodes restart --auto-approve`,
	}
	f.Add(cmd)
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, args []string) error {
		return a.onNodes(ctx, args, f, nodeAction{
			begin: api.RestartRoute.Call,
			question: func(status status.Status) string {
				return render.RestartQuestion(status, args)
			},
		})
	})
	return cmd
}

func (a app) reloadCommand() *cobra.Command {
	var f follow.Flags
	cmd := &cobra.Command{
		Use:   "reload [NODE...]",
		Short: "Reload the PostgreSQL configuration, and refresh the pools",
		Long: `Rewrite and reload the PostgreSQL configuration files on the given nodes, or on
all nodes. Clients stay connected. This is not needed after a spec change,
because "ramctrl apply" reloads automatically.

The poolers of all nodes also replace their server connections, each after its
current transaction. Use that if a prepared statement keeps failing with
"cached plan must not change result type" after a change of the schema.`,
		Example: `  ramctrl nodes reload
  ramctrl nodes reload b c`,
	}
	f.Add(cmd)
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, args []string) error {
		return a.onNodes(ctx, args, f, nodeAction{begin: api.ReloadRoute.Call})
	})
	return cmd
}

// nodeAction is a manual action on a set of nodes.
type nodeAction struct {
	begin func(context.Context, *api.Client, api.NodesRequest) (api.RunStarted, error)
	// check validates the action before the prompt. It may be nil.
	check func(context.Context, *api.Client, status.Status) error
	// question returns the confirmation prompt. It is nil if no confirmation is needed.
	question func(status.Status) string
}

// onNodes checks, confirms and starts an action, and follows its run. No nodes means all nodes.
func (a app) onNodes(ctx context.Context, nodes []string, f follow.Flags, act nodeAction) error {
	client, err := a.Client()
	if err != nil {
		return err
	}
	status, err := api.StatusRoute.Call(ctx, client)
	if err != nil {
		return err
	}
	for _, name := range nodes {
		if _, ok := follow.Node(status, name); !ok {
			return cli.Usagef("there is no node %q: this cluster has %s", name, strings.Join(nodeNames(status), ", "))
		}
	}
	if act.check != nil {
		if err := act.check(ctx, client, status); err != nil {
			return err
		}
	}
	if act.question != nil {
		if err := a.Confirm(ctx, act.question(status)); err != nil {
			return err
		}
	}
	started, err := act.begin(ctx, client, api.NodesRequest{Nodes: nodes, By: a.Sys.User})
	if err != nil {
		return err
	}
	result := follow.RunResult{Run: started.Run}
	if f.Detach {
		a.Info("Run %d has started. Follow it with: ramctrl apply --follow %d", started.Run, started.Run)
		result.Outcome = follow.Detached
		return result.Print(a.App)
	}
	a.Info("Run %d:", started.Run)
	return follow.Run(ctx, a.App, client, result, f.Timeout)
}

func nodeNames(s status.Status) []string {
	var names []string
	for _, n := range s.Nodes {
		names = append(names, n.Name)
	}
	return names
}
