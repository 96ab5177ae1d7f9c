package clustercmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/fleet"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/spec/specfile"
)

func (a app) statusCommand() *cobra.Command {
	var watch, verbose bool
	var many fleet.Flags
	var values specfile.Options
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the status of the cluster and its nodes",
		Long: `Show the primary, the Raft group, each node's role, state, WAL position and lag,
and the conditions: all current problems, each with its remedy.

LAST SEEN is the time since the node's last report. SYNC shows whether commits
wait for the standby (quorum) or not (async). IF LOST shows what would happen if
a node, zone or site failed now. Use -o json for stable, machine-readable output.

With --recursive, show one line for each cluster whose spec is under the given
directory. ramctrl connects to the hosts in each spec, using a token from
--tokens-file, and exits with 1 unless all clusters pass "ramctrl health".`,
		Example: `  ramctrl status
  ramctrl status --watch
  ramctrl status -o json | jq -r .primary
  ramctrl status --recursive clusters --tokens-file tokens`,
		Args: cobra.NoArgs,
	}
	cmd.Flags().BoolVarP(&watch, "watch", "w", false, "refresh every second until you press q or Ctrl-C")
	cmd.Flags().BoolVarP(&verbose, "verbose", "v", false, "show all columns, and the details of conditions")
	many.Add(cmd)
	cmd.Flags().StringArrayVar(&values.Vars, "var", nil, "set a spec variable as `NAME=VALUE`, with --recursive (repeatable)")
	cmd.Flags().StringArrayVar(&values.VarFiles, "var-file", nil, "load variable values from `FILE`, with --recursive (repeatable)")
	cmd.MarkFlagsMutuallyExclusive("recursive", "watch")
	cmd.MarkFlagsMutuallyExclusive("verbose", "watch")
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
		return a.status(ctx, client, verbose)
	})
	return cmd
}

func (a app) status(ctx context.Context, client *api.Client, verbose bool) error {
	s, err := a.currentStatus(ctx, client)
	if err != nil {
		return err
	}
	style := a.Style()
	style.Verbose = verbose
	return a.Show(s, render.Status(s, style))
}

// observedStatus returns a status for which the nodes have observed their hosts after the call, as far as they do so
// within api.ObservationTimeout.
func observedStatus(ctx context.Context, client *api.Client) (status.Status, error) {
	first, err := api.StatusRoute.Call(ctx, client)
	if err != nil || !first.Raft.HasQuorum {
		return first, err // a barrier needs a leader
	}
	barrier, cancel := context.WithTimeout(ctx, api.ObservationTimeout)
	defer cancel()
	// Barrier waits for the new observations. After its timeout, a second status still includes those that have
	// arrived.
	if _, err := api.BarrierRoute.Call(barrier, client); err != nil && barrier.Err() == nil {
		return first, nil // an older status is more useful than an error
	}
	return api.StatusRoute.Call(ctx, client)
}

// currentStatus returns the status, preferably from a node that has a quorum. If the first node has no quorum, it may
// be partitioned, or an election may be in progress. currentStatus then polls all nodes for up to quorumTimeout.
func (a app) currentStatus(ctx context.Context, client *api.Client) (status.Status, error) {
	first, err := observedStatus(ctx, client)
	if err != nil || first.Raft.HasQuorum {
		return first, err
	}
	ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	for {
		if s, ok := client.StatusWithQuorum(ctx); ok {
			return s, nil
		}
		if !clock.Sleep(ctx, a.Timing.Poll) {
			return first, nil
		}
	}
}
