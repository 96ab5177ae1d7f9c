package clustercmd

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/names"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/spec"
)

func (a app) notifyCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "notify",
		Short: "Test notification receivers",
	}
	cmd.AddCommand(a.notifyTestCommand())
	return cmd
}

func (a app) notifyTestCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "test [NAME]",
		Short: "Send a test notification",
		Long: `Send a test message to the receiver of the notify block NAME in the current
spec, or to all receivers, and show the responses. Like any notification, the
message is sent by the Raft leader. Requires the operator role.`,
		Example: `  ramctrl tools notify test
  ramctrl tools notify test chat`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: names.CompleteArgs(a.App, 1, names.FromSpec(notifyNames)),
	}
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, args []string) error {
		request := api.TestNotifyRequest{By: a.Sys.User}
		if len(args) > 0 {
			request.Notify = args[0]
		}
		tested, err := api.TestNotifyRoute.Call(ctx, client, request)
		if err != nil {
			return err
		}
		err = a.Show(cli.List("tested", tested), render.NotifyTested(tested, a.Style()))
		for _, t := range tested {
			if !t.Delivered {
				err = errors.Join(err, errors.New("notify "+t.Notify+": "+t.Error))
			}
		}
		return err
	})
	return cmd
}

func notifyNames(c *spec.Cluster) (list []string) {
	for _, n := range c.Notify {
		list = append(list, n.Name)
	}
	return list
}
