package clustercmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/render"
)

func (a app) pauseCommand() *cobra.Command {
	var reason string
	cmd := &cobra.Command{
		Use:     "pause",
		Short:   "Suspend automatic failover and reconciliation",
		Long:    render.PauseEffects + "\n\n\"ramctrl status\" shows whether the cluster is paused.",
		Example: `  ramctrl pause --reason "moving the rack"`,
		Args:    cobra.NoArgs,
	}
	cmd.Flags().StringVar(&reason, "reason", "", "`TEXT` to record as the reason for the pause")
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, _ []string) error {
		if err := api.PauseRoute.Call(ctx, client, api.PauseRequest{Reason: reason, By: a.Sys.User}); err != nil {
			return err
		}
		return a.printPause(true, "Paused. The cluster makes no automatic changes until you run: ramctrl resume")
	})
	return cmd
}

func (a app) resumeCommand() *cobra.Command {
	var request api.ResumeRequest
	cmd := &cobra.Command{
		Use:   "resume",
		Short: "Resume a paused cluster",
		Long: `Resume a paused cluster. The cluster then corrects any differences from its
spec; run "ramctrl plan" first to preview them.

If a standby was promoted manually and has commits that the primary lacks, the
cluster stays paused until you select the node to keep with --primary. Commits
that exist only on the other node are lost to the cluster, but remain on that
node's disk.`,
		Example: `  ramctrl plan
  ramctrl resume
  ramctrl resume --primary b`,
		Args: cobra.NoArgs,
	}
	cmd.Flags().StringVar(&request.Primary, "primary", "", "continue with the data of `NODE` after a manual promotion")
	cmd.Flags().BoolVar(&request.OldPrimaryStopped, "old-primary-stopped", false,
		"confirm that PostgreSQL is stopped on the unreachable primary")
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, _ []string) error {
		request.By = a.Sys.User
		if request.Primary == "" {
			return a.resume(ctx, client, request)
		}
		if err := api.ResumeRoute.Call(ctx, client, request); err != nil {
			return err
		}
		return a.printPause(false, fmt.Sprintf("Resumed with the data of node %s. Follow it with: ramctrl status --watch", request.Primary))
	})
	return cmd
}

// resume resumes the cluster with its current primary. It sends the request even if the status shows no pause, because
// a Raft follower may return an outdated status. The status only determines the message.
func (a app) resume(ctx context.Context, client *api.Client, request api.ResumeRequest) error {
	before, statusErr := api.StatusRoute.Call(ctx, client)
	if err := api.ResumeRoute.Call(ctx, client, request); err != nil {
		return err
	}
	message := "Resumed."
	if statusErr == nil && !before.Paused {
		message = "The cluster is not paused."
	}
	switch s := before.Source; {
	case s != nil && s.Override != nil:
		message += "\nA manual change overrides the Git source. To undo it, run: ramctrl source resume"
	case s != nil && s.Suspension != nil:
		message += "\nThe Git source is suspended. To apply commits again, run: ramctrl source resume"
	}
	return a.printPause(false, message)
}

// pauseOutput is the JSON output of pause and resume.
type pauseOutput struct {
	Format int  `json:"format"`
	Paused bool `json:"paused"`
}

func (a app) printPause(paused bool, message string) error {
	return a.Show(pauseOutput{cli.OutputFormat, paused}, message+"\n")
}
