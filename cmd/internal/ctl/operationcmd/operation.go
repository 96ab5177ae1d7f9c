// Package operationcmd implements ramctrl operation.
package operationcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/cmd/internal/ctl/names"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/state"
)

type app struct{ *cli.App }

// Command returns the operation command with its subcommands.
func Command(of *cli.App) *cobra.Command {
	a := app{of}
	cmd := &cobra.Command{
		Use:   "operation",
		Short: "List, follow and cancel multi-step operations",
		Long: `An operation is a workflow such as a backup, a restore or an upgrade. It runs in
the cluster, and continues if ramctrl exits or the Raft leader changes. The
cluster keeps the 50 most recently finished operations of each kind.`,
	}
	cmd.AddCommand(a.listCommand(), a.showCommand(), a.followCommand(), a.cancelCommand())
	return cmd
}

func (a app) listCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List running and recent operations",
		Long: `List operations, oldest first. STATE is the current phase of a running
operation, or the outcome of a finished one: done, failed, canceled or
superseded.`,
		Example: `  ramctrl operation list
  ramctrl operation list --kind backup`,
		Args: cobra.NoArgs,
	}
	kind := cmd.Flags().String("kind", "", "show only operations of this `KIND`, such as backup, verify or restore")
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, _ []string) error {
		operations, err := api.OperationsRoute.Call(ctx, client)
		if *kind != "" {
			operations = slices.DeleteFunc(operations, func(op state.Operation) bool { return string(op.Kind) != *kind })
		}
		switch {
		case err != nil:
			return err
		case a.JSON():
			return a.PrintJSON(cli.List("operations", operations))
		case len(operations) == 0 && *kind != "":
			a.Info("No recent operation has the kind %s. To see all kinds, run: ramctrl operation list", *kind)
			return nil
		case len(operations) == 0:
			a.Info("There have been no operations yet. For other activity, such as failovers, see: ramctrl events")
			return nil
		}
		return a.Print(render.Operations(operations, a.Style()))
	})
	return cmd
}

func (a app) showCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "show [ID]",
		Short: "Show the phases and steps of an operation",
		Long: `Show the phases and steps of an operation, and the actions that its current
phase permits. ID defaults to the newest running operation or, if there is none,
the newest finished one.`,
		Example: `  ramctrl operation show
  ramctrl operation show 12 -o json`,
	}
	return a.withID(cmd, newest, func(ctx context.Context, client *api.Client, id uint64) error {
		response, err := api.OperationRoute.Call(ctx, client, id)
		if err != nil {
			return err
		}
		return a.Show(struct {
			Format int `json:"format"`
			api.OperationResponse
		}{cli.OutputFormat, response}, render.Operation(response, a.Style()))
	})
}

func (a app) followCommand() *cobra.Command {
	var o follow.Operation
	cmd := &cobra.Command{
		Use:   "follow [ID]",
		Short: "Follow the progress of an operation",
		Long: `Show the progress of an operation until it finishes. ID defaults to the newest
running operation or, if there is none, the newest finished one.

Ctrl-C stops the progress display but does not cancel the operation. The exit
code is 1 if the operation fails, is canceled or is stuck.`,
		Example: `  ramctrl operation follow
  ramctrl operation follow 12 --timeout 10m`,
	}
	cmd.Flags().DurationVar(&o.Timeout, "timeout",
		0, "stop following after `TIME`, such as 10m, with exit code 1 (0: never)")
	return a.withID(cmd, newest, func(ctx context.Context, client *api.Client, id uint64) error {
		o.ID = id
		return o.Run(ctx, a.App, client)
	})
}

func (a app) cancelCommand() *cobra.Command {
	var o follow.Operation
	cmd := &cobra.Command{
		Use:   "cancel [ID]",
		Short: "Cancel an operation",
		Long: `Cancel an operation, if its current phase permits it, and wait for it to roll
back. ID is required if several operations can be canceled. In a non-interactive
session, --auto-approve is required.`,
		Example: `  ramctrl operation cancel
  ramctrl operation cancel 12 --auto-approve`,
	}
	o.Add(cmd)
	return a.withID(cmd, onlyCancelable, func(ctx context.Context, client *api.Client, id uint64) error {
		o.ID = id
		return o.Cancel(ctx, a.App, client)
	})
}

// withID makes cmd run action on one operation, and returns cmd. The optional argument of cmd is the operation's ID;
// the default is the result of choose.
func (a app) withID(
	cmd *cobra.Command, choose chooser, action func(context.Context, *api.Client, uint64) error,
) *cobra.Command {
	cmd.Args, cmd.ValidArgsFunction = cobra.MaximumNArgs(1), names.CompleteArgs(a.App, 1, names.Operations)
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, args []string) (err error) {
		var id uint64
		if len(args) == 1 {
			if id, err = strconv.ParseUint(args[0], 10, 64); err != nil || id == 0 {
				return cli.Usagef("%q is not the ID of an operation: see ramctrl operation list", args[0])
			}
		}
		client, err := a.Client()
		if err != nil {
			return err
		}
		if id == 0 {
			id, err = defaultID(ctx, client, choose)
			if err != nil {
				return err
			}
		}
		return action(ctx, client, id)
	})
	return cmd
}

// chooser returns the ID of one operation in a list, which is not empty and begins with the oldest.
type chooser func([]state.Operation) (uint64, error)

func defaultID(ctx context.Context, client *api.Client, choose chooser) (uint64, error) {
	operations, err := api.OperationsRoute.Call(ctx, client)
	if err != nil || len(operations) == 0 {
		return 0, cmp.Or(err, errors.New("there have been no operations yet"))
	}
	return choose(operations)
}

// newest chooses the newest operation in progress, or else the newest finished one. Among those in progress, jobs come
// last, because a schedule may start one at any time.
func newest(operations []state.Operation) (uint64, error) {
	var workflow, job uint64
	for _, op := range operations {
		switch {
		case !op.InProgress():
		// A job is a backup task that one node runs in the background; other operations are workflows, such as a
		// restore.
		case op.Job == nil:
			workflow = op.ID
		default:
			job = op.ID
		}
	}
	return cmp.Or(workflow, job, operations[len(operations)-1].ID), nil
}

// onlyCancelable chooses the operation that can be canceled, and returns an error if there are several. If there is
// none, it is like newest, so that the cluster explains why that operation cannot be canceled.
func onlyCancelable(operations []state.Operation) (uint64, error) {
	var id uint64
	var titles []string
	for _, op := range operations {
		if op.InProgress() && op.Phase.Cancel {
			id = op.ID
			titles = append(titles, op.Title())
		}
	}
	switch len(titles) {
	case 0:
		return newest(operations)
	case 1:
		return id, nil
	}
	return 0, fmt.Errorf("%s are in progress: specify the ID of one", strings.Join(titles, " and "))
}
