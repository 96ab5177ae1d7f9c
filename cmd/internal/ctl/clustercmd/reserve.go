package clustercmd

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/state"
)

// reserveInterval is the time between two requests with --wait. Each is audited, and may have the nodes check their
// connections.
const reserveInterval = 2 * time.Second

func (a app) reserveCommand() *cobra.Command {
	var request api.ReserveRequest
	var wait time.Duration
	var release bool
	cmd := &cobra.Command{
		Use:   "reserve [NODE]",
		Short: "Check whether a host can go down now, and reserve its turn",
		Long: `Exit with 0 if the host of a node can shut down or reboot now. Otherwise, list
the reasons and exit with 1. NODE defaults to the node of the local ramd.

A host can go down if all other nodes are healthy, their poolers work, commits
continue without it, and no restart or operation is in progress. The primary
must be able to switch over, which it does when its host shuts down. Before you
turn that host off in any other way, run "ramctrl switchover".

The host then has the cluster's only reservation: no other host gets one, and no
other healthy server is restarted. The reservation ends when the host has
rebooted and its node is healthy, when it expires, or with --release. Repeating
the command checks again, and renews it.`,
		Example: `  ramctrl nodes reserve --wait 1h && reboot
  ramctrl nodes reserve b --dry-run
  ramctrl nodes reserve b --for 4h
  ramctrl nodes reserve b --release`,
		Args: cobra.MaximumNArgs(1),
	}
	flags := cmd.Flags()
	flags.DurationVar(&request.For, "for", time.Hour, "let the reservation expire after `TIME`")
	flags.DurationVar(&wait, "wait", 0, "repeat the check for up to `TIME`, until the host can go down")
	flags.BoolVar(&request.DryRun, "dry-run", false, "only check, and reserve nothing")
	flags.BoolVar(&request.AcceptDowntime, "accept-downtime", false, "permit commits to stop until the host is back")
	flags.BoolVar(&release, "release", false, "end the node's reservation, if it has one")
	for _, other := range []string{"for", "wait", "dry-run", "accept-downtime"} {
		cmd.MarkFlagsMutuallyExclusive("release", other)
	}
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, args []string) error {
		if request.For <= 0 || request.For > api.MaxReservation {
			return cli.Usagef("invalid --for %s: must be positive, and at most %s", request.For, api.MaxReservation)
		}
		// The ramd that responds at a given address may be on any host.
		if len(args) == 0 && a.MayBeRemote() {
			return cli.Usagef("with --addr, RAM_ADDR or the hosts of a spec, specify the node: see ramctrl nodes")
		}
		client, err := a.Client()
		if err != nil {
			return err
		}
		request.Node, err = namedOrLocalNode(ctx, client, args)
		if err != nil {
			return err
		}
		request.By = a.Sys.User
		if release {
			return a.release(ctx, client, request.Node)
		}
		return a.reserve(ctx, client, request, wait)
	})
	return cmd
}

// namedOrLocalNode returns the first argument, or else the node of the ramd to which the client connects.
func namedOrLocalNode(ctx context.Context, client *api.Client, args []string) (string, error) {
	if len(args) > 0 {
		return args[0], nil
	}
	info, err := api.InfoRoute.Call(ctx, client)
	return info.Node, err
}

// reserveOutput is the JSON output of nodes reserve.
type reserveOutput struct {
	Format    int    `json:"format"`
	Node      string `json:"node"`
	CanGoDown bool   `json:"can_go_down"`
	// Problems are the reasons why the host must not go down.
	Problems state.Reasons `json:"problems,omitempty"`
	// Until is when the reservation expires; zero if none was granted.
	Until time.Time `json:"until,omitzero"`
}

// reserve repeats the request for up to wait, until it is granted. It returns cli.ExitError if the last one is not.
func (a app) reserve(ctx context.Context, client *api.Client, request api.ReserveRequest, wait time.Duration) error {
	var resp api.ReserveResponse
	var err error
	deadline := time.Now().Add(wait)
	clock.Poll(ctx, reserveInterval, func() bool {
		resp, err = api.ReserveRoute.Call(ctx, client, request)
		// The host that goes down meanwhile may be that of the Raft leader.
		mayChange := follow.IsTransient(err) || len(resp.Obstacles) > 0
		return !mayChange || !time.Now().Before(deadline)
	})
	if err != nil {
		return err
	}
	out := reserveOutput{
		Format: cli.OutputFormat, Node: request.Node, CanGoDown: len(resp.Obstacles) == 0,
		Problems: resp.Obstacles, Until: resp.Until,
	}
	if err := a.Show(out, out.text()); err != nil {
		return err
	}
	if !out.CanGoDown {
		return cli.ExitError
	}
	return nil
}

func (o reserveOutput) text() string {
	switch {
	case !o.CanGoDown:
		return fmt.Sprintf("The host of node %s must not go down now:\n%s\n", o.Node, render.Alerts(o.Problems.Messages()))
	case o.Until.IsZero():
		return fmt.Sprintf("The host of node %s could go down now. Nothing was reserved.\n", o.Node)
	}
	return fmt.Sprintf("The host of node %s can go down now. It is reserved until it has rebooted, or until %s.\n",
		o.Node, o.Until.Format(time.RFC3339))
}

func (a app) release(ctx context.Context, client *api.Client, node string) error {
	if err := api.EndReservationRoute.Call(ctx, client, api.EndReservationRequest{Node: node, By: a.Sys.User}); err != nil {
		return err
	}
	return a.Show(reserveOutput{Format: cli.OutputFormat, Node: node}, fmt.Sprintf("Node %s is not reserved.\n", node))
}
