package failovercmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
)

func (a app) upgradeCommand() *cobra.Command {
	var minor, now bool
	var f follow.Flags
	cmd := &cobra.Command{
		Use:   "upgrade",
		Short: "Upgrade to a minor release, or manage a major upgrade",
		Long: `A major upgrade begins when a spec with a higher postgres.version is applied.
The subcommands rehearse it beforehand, and finalize or roll it back afterwards.

With --minor, restart every server whose running binaries or libraries differ
from those installed on its host. Install the packages on all hosts first, which
does not restart anything. "ramctrl status" shows which servers need a restart.

The standbys restart one at a time, and each must be healthy before the next
restarts. The cluster then switches over, and the old primary rejoins as a
standby with the new binaries. Pooled clients see a short delay but no error;
direct connections to the old primary are closed. A single-server cluster
restarts in place.

If the spec has maintenance windows, the restarts and the switchover wait for
the next one, and ramctrl exits with 0. --now skips the wait, even for an
upgrade that is already waiting.

ramctrl first shows the plan. The upgrade runs in the cluster and continues if
ramctrl exits; see "ramctrl operation". If an upgrade is already in progress,
this command follows it. In a non-interactive session, --auto-approve is
required.`,
		Example: `  ramctrl upgrade --minor
  ramctrl upgrade rehearse --to 18
  ramctrl upgrade finalize`,
	}
	cmd.Flags().BoolVar(&minor, "minor", false, "upgrade to the installed minor release of the same major version")
	cmd.Flags().BoolVar(&now, "now", false, "do not wait for a maintenance window")
	f.Add(cmd)
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, _ []string) error {
		if !minor {
			return cli.Usagef("use ramctrl upgrade --minor or, for a major upgrade, raise postgres.version in the spec")
		}
		return a.upgradeMinor(ctx, f, now)
	})
	cmd.AddCommand(a.rehearseCommand(), a.finalizeCommand(), a.rollbackCommand(), a.retryCommand(), a.acknowledgeCommand())
	return cmd
}

// upgradeMinor shows the plan of a minor upgrade, prompts for confirmation, and starts and follows the upgrade. If an
// upgrade is already in progress, it follows that one instead. now exempts either from maintenance windows.
func (a app) upgradeMinor(ctx context.Context, f follow.Flags, now bool) error {
	client, err := a.Client()
	if err != nil {
		return err
	}
	preview, err := a.previewUpgrade(ctx, client)
	if err != nil {
		return err
	}
	if preview.Operation != 0 {
		if now {
			if err := a.expediteUpgrade(ctx, client, preview.Operation, f); err != nil {
				return err
			}
		}
		return follow.Operation{Flags: f, ID: preview.Operation}.Run(ctx, a.App, client)
	}
	current, err := api.StatusRoute.Call(ctx, client)
	if err != nil {
		return err
	}
	if err := a.Print(render.MinorUpgrade(current, preview.Plan, preview.Preflight, a.Style())); err != nil {
		return err
	}
	switch plan := preview.Plan; {
	case len(plan.Rejections) > 0:
		result := follow.OperationResult{Outcome: follow.Rejected, Reason: plan.Rejections.String(), Plan: preview}
		return result.Print(a.App, api.Conflictf(plan.Rejections[0].Code,
			"the upgrade cannot begin for the reasons above; nothing was changed"))
	case plan.Empty():
		a.Info("\nNothing to do: every server runs the installed version.")
		return follow.OperationResult{Outcome: follow.Nothing, Plan: preview}.Print(a.App, nil)
	}
	question := "\nUpgrade now?"
	if preview.Window != nil && !now {
		question = fmt.Sprintf("\nThe upgrade waits for %s. Schedule it?", preview.Window)
	}
	if err := a.Confirm(ctx, question); err != nil {
		return err
	}
	// With Confirmed, the request fails if the plan has changed since the preview.
	started, err := api.UpgradeMinorRoute.Call(ctx, client, api.MinorUpgradeRequest{
		Confirmed: &preview.Plan, Now: now, By: a.Sys.User,
	})
	if err != nil {
		return err
	}
	return follow.Operation{Flags: f, ID: started.Operation, Plan: preview}.Run(ctx, a.App, client)
}

// expediteUpgrade exempts the upgrade in progress from maintenance windows.
func (a app) expediteUpgrade(ctx context.Context, client *api.Client, id uint64, f follow.Flags) error {
	if err := a.Confirm(ctx, fmt.Sprintf("Continue operation %d outside of maintenance windows?", id)); err != nil {
		return err
	}
	_, err := api.UpgradeMinorRoute.Call(ctx, client, api.MinorUpgradeRequest{Now: true, By: a.Sys.User})
	return err
}

// comparisonDelay is the time that the leader needs to detect newly installed packages.
const comparisonDelay = pg.CompareProgramsInterval + 2*time.Second

// previewUpgrade repeats a dry run until an upgrade is in progress, or the plan is neither empty nor rejected. After
// comparisonDelay it returns the latest plan in any case.
func (a app) previewUpgrade(ctx context.Context, client *api.Client) (api.MinorUpgradeResponse, error) {
	deadline := time.Now().Add(comparisonDelay)
	for first := true; ; first = false {
		r, err := api.UpgradeMinorRoute.Call(ctx, client, api.MinorUpgradeRequest{DryRun: true})
		if err != nil {
			return r, err
		}
		inProgress := r.Operation != 0
		canStart := !r.Plan.Empty() && len(r.Plan.Rejections) == 0
		if inProgress || canStart || time.Now().After(deadline) {
			return r, nil
		}
		if first {
			a.Info("Waiting up to %s for every node to check its installed files.", render.Elapsed(comparisonDelay))
		}
		if !clock.Sleep(ctx, time.Second) {
			return r, errors.New("interrupted: nothing was changed")
		}
	}
}
