package clustercmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/names"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/monitor/status"
)

func (a app) replicationCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "replication",
		Short: "Manage replication to standbys and logical consumers",
	}
	stop := a.setReplicationCommand(replicationChange{
		stopped: true, request: api.StopReplicationRoute.Call,
		done: "Replication to standby %s is stopped. Restart it with: ramctrl nodes replication start %[1]s",
	})
	stop.Use = "stop NODE"
	stop.Short = "Stop replication to a standby"
	stop.Example = "  ramctrl nodes replication stop c"
	stop.Long = `Stop the WAL receiver of a standby. It stays stopped across restarts of
PostgreSQL and ramd. The standby keeps serving reads, and commits do not wait
for it. The request is rejected if it would block all commits.

The primary retains all WAL that the standby lacks, which eventually fills its
disk.`
	start := a.setReplicationCommand(replicationChange{
		request: api.StartReplicationRoute.Call,
		done:    "Replication to standby %s is starting.",
	})
	start.Use = "start NODE"
	start.Short = "Restart replication to a standby"
	start.Example = "  ramctrl nodes replication start c"
	cmd.AddCommand(a.replicationStatusCommand(), stop, start, a.resetSlotCommand())
	return cmd
}

func (a app) replicationStatusCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show replication lag and replication slots",
		Long: `Show which standbys are synchronous, how much WAL each standby has received and
replayed, and how much WAL the primary retains for each replication slot.

RECEIVE LAG is the amount of WAL that a standby has not yet received, and REPLAY
LAG the amount that it has not yet replayed. REPLAY DELAY is the time that
recent WAL took to become visible to queries on the standby.

For a logical slot, LAG is the amount of WAL that its consumer has not confirmed,
and COPIES are the standbys on which it would survive a failover.`,
		Example: `  ramctrl nodes replication status
  ramctrl nodes replication status -o json | jq '.standbys[] | {node, lag_bytes}'`,
		Args: cobra.NoArgs,
	}
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, _ []string) error {
		replication, err := api.ReplicationRoute.Call(ctx, client)
		if err != nil {
			return err
		}
		return a.Show(replicationOutput{cli.OutputFormat, replication}, render.Replication(replication, a.Style()))
	})
	return cmd
}

// replicationOutput is the JSON output of replication status.
type replicationOutput struct {
	Format int `json:"format"`
	status.Replication
}

// replicationChange describes the replication stop or replication start command.
type replicationChange struct {
	stopped bool
	request func(context.Context, *api.Client, api.ReplicationRequest) error
	done    string // success message; formatted with the node name
}

func (a app) setReplicationCommand(change replicationChange) *cobra.Command {
	return &cobra.Command{
		Args:              cli.OneArg,
		ValidArgsFunction: names.CompleteArgs(a.App, 1, names.FromSpec(names.DataNodes)),
		RunE: a.DoWithClient(func(ctx context.Context, client *api.Client, args []string) error {
			_, node, err := findNode(ctx, client, args[0])
			if err != nil {
				return err
			}
			if err := change.request(ctx, client, api.ReplicationRequest{
				Node: api.NodeRef(node.Name), By: a.Sys.User,
			}); err != nil {
				return err
			}
			out := replicationChanged{cli.OutputFormat, node.Name, change.stopped}
			return a.Show(out, fmt.Sprintf(change.done+"\n", node.Name))
		}),
	}
}

// replicationChanged is the JSON output of replication stop and replication start.
type replicationChanged struct {
	Format  int    `json:"format"`
	Node    string `json:"node"`
	Stopped bool   `json:"stopped"`
}

func (a app) resetSlotCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "reset SLOT",
		Short: "Reset a logical slot that is lost",
		Long: `Reset a logical slot whose consumer has missed changes, so that the cluster is
healthy again. An unusable slot is dropped. If the spec declares the slot, it is
created again at the current position; otherwise its consumer must create it.
A slot that the consumer has created again already is kept.

Stop the consumer first, and have it copy the data again afterwards.`,
		Example: "  ramctrl nodes replication reset debezium",
		Args:    cli.OneArg,
		RunE: a.DoWithClient(func(ctx context.Context, client *api.Client, args []string) error {
			if err := api.ResetSlotRoute.Call(ctx, client, api.ResetSlotRequest{
				Slot: args[0], By: a.Sys.User,
			}); err != nil {
				return err
			}
			return a.Show(slotReset{cli.OutputFormat, args[0]}, fmt.Sprintf("Logical slot %s is being reset. Have its "+
				"consumer copy the data again. If the spec declares the slot, first wait until ramctrl nodes replication status "+
				"lists it again.\n", args[0]))
		}),
	}
}

// slotReset is the JSON output of replication reset.
type slotReset struct {
	Format int    `json:"format"`
	Slot   string `json:"slot"`
}
