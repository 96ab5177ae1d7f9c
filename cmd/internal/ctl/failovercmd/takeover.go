package failovercmd

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/state"
)

func (a app) takeoverCommand() *cobra.Command {
	var flags follow.Flags
	var request api.TakeoverRequest
	cmd := &cobra.Command{
		Use:   "takeover --site NAME",
		Short: "Make a passive site active after the active site is lost",
		Long: `Continue in a passive site after a disaster. Send the command to a node of that
site. ramctrl first shows which node would be promoted and what would be lost:
every write that has reached neither the site nor the WAL archive.

ram cannot distinguish a lost site from a lost connection. If the old site still
runs, both sites accept writes until they reach each other. Power it off, or cut
it off from all clients, and confirm this with --old-site-stopped. Without that
flag, nothing is changed.

When the old site returns, it stops its primary, keeps the WAL that only it has,
and rejoins as a passive site.

While the active site works, use "ramctrl switchover --site", which loses
nothing.

Ctrl-C stops the progress display but does not cancel the takeover. In a
non-interactive session, --auto-approve is required.`,
		Example: `  ramctrl failover takeover --site west --addr 10.1.0.11
  ramctrl failover takeover --site west --addr 10.1.0.11 --old-site-stopped`,
		Args: cobra.NoArgs,
	}
	flags.Add(cmd)
	cmd.Flags().StringVar(&request.Site, "site", "", "`NAME` of the surviving site (required)")
	cmd.Flags().BoolVar(&request.OldSiteStopped, "old-site-stopped", false, "confirm that the old site accepts no writes")
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, _ []string) error {
		if request.Site == "" {
			return errors.New("name the surviving site with --site")
		}
		return a.takeOver(ctx, request, flags)
	})
	return cmd
}

// takeOver previews a takeover, prompts for confirmation, and starts and follows it.
func (a app) takeOver(ctx context.Context, request api.TakeoverRequest, flags follow.Flags) error {
	client, err := a.Client()
	if err != nil {
		return err
	}
	request.DryRun, request.By = true, a.Sys.User
	resp, err := api.TakeOverRoute.Call(ctx, client, request)
	if err != nil {
		return err
	}
	p := resp.Preview
	if err := a.Print(render.Preflight(p, a.Style())); err != nil {
		return err
	}
	rejected := follow.OperationResult{Outcome: follow.Rejected, Reason: p.Rejections.String(), Plan: p}
	switch {
	case p.Rejected():
		return rejected.Print(a.App, api.Conflictf(p.Rejections[0].Code,
			"the takeover was rejected for the reasons above; nothing was changed"))
	case !request.OldSiteStopped:
		rejected.Reason = "if the old site still runs, both sites would accept writes"
		return rejected.Print(a.App, api.Conflictf(state.CodePrimaryNotFenced, "nothing was changed: %s. Power it off or "+
			"cut it off from all clients, and add --old-site-stopped", rejected.Reason))
	}
	question := fmt.Sprintf("\nMake site %s active, and accept the data loss described above?\nType its name to confirm: ", p.Site)
	if err := a.ConfirmWord(ctx, question, p.Site); err != nil {
		return err
	}
	// Promote the node whose data loss the operator has accepted.
	request.DryRun, request.To = false, p.To
	if resp, err = api.TakeOverRoute.Call(ctx, client, request); err != nil {
		return err
	}
	return follow.Operation{Flags: flags, ID: resp.Operation, Plan: resp.Preview}.Run(ctx, a.App, client)
}
