package clustercmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/fleet"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/pg/clock"
	"github.com/ramhq/ram/reconcile/status"
	"github.com/ramhq/ram/spec/specfile"
)

func (a app) statusCommand() *cobra.Command {
	var watch bool
	var many fleet.Flags
	var values specfile.Options
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the state of the cluster and of every node",
		Long: `Show the primary, the Raft group, the role, state, WAL position and lag of every node,
and everything that keeps the cluster from matching its spec.

LAST SEEN is the time since the last report of a node. SYNC says whether commits wait
for the standby (quorum) or not (async). Scripts can rely on the output of -o json.

With --recursive, ramctrl shows one line for every cluster whose spec is below a
directory. It contacts the hosts of each spec, with a token from --tokens-file. The exit
code is then 1 unless all clusters are healthy, as ramctrl health defines it.`,
		Example: `  ramctrl status
  ramctrl status --watch
  ramctrl status -o json | jq -r .primary
  ramctrl status --recursive clusters --tokens-file tokens`,
		Args: cobra.NoArgs,
	}
	cmd.Flags().BoolVarP(&watch, "watch", "w", false, "show it again every second until q or Ctrl-C")
	many.Add(cmd)
	cmd.Flags().StringArrayVar(&values.Vars, "var", nil, "`NAME=VALUE` for a variable of the specs, for --recursive (repeatable)")
	cmd.Flags().StringArrayVar(&values.VarFiles, "var-file", nil, "`FILE` with values of variables, for --recursive (repeatable)")
	cmd.MarkFlagsMutuallyExclusive("recursive", "watch")
	cmd.RunE = a.Do(func(ctx context.Context, cmd *cobra.Command, args []string) error {
		if err := many.Check(cmd, args); err != nil {
			return err
		}
		if many.Dir != "" {
			return a.statusRecursive(ctx, many, values)
		}
		client, err := a.Client()
		if err != nil {
			return err
		}
		if watch {
			return a.watchStatus(ctx, client)
		}
		return a.status(ctx, client)
	})
	return cmd
}

func (a app) status(ctx context.Context, client *api.Client) error {
	s, err := a.currentStatus(ctx, client)
	if err != nil {
		return err
	}
	if a.JSON() {
		return a.PrintJSON(s)
	}
	return render.Status(a.Sys.Stdout, s, a.Style())
}

// currentStatus returns the status, preferably from a node that is part of a quorum.
func (a app) currentStatus(ctx context.Context, client *api.Client) (status.Status, error) {
	s, err := client.Status(ctx)
	if err == nil && !s.Raft.HasQuorum {
		s = a.awaitMajority(ctx, client, s)
	}
	return s, err
}

// awaitMajority returns the status of a node that knows of a majority. The one that was asked may be cut off, and while the Raft group
// elects another leader, which takes a moment, no node knows of one. If there is none after that, it returns the given status.
func (a app) awaitMajority(ctx context.Context, client *api.Client, known status.Status) status.Status {
	ctx, cancel := context.WithTimeout(ctx, quorumPatience)
	defer cancel()
	for {
		if s, ok := client.StatusWithQuorum(ctx); ok {
			return s
		}
		if !clock.Sleep(ctx, a.Timing.Poll) {
			return known
		}
	}
}
