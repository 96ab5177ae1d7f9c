package failovercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/reconcile/operation/majorupgrade"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func (a app) rehearseCommand() *cobra.Command {
	var request api.RehearseRequest
	cmd := &cobra.Command{
		Use:   "rehearse --to VERSION",
		Short: "Check and rehearse a major upgrade, without changing anything",
		Long: `Check that the new version is installed on every host, and upgrade a copy of the
schema on the primary's host while the cluster keeps running. This finds
problems that would make the upgrade fail, and estimates how long the upgrade
would pause writes. It also reads the tables for up to two minutes, to find
indexes and stored values that the new version computes differently.

"ramctrl plan" and "ramctrl apply" do the same for a spec that raises
postgres.version. The exit code is 1 if a problem prevents the upgrade.`,
		Example: `  ramctrl upgrade rehearse --to 18
  ramctrl upgrade rehearse --to 18 --bin-dir /usr/pgsql-18/bin`,
		Args: cobra.NoArgs,
	}
	cmd.Flags().IntVar(&request.Version, "to", 0, "major `VERSION` to upgrade to")
	cmd.Flags().StringVar(&request.BinDir, "bin-dir", "",
		"`DIRECTORY` of the new version's binaries, if it is not the standard one")
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, _ []string) error {
		if request.Version <= 0 {
			return cli.Usagef("name the new major version, as in: ramctrl upgrade rehearse --to 18")
		}
		client, err := a.Client()
		if err != nil {
			return err
		}
		r, err := follow.Rehearsal(ctx, a.App, client, request)
		if err != nil {
			return err
		}
		return a.showRehearsal(r, request.BinDir)
	})
	return cmd
}

func (a app) showRehearsal(r api.RehearseResponse, binDir string) error {
	for _, text := range r.Findings.Warnings {
		a.Info("Warning: %s.", text)
	}
	for _, text := range r.Findings.Problems {
		a.Info("Problem: %s.", text)
	}
	if len(r.Findings.Problems) > 0 {
		return cmp.Or(a.PrintResult(r), fmt.Errorf("the upgrade to PostgreSQL %d would fail for the reasons above", r.To))
	}
	change := fmt.Sprintf("version = %d", r.To)
	if binDir != "" {
		change += fmt.Sprintf(" and bin_dir = %q", binDir)
	}
	verdict := "The rehearsal has passed"
	if len(r.Findings.Warnings) > 0 {
		// A warning may be about data that is wrong afterwards, or that was not checked.
		verdict = "Nothing prevents the upgrade, but read the warnings above"
	}
	a.Info("%s. The upgrade from PostgreSQL %d to %d would pause writes for about %s.\n"+
		"To upgrade, set %s in the postgres block of the spec.",
		verdict, r.From, r.To, spec.Duration(r.Findings.Pause.Round(100*time.Millisecond)), change)
	return a.PrintResult(r)
}

// upgradeAction sets the flags and the action of cmd, and returns cmd. The action sends a dry run and passes the
// response to confirm. It then sends the real request, and follows the operation with the settings in until.
func (a app) upgradeAction(
	cmd *cobra.Command, send func(context.Context, *api.Client, api.UpgradeRequest) (api.UpgradeResponse, error),
	confirm func(ctx context.Context, preview api.UpgradeResponse) error, until follow.Operation,
) *cobra.Command {
	cmd.Args = cobra.NoArgs
	until.Add(cmd)
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, _ []string) error {
		preview, err := send(ctx, client, api.UpgradeRequest{DryRun: true})
		if err != nil {
			return err
		}
		if err := confirm(ctx, preview); err != nil {
			return err
		}
		started, err := send(ctx, client, api.UpgradeRequest{Operation: preview.Operation, By: a.Sys.User})
		if err != nil {
			return err
		}
		until.ID = started.Operation
		if started.Rollback != nil {
			until.Plan = started.Rollback
		}
		return until.Run(ctx, a.App, client)
	})
	return cmd
}

func (a app) finalizeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "finalize",
		Short: "Complete a major upgrade, after which it cannot be rolled back",
		Long: `Upgrade the standby that was kept on the old version, and remove the old data
directories on all nodes. This restores full redundancy, and does not interrupt
writes. Afterwards "ramctrl upgrade rollback" is no longer possible.

The upgrade is finalized automatically when postgres.rollback_window has passed.`,
		Example: "  ramctrl upgrade finalize",
	}
	confirm := func(ctx context.Context, _ api.UpgradeResponse) error {
		return a.Confirm(ctx, "Finalize the upgrade? It can then no longer be rolled back.")
	}
	return a.upgradeAction(cmd, api.FinalizeUpgradeRoute.Call, confirm, follow.Operation{})
}

