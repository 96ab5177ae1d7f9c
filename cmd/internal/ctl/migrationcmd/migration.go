// Package migrationcmd implements ramctrl migration.
package migrationcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/cmd/internal/ctl/names"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/feature/migration"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

type app struct{ *cli.App }

// Command returns the migration command with its subcommands.
func Command(of *cli.App) *cobra.Command {
	a := app{of}
	cmd := &cobra.Command{
		Use:   "migration",
		Short: "Show, compare and cut over migrated databases (experimental)",
		Long: `A database block with an origin block migrates that database in from another
PostgreSQL server. The cluster copies it, follows its changes, and keeps
applications out of the copy until a cutover. "ramctrl spec import --migration"
drafts the spec, and removing the origin block ends the migration.

Migrations are experimental: none has run against a real managed service, and any
release may change the origin block and these commands.`,
	}
	cmd.AddCommand(a.statusCommand(), a.compareCommand(), a.cutoverCommand(), a.restartCommand())
	return cmd
}

func (a app) statusCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the stage, the lag and the latest comparison of each migration",
		Long: `Show each database that is migrated in: the side that serves it, the progress of its
copy, its lag, the WAL that it retains, and its latest comparison.`,
		Example: `  ramctrl migration status
  ramctrl migration status -o json`,
		Args: cobra.NoArgs,
	}
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, _ []string) error {
		migrations, err := api.MigrationsRoute.Call(ctx, client)
		switch {
		case err != nil:
			return err
		case a.JSON():
			return a.PrintJSON(cli.List("migrations", migrations))
		case len(migrations) == 0:
			a.Info("No database has an origin block. To draft one, see: ramctrl spec import --help")
			return nil
		}
		return a.Print(render.Migrations(migrations, a.Style()))
	})
	return cmd
}

// withDatabase makes cmd run action with a request for the database in its argument, and returns cmd.
func (a app) withDatabase(cmd *cobra.Command, action func(context.Context, *api.Client, api.MigrationRequest) error) *cobra.Command {
	cmd.Args = cobra.ExactArgs(1)
	cmd.ValidArgsFunction = names.CompleteArgs(a.App, 1, func(ctx context.Context, client *api.Client) (list []string, err error) {
		migrations, err := api.MigrationsRoute.Call(ctx, client)
		for _, m := range migrations {
			list = append(list, m.Database)
		}
		return list, err
	})
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, args []string) error {
		return action(ctx, client, api.MigrationRequest{Database: args[0], By: a.Sys.User})
	})
	return cmd
}

func (a app) compareCommand() *cobra.Command {
	var flags follow.Flags
	cmd := &cobra.Command{
		Use:   "compare DATABASE",
		Short: "Compare all tables of both sides",
		Long: `Compare the digests of all tables on both sides, while the application writes.
This reads every row once. Writers of a large or busy table wait for a few
milliseconds. The exit code is 1 if the sides differ, or if the comparison does
not finish.`,
		Example: `  ramctrl migration compare orders`,
	}
	flags.Add(cmd)
	return a.withDatabase(cmd, func(ctx context.Context, client *api.Client, r api.MigrationRequest) error {
		started, err := api.CompareMigrationRoute.Call(ctx, client, r)
		if err != nil {
			return err
		}
		return a.followStage(ctx, client, started, flags, func(m api.MigrationStatus) (string, bool) {
			// The stage has ended without a new result. Stopped is the reason why the migration no longer replicates,
			// if any.
			if m.Comparison.At.Equal(started.Comparison.At) {
				return cmp.Or(m.Stopped, "the comparison was replaced by other work: see ramctrl migration status"), false
			}
			return migration.Describe(m.Comparison), m.Comparison.Passed()
		})
	})
}

func (a app) restartCommand() *cobra.Command {
	var flags follow.Flags
	cmd := &cobra.Command{
		Use:   "restart DATABASE",
		Short: "Discard the copy, and copy the origin again",
		Long: `Discard the cluster's copy of a database, and copy its origin again. This is the
remedy if the origin's schema has changed, or if the migration has stopped. It is
possible only while the origin serves the database.`,
		Example: `  ramctrl migration restart orders`,
	}
	flags.Add(cmd)
	return a.withDatabase(cmd, func(ctx context.Context, client *api.Client, r api.MigrationRequest) error {
		r.DryRun = true
		m, err := api.RestartMigrationRoute.Call(ctx, client, r)
		if err != nil {
			return err
		}
		err = a.Confirm(ctx, fmt.Sprintf("Discard the copy of database %s, and copy %s again?", m.Database, m.Origin))
		if err != nil {
			return err
		}
		r.DryRun = false
		if m, err = api.RestartMigrationRoute.Call(ctx, client, r); err != nil {
			return err
		}
		return a.followStage(ctx, client, m, flags, func(m api.MigrationStatus) (string, bool) {
			if m.Stage == state.MigrationRemove {
				return "the origin block was removed", false
			}
			return cmp.Or(m.Stopped, "database "+m.Database+" follows its origin"), m.Stopped == ""
		})
	})
}

// stageResult is the JSON output of the commands that follow a stage.
type stageResult struct {
	Format    int                 `json:"format"`
	Outcome   string              `json:"outcome"`
	Reason    string              `json:"reason,omitempty"`
	Migration api.MigrationStatus `json:"migration"`
}

