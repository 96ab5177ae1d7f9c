package failovercmd

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/state"
)

// failoverFlags are the flags of failover and of switchover.
type failoverFlags struct {
	follow.Flags
	to, site   string
	acceptLoss bool
	// oldStopped is set if the operator confirms that the old primary is stopped.
	oldStopped bool
	force      bool
	at         string
	cancel     bool
	// when is the parsed value of at. Zero means now.
	when time.Time
}

func (f *failoverFlags) add(cmd *cobra.Command) {
	f.Flags.Add(cmd)
	cmd.Flags().StringVar(&f.to, "to", "", "`NODE` to promote (default: the best candidate)")
	cmd.Flags().StringVar(&f.site, "site", "", "make the passive site `NAME` the active one")
}

func (a app) failoverCommand() *cobra.Command {
	var f failoverFlags
	cmd := &cobra.Command{
		Use:   "failover",
		Short: "Promote a standby when the primary has failed, or explain a failover",
		Long: `Promote a standby regardless of the state of the current primary. The cluster
fails over automatically unless failover.automatic is false in the spec. Use
this command when the primary is running but unhealthy, or when an automatic
failover is blocked.

ramctrl first shows which node would be promoted and why, the WAL position of
each standby, and what data may be lost. In quorum mode, a failover that would
lose an acknowledged write is rejected. --accept-data-loss overrides this, and
ramctrl shows the expected loss where it can be determined. Combined with
--accept-data-loss, --to forces the choice of node, even an old primary that
holds the only remaining data.

If the old primary is unreachable and too few standbys have disconnected from
it, it may still accept writes. In that case --accept-data-loss is not
sufficient: stop PostgreSQL or power off the host, and confirm this with
--old-primary-stopped.

The node is chosen after the standbys have reported their final WAL positions,
so it may differ from the one shown.

--site promotes a node of a passive site. If the voters of the active site are
lost too, use "ramctrl failover takeover".

To unblock a failover that is already waiting, run this command with --to or
--accept-data-loss.

Ctrl-C stops the progress display but does not cancel the failover. In a
non-interactive session, --auto-approve is required. The exit code is 1 on
error, or if the promoted node is not the one given with --to.`,
		Example: `  ramctrl failover
  ramctrl failover --to c
  ramctrl failover --accept-data-loss`,
		Args: cobra.NoArgs,
	}
	f.add(cmd)
	cmd.Flags().BoolVar(&f.acceptLoss, "accept-data-loss", false, "proceed even if acknowledged writes may be lost")
	cmd.Flags().BoolVar(&f.oldStopped, "old-primary-stopped", false, "confirm that PostgreSQL is stopped on the old primary")
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, _ []string) error {
		return a.changePrimary(ctx, state.KindFailover, f)
	})
	return cmd
}

const switchoverHelp = `Perform a planned change of primary. The primary runs a checkpoint and shuts
down, so that the standbys receive all of its WAL. One standby is then promoted,
and the old primary rejoins as a standby. Sessions on the old primary are
closed, and writes fail or wait until the switchover completes. No data is lost,
except the contents of unlogged tables. If no standby can be promoted, the old
primary is started again.

ramctrl first shows the plan and its risks, such as a lagging or disconnected
standby, an unreachable primary, or too few standbys. It also lists the state
that is not replicated and will be lost: unlogged table contents, temporary
objects, LISTEN registrations and advisory locks.
Confirming the prompt requests the node that is shown, as --to does. With
--auto-approve or --at, and without --to, the best standby is chosen after the
shutdown, and may differ from the one shown.

A switchover to an unfit node, whose host has another version of a collation or
lacks a locale or a library, is rejected. So is one to a node that lacks what a
primary needs, such as ports that the other nodes can connect to. --force with
--to overrides this, for example in an upgrade of the operating system.

--site promotes a node of a passive site, and then moves the votes there. The
old site becomes passive, and no node is cloned.

--at schedules the switchover up to a week ahead. A time such as 15:04 means its
next occurrence in local time. At that time the cluster repeats its checks. If
they fail, it drops the switchover without retrying and records the reason in
"ramctrl events". Without --to, it also drops the switchover if the primary has
changed. "ramctrl status" shows the scheduled switchover; use --at again to
replace it, or --cancel to cancel it.

Ctrl-C stops the progress display but does not cancel the switchover. In a
non-interactive session, --auto-approve is required. The exit code is 1 on
error, if the promoted node is not the one given with --to, or if the old
primary resumes its role.`