func (a app) retryCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "retry",
		Short: "Retry a major upgrade after a failed check or a rollback",
		Long: `Repeat the checks and the rehearsal for the version in the spec and, if they
pass, upgrade the cluster. An upgrade that was rolled back is never repeated
without this command.`,
		Example: "  ramctrl upgrade retry",
	}
	confirm := func(ctx context.Context, _ api.UpgradeResponse) error {
		return a.Confirm(ctx, "Start the upgrade again? It pauses writes.")
	}
	return a.upgradeAction(cmd, api.RetryUpgradeRoute.Call, confirm, follow.Operation{})
}

func (a app) acknowledgeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "acknowledge [OBJECT...]",
		Short: "Accept objects that a major upgrade may have left wrong",
		Long: `List the indexes, columns and constraints that may be wrong after a major
upgrade, each with its repair. If you confirm, ram no longer reports or repairs
them. Without a name, this covers all except the indexes that ram is rebuilding.

ram notices most repairs itself. Use this command for the others, such as a
tsvector column that you have computed again.`,
		Example: `  ramctrl upgrade acknowledge
  ramctrl upgrade acknowledge shop.public.articles.words`,
	}
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, objects []string) error {
		preview, err := api.AcknowledgeUpgradeRoute.Call(ctx, client, api.AcknowledgeRequest{DryRun: true, Objects: objects})
		if err != nil {
			return err
		}
		request := api.AcknowledgeRequest{By: a.Sys.User}
		for _, object := range preview.Objects {
			a.Info("- %s.", object.Message)
			request.Objects = append(request.Objects, object.Path)
		}
		if err := a.Confirm(ctx, "Accept these objects as they are?"); err != nil {
			return err
		}
		done, err := api.AcknowledgeUpgradeRoute.Call(ctx, client, request)
		if err != nil {
			return err
		}
		a.Info("Acknowledged %s.", state.Count(len(done.Objects), "object"))
		return a.PrintResult(done)
	})
	return cmd
}

func (a app) rollbackCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "rollback",
		Short: "Return to the old major version, discarding the writes since the upgrade",
		Long: `Promote the standby that was kept on the old version. It has every transaction
from before the upgrade and none from after it, so ALL WRITES ON THE NEW VERSION
ARE DISCARDED. ramctrl first shows when those writes began, and how much WAL
they produced.

The other nodes are cloned from the new primary. Their upgraded data directories
are renamed and kept, so that you can recover the discarded writes from them.
In quorum mode, commits wait until the first clone is complete.

Afterwards, set postgres.version in the spec back to the old version.`,
		Example: "  ramctrl upgrade rollback",
	}
	confirm := func(ctx context.Context, preview api.UpgradeResponse) error {
		if preview.Rollback == nil {
			return errors.New("the cluster did not describe the rollback: nothing was changed")
		}
		a.Info("%s", describeRollback(*preview.Rollback))
		return a.ConfirmWord(ctx, "\nType discard to confirm: ", "discard")
	}
	// A successful rollback ends the upgrade operation with the outcome canceled.
	until := follow.Operation{Want: state.OutcomeCanceled, Verdict: follow.Done}
	stopped := cmd.Flags().Bool("old-primary-stopped", false,
		"confirm that PostgreSQL is stopped on the primary, whose ramd is unreachable")
	send := func(ctx context.Context, client *api.Client, r api.UpgradeRequest) (api.UpgradeResponse, error) {
		r.OldPrimaryStopped = *stopped
		return api.RollBackUpgradeRoute.Call(ctx, client, r)
	}
	return a.upgradeAction(cmd, send, confirm, until)
}

func describeRollback(p majorupgrade.RollbackPlan) string {
	return fmt.Sprintf(`Node %[1]s becomes the primary, with PostgreSQL %[2]d.

  Kept:       every transaction that was committed on PostgreSQL %[2]d
  DISCARDED:  every transaction that was committed on PostgreSQL %[3]d, that is, after the
              write pause that began at %[4]s (%[5]s of WAL so far)

The upgraded data directories on %[6]s are kept under another name; ramctrl status lists them.
These nodes are cloned from node %[1]s, and in quorum mode commits wait until one is ready.`,
		p.Node, p.To, p.From, p.Since.UTC().Format(time.RFC3339), p.WAL.Human(), strings.Join(p.Cloned, ", "))
}