// followStage shows the progress of a migration until it has left the stage of started. judge then describes the
// outcome, and reports whether it is a success.
func (a app) followStage(
	ctx context.Context, client *api.Client, started api.MigrationStatus, flags follow.Flags, judge func(api.MigrationStatus) (string, bool),
) error {
	last := started
	end := follow.Result{Outcome: follow.Detached}
	if !flags.Detach {
		end = a.watchStage(ctx, client, &last, flags.Timeout, judge)
	}
	var failure error
	switch {
	case end.Outcome == follow.Done:
		a.Info("%s.", render.Capital(end.Reason))
	// Detaching is a success only on request. Otherwise the outcome Detached means Ctrl-C.
	case flags.Detach:
		a.Info("The cluster continues. See: ramctrl migration status")
	case end.Outcome == follow.Detached, end.Outcome == follow.TimedOut:
		failure = errors.New("stopped following; the cluster continues. See: ramctrl migration status")
	case end.Outcome == follow.Blocked:
		failure = fmt.Errorf("%s\nThe cluster keeps retrying. See: ramctrl migration status", end.Reason)
	default:
		failure = cmp.Or(end.Err, errors.New(end.Reason))
	}
	return cmp.Or(a.PrintResult(stageResult{cli.OutputFormat, end.Outcome, end.Reason, last}), failure)
}

// watchStage polls for followStage, and keeps the latest state in last.
func (a app) watchStage(
	ctx context.Context, client *api.Client, last *api.MigrationStatus, timeout time.Duration, judge func(api.MigrationStatus) (string, bool),
) follow.Result {
	started, began := *last, time.Now()
	worked := began // the last time without a problem
	view := follow.NewProgress(a.App)
	defer view.End()
	fetch := func(ctx context.Context) ([]api.MigrationStatus, error) { return api.MigrationsRoute.Call(ctx, client) }
	poller := follow.Poller[[]api.MigrationStatus]{View: view, Every: a.Timing.Poll, Timeout: timeout, Fetch: fetch}
	poller.Read = func(now time.Time, migrations []api.MigrationStatus) follow.Result {
		i := slices.IndexFunc(migrations, func(m api.MigrationStatus) bool { return m.Database == started.Database })
		if i < 0 {
			return follow.Result{Outcome: follow.Failed, Reason: "the origin block was removed"}
		}
		*last = migrations[i]
		// A new leader may not have applied the request yet.
		if last.Serial > started.Serial && last.Stage != started.Stage {
			reason, succeeded := judge(*last)
			if !succeeded {
				return follow.Result{Outcome: follow.Failed, Reason: reason}
			}
			return follow.Result{Outcome: follow.Done, Reason: reason}
		}
		if last.Problem == "" {
			worked = now
		} else if now.Sub(worked) > a.Timing.Stuck {
			return follow.Result{Outcome: follow.Blocked, Reason: last.Problem}
		}
		task := render.Task{
			ID: "stage", State: state.StepRunning, IsStep: true, Text: render.MigrationActivity(*last), Elapsed: now.Sub(began),
		}
		view.Update(now, render.Work{Title: "Database " + last.Database, Tasks: []render.Task{task}, Elapsed: task.Elapsed})
		return follow.Result{}
	}
	return poller.Run(ctx)
}

func (a app) cutoverCommand() *cobra.Command {
	var o follow.Operation
	cmd := &cobra.Command{
		Use:   "cutover DATABASE",
		Short: "Move the applications to the cluster, or back to the origin",
		Long: `Compare all tables, gate the side that serves the database, wait until the other
side has all changes, copy the sequences, and open that side. The sessions of
the database are ended. Clients of the poolers wait, and then continue. They must
reconnect if the database has its own types, such as enums.

If anything fails before the cutover is committed, the side that served the
database is opened again. With --to origin, the applications return to the
origin, without loss.`,
		Example: `  ramctrl migration cutover orders
  ramctrl migration cutover orders --skip-comparison
  ramctrl migration cutover orders --to origin`,
	}
	to := cmd.Flags().String("to", string(spec.SideCluster), "the `SIDE` that is to serve the database: cluster or origin")
	skip := cmd.Flags().Bool("skip-comparison", false, "rely on the latest comparison, which must have passed")
	accept := cmd.Flags().Bool("accept-schema", false, "confirm that each change of the schema was made on both sides")
	cmd.MarkFlagsMutuallyExclusive("skip-comparison", "accept-schema")
	o.Add(cmd)
	return a.withDatabase(cmd, func(ctx context.Context, client *api.Client, r api.MigrationRequest) error {
		r.To = spec.Side(*to)
		r.SkipComparison = *skip
		r.AcceptSchema = *accept
		if r.To != spec.SideCluster && r.To != spec.SideOrigin {
			return cli.Usagef("--to must be cluster or origin")
		}
		r.DryRun = true
		m, err := api.CutOverRoute.Call(ctx, client, r)
		if err != nil {
			return err
		}
		a.Info("%s", render.Migrations([]api.MigrationStatus{m}, a.Style()))
		question := fmt.Sprintf("Gate database %s on the %s, and open it on the %s?", m.Database, m.Serving, r.To)
		if err := a.Confirm(ctx, question); err != nil {
			return err
		}
		r.DryRun = false
		if m, err = api.CutOverRoute.Call(ctx, client, r); err != nil {
			return err
		}
		o.ID = m.Operation
		return o.Run(ctx, a.App, client)
	})
}