func (a app) switchoverCommand() *cobra.Command {
	var f failoverFlags
	cmd := &cobra.Command{
		Use:   "switchover",
		Short: "Switch the primary role to a standby without data loss",
		Long:  switchoverHelp,
		Example: `  ramctrl switchover
  ramctrl switchover --to b --auto-approve
  ramctrl switchover --to b --at 03:00
  ramctrl switchover --site west
  ramctrl switchover --cancel`,
		Args: cobra.NoArgs,
	}
	f.add(cmd)
	cmd.Flags().StringVar(&f.at, "at", "", "schedule for `TIME`, such as 03:00 or 2026-01-31T03:00:00Z (default: now)")
	cmd.Flags().BoolVar(&f.cancel, "cancel", false, "cancel the scheduled switchover")
	cmd.Flags().BoolVar(&f.force, "force", false, "promote the node given with --to even if it is unfit")
	cmd.MarkFlagsMutuallyExclusive("force", "at")
	cmd.MarkFlagsMutuallyExclusive("site", "at")
	for _, other := range []string{"at", "to", "site", "force", "detach", "timeout"} {
		cmd.MarkFlagsMutuallyExclusive("cancel", other)
	}
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, _ []string) error {
		return a.switchOver(ctx, f)
	})
	return cmd
}

// switchOver begins, schedules or cancels a switchover.
func (a app) switchOver(ctx context.Context, f failoverFlags) error {
	if f.cancel {
		return a.cancelSwitchover(ctx)
	}
	if f.force && f.to == "" {
		return errors.New("--force applies to one node: name it with --to")
	}
	if f.at != "" {
		var err error
		f.when, err = a.parseTime(f.at, time.Now())
		if err != nil {
			return err
		}
	}
	return a.changePrimary(ctx, state.KindSwitchover, f)
}

// changePrimary previews a failover or switchover, prompts for confirmation, and starts and follows it. If f.when is
// set, it only schedules the switchover.
func (a app) changePrimary(ctx context.Context, cause state.FailoverKind, f failoverFlags) error {
	client, err := a.Client()
	if err != nil {
		return err
	}
	request := api.FailoverRequest{
		To: f.to, Site: f.site, AcceptLoss: f.acceptLoss, OldPrimaryStopped: f.oldStopped, Force: f.force,
		At: f.when, By: a.Sys.User,
	}
	p, err := client.Preflight(ctx, cause, request)
	if err != nil {
		return err
	}
	if err := a.Print(render.Preflight(p, a.Style())); err != nil {
		return err
	}
	if p.Rejected() {
		result := follow.OperationResult{Outcome: follow.Rejected, Reason: p.Rejections.String(), Plan: p}
		return result.Print(a.App, api.Conflictf(p.Rejections[0].Code,
			"the cluster rejected this %s for the reasons above; nothing was changed", cause))
	}
	if err := a.Confirm(ctx, "\n"+render.FailoverQuestion(p, a.Style())); err != nil {
		return err
	}
	if f.when.IsZero() {
		request.Term = &p.Term // the request is rejected if the primary has changed since the preview
		if cause == state.KindSwitchover && !a.AutoApprove {
			// The operator has confirmed this node. Without a target, the cluster would choose again after the shutdown.
			request.To = cmp.Or(request.To, p.To)
		}
	}
	resp, err := client.Failover(ctx, cause, request)
	if err != nil {
		return err
	}
	if resp.Scheduled != nil {
		return a.printScheduled(*resp.Scheduled)
	}
	return follow.Operation{Flags: f.Flags, ID: resp.Operation, Plan: p}.Run(ctx, a.App, client)
}
