package failovercmd

import (
	"context"
	"fmt"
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
	to         string
	acceptLoss bool
	// oldStopped is set if the operator has made sure that the old primary does not run.
	oldStopped bool
	at         string
	cancel     bool
	// when is the time that at names; zero means now.
	when time.Time
}

func (f *failoverFlags) add(cmd *cobra.Command) {
	f.Flags.Add(cmd)
	f.AddApprove(cmd)
	cmd.Flags().StringVar(&f.to, "to", "", "`NODE` that becomes the primary (default: the best one)")
}

func (a app) failoverCommand() *cobra.Command {
	var f failoverFlags
	cmd := &cobra.Command{
		Use:   "failover",
		Short: "Make a standby the primary when the primary has failed",
		Long: `Make a standby the primary, whatever state the present primary is in. The cluster does
this by itself when the primary fails, unless failover.automatic is false in its spec.
Use this command when the primary is unhealthy but not dead, or when an automatic
failover waits.

ramctrl first shows what would happen: which node would become the primary and why,
the WAL position of every standby, and what may be lost. In quorum mode no
acknowledged write is lost, and a failover that would lose one is refused.
--accept-data-loss allows it all the same; ramctrl says beforehand how much would be
lost, as far as that can be known. Together with --accept-data-loss, --to insists on a
node, even on a former primary whose data is the last that is left.

If the old primary does not answer, and too few standbys have disconnected from it, its
PostgreSQL may still accept writes. Then --accept-data-loss is not enough: stop it, or
switch its host off, and confirm that with --old-primary-stopped.

If a failover is already waiting, run this command with --to or --accept-data-loss to
let it finish.

Ctrl-C only stops showing the progress; the cluster continues. Without a terminal,
ramctrl changes nothing unless --auto-approve is given. Exit code 1 also means that
another node became the primary than the one that --to names.`,
		Example: `  ramctrl failover
  ramctrl failover --to c
  ramctrl failover --accept-data-loss`,
		Args: cobra.NoArgs,
	}
	f.add(cmd)
	cmd.Flags().BoolVar(&f.acceptLoss, "accept-data-loss", false, "go ahead even if acknowledged writes may be lost")
	cmd.Flags().BoolVar(&f.oldStopped, "old-primary-stopped", false, "confirm that PostgreSQL of the old primary does not run")
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, _ []string) error {
		return a.changePrimary(ctx, state.KindFailover, f)
	})
	return cmd
}

func (a app) switchoverCommand() *cobra.Command {
	var f failoverFlags
	cmd := &cobra.Command{
		Use:   "switchover",
		Short: "Make a standby the primary while the primary is healthy",
		Long: `Make a standby the primary in a controlled way. The primary writes a checkpoint and
shuts down, so that the standbys receive everything that it wrote. Then one of them is
promoted, and the old primary follows it. Meanwhile, sessions on the old primary end,
and writes fail or wait. No data is lost, except the content of unlogged tables. If no
standby can take over after all, the old primary starts again.

ramctrl first shows what would happen, and what could go wrong: a standby that is far
behind or does not stream, a primary that does not answer, too few standbys. It also
lists what only the primary has, and what therefore does not survive: the content of
unlogged tables, temporary objects, LISTEN, advisory locks and logical replication slots.

--at schedules the switchover, up to a week ahead. 15:04 is the next time at which the
clock of this machine shows 15:04. At that time the cluster checks everything again.
It then begins the switchover, or drops it and records the reason in ramctrl events;
it does not try again. Without --to, it also drops the switchover if the primary has
changed by then. ramctrl status shows the scheduled switchover, another --at replaces
it, and --cancel cancels it.

Ctrl-C only stops showing the progress; the cluster continues. Without a terminal,
ramctrl changes nothing unless --auto-approve is given. Exit code 1 also means that
another node became the primary than the one that --to names, or that the old primary
is the primary again.`,
		Example: `  ramctrl switchover
  ramctrl switchover --to b --auto-approve
  ramctrl switchover --to b --at 03:00
  ramctrl switchover --cancel`,
		Args: cobra.NoArgs,
	}
	f.add(cmd)
	cmd.Flags().StringVar(&f.at, "at", "", "begin at `TIME`, such as 03:00 or 2026-01-31T03:00:00Z (default: now)")
	cmd.Flags().BoolVar(&f.cancel, "cancel", false, "cancel the scheduled switchover")
	for _, other := range []string{"at", "to", "auto-approve", "detach", "timeout"} {
		cmd.MarkFlagsMutuallyExclusive("cancel", other)
	}
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, _ []string) error {
		if f.cancel {
			return a.cancelSwitchover(ctx)
		}
		if f.at != "" {
			var err error
			if f.when, err = a.moment(f.at, time.Now()); err != nil {
				return err
			}
		}
		return a.changePrimary(ctx, state.KindSwitchover, f)
	})
	return cmd
}

// changePrimary shows what a failover or switchover would do, asks for confirmation, begins it
// and follows it.
func (a app) changePrimary(ctx context.Context, cause state.FailoverKind, f failoverFlags) error {
	client, err := a.Client()
	if err != nil {
		return err
	}
	request := api.FailoverRequest{To: f.to, AcceptLoss: f.acceptLoss, OldPrimaryStopped: f.oldStopped, At: f.when, By: a.Sys.User}
	p, err := client.Preflight(ctx, cause, request)
	if err != nil {
		return err
	}
	if err := render.Preflight(a.HumanOut(), p, a.Style()); err != nil {
		return err
	}
	if p.Refused() {
		result := follow.OperationResult{Outcome: follow.Refused, Reason: p.Refusals.String(), Plan: p}
		return result.Print(a.App, fmt.Errorf("the cluster refuses this %s for the reasons above; nothing was changed", cause))
	}
	if err := a.Confirm(ctx, "\n"+render.FailoverQuestion(p, a.Style()), f.AutoApprove); err != nil {
		return err
	}
	if f.when.IsZero() {
		request.Term = &p.Term // the cluster refuses if the primary has changed since
	}
	answer, err := client.Failover(ctx, cause, request)
	if err != nil {
		return err
	}
	if answer.Scheduled != nil {
		return a.tellScheduled(*answer.Scheduled)
	}
	return follow.Operation{Flags: f.Flags, ID: answer.Operation, Plan: p}.Run(ctx, a.App, client)
}
