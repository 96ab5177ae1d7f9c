package clustercmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/monitor/status"
)

func (a app) nodesCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "nodes",
		Short: "List the nodes, or restart, reload or re-clone their servers",
		Long: `List each node's addresses and ports, Raft voting status, priority, ramd version
and data directory. With -o json, the output includes each node's full report.
For the current state of the nodes, use "ramctrl status".`,
		Example: `  ramctrl nodes
  ramctrl nodes -o json | jq '.nodes[] | {name, ramd}'`,
	}
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, _ []string) error {
		nodes, err := api.NodesRoute.Call(ctx, client)
		if err != nil {
			return err
		}
		return a.Show(cli.List("nodes", nodes), render.Nodes(nodes, a.Style()))
	})
	cmd.AddCommand(a.spaceCommand(), a.cleanCommand(), a.reserveCommand())
	return cmd
}

// findNode returns the cluster name and the status of the named node.
func findNode(ctx context.Context, client *api.Client, name string) (cluster string, node status.NodeStatus, err error) {
	s, err := api.StatusRoute.Call(ctx, client)
	if err != nil {
		return "", node, err
	}
	node, ok := follow.Node(s, name)
	if !ok {
		return "", node, cli.Usagef("there is no node %q: see ramctrl nodes", name)
	}
	return s.Cluster, node, nil
}
