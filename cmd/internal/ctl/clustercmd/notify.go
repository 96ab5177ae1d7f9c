package clustercmd

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/names"
	"github.com/ramhq/ram/cmd/internal/render"
)

func (a app) notifyCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "notify",
		Short: "Test notification receivers",
		Args:  cobra.NoArgs,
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
		Example: `  ramctrl notify test
  ramctrl notify test chat`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: names.CompleteArgs(a.App, 1, notifyNames),
	}
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, args []string) error {
		client, err := a.Client()
		if err != nil {
			return err
		}
		request := api.TestNotifyRequest{By: a.Sys.User}
		if len(args) > 0 {
			request.Notify = args[0]
		}
		tested, err := client.TestNotify(ctx, request)
		if err != nil {
			return err
		}
		if a.JSON() {
			err = a.PrintJSON(notifyTestOutput{cli.OutputFormat, tested})
		} else {
			err = render.NotifyTested(a.Sys.Stdout, tested, a.Style())
		}
		for _, t := range tested {
			if !t.Delivered {
				err = errors.Join(err, errors.New("notify "+t.Notify+": "+t.Error))
			}
		}
		return err
	})
	return cmd
}

// notifyTestOutput is the JSON output of notify test.
type notifyTestOutput struct {
	Format int                    `json:"format"`
	Tested []api.NotifyTestResult `json:"tested"`
}

func notifyNames(ctx context.Context, client *api.Client) (list []string, err error) {
	resp, err := client.Spec(ctx)
	if err != nil || resp.Spec == nil {
		return nil, err
	}
	for _, n := range resp.Spec.Notify {
		list = append(list, n.Name)
	}
	return list, nil
}
