package backupcmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/cmd/internal/ctl/names"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/pg"
)

type extractFlags struct {
	follow.Flags
	targetFlags
	request         api.ExtractRequest
	file, diskLimit string
}

const extractHelp = `Recover one table, schema or database as it was at a point in time, while the
cluster keeps running. A standby opens the backup in a scratch directory, replays
the WAL, and loads the result into the primary under a new name. Nothing is
overwritten, and a failure leaves no partial result. Without FUSE, the standby
needs space for the whole backup.

A table or schema is loaded as plain tables with their rows, without indexes,
constraints, defaults or grants. A database is loaded with all definitions. This
requires --trust-owners, because code written by the owners of its objects then
runs as a superuser.
With --file, nothing is loaded; ramctrl downloads a dump for pg_restore instead.

Tables and schemas are named in SQL syntax. --database defaults to the only
database in the spec apart from postgres, or else to postgres. The target is
set as for "ramctrl backup restore", and defaults to the present.

ramctrl first shows the estimated download and prompts for confirmation. Ctrl-C
stops the progress display but does not cancel the job. The exit code is 1 if
the job fails.`

func (a app) extractCommand() *cobra.Command {
	var f extractFlags
	cmd := &cobra.Command{
		Use:   "extract",
		Short: "Recover one table, schema or database",
		Long:  extractHelp,
		Example: `  ramctrl backup extract --table public.orders --to-time "2026-11-22 14:05:00"
  ramctrl backup extract --database shop --schema sales --as sales_before --to-point before-migration
  ramctrl backup extract --database shop --file shop.dump --to-backup-end`,
		Args: cobra.NoArgs,
	}
	f.Flags.Add(cmd)
	f.targetFlags.add(cmd)
	flags, r := cmd.Flags(), &f.request
	flags.StringVar(&r.Table, "table", "", "`TABLE` to extract with its partitions, such as public.orders")
	flags.StringVar(&r.Schema, "schema", "", "`SCHEMA` to extract")
	flags.StringVar(&r.Database, "database", "", "`DATABASE` to extract, or the one that contains the table or schema")
	flags.StringVar(&r.As, "as", "", "`NAME` of the new object (default: the original name followed by _restored)")
	flags.StringVar(&f.file, "file", "", "write a dump to the new local file `DUMP` instead of loading the object")
	flags.BoolVar(&r.TrustOwners, "trust-owners", false, "allow loading a whole database, which runs its code as a superuser")
	flags.StringVar(&r.Backup, "backup", "", "`ID` of the backup to use (default: the newest that can reach the target)")
	flags.StringVar(&r.Node, "node", "", "`NODE` to recover on (default: any with enough space, preferably a standby)")
	flags.StringVar(&f.diskLimit, "disk-limit", "", "stop if the scratch directory exceeds `SIZE` (default: half the free space)")
	flags.BoolVar(&r.DryRun, "dry-run", false, "only show the plan and the estimates")
	names.AddRepositoryFlag(a.App, cmd, &r.Repository)
	names.CompleteSpecFlag(a.App, cmd, "node", names.DataNodes)
	names.CompleteFlag(a.App, cmd, "backup", names.BackupIDsOrLatest)
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, _ []string) error {
		if err := a.completeRequest(&f); err != nil {
			return err
		}
		return a.extract(ctx, f)
	})
	return cmd
}

// completeRequest validates the flags, and adds their parsed values to f.request.
func (a app) completeRequest(f *extractFlags) (err error) {
	r := &f.request
	r.Dump, r.By = f.file != "", a.Sys.User
	// Only the error matters here, so any default database will do. The cluster chooses the real one.
	if _, _, err := r.Names(pg.Database); err != nil {
		return cli.Usagef("%s", err)
	}
	r.Target, err = f.target(a.Sys.Zone)
	if err != nil {
		return err
	}
	if f.diskLimit != "" {
		r.DiskLimit, err = pg.ParseBytes(f.diskLimit)
		if err != nil || r.DiskLimit == 0 {
			return cli.Usagef("--disk-limit %q is not a size such as 20GB", f.diskLimit)
		}
	}
	if r.Backup != "" {
		if err := names.CheckBackup(r.Backup); err != nil {
			return err
		}
	}
	if r.Dump {
		return checkNewFile(f.file)
	}
	return nil
}

// extractPlan is the JSON output of a dry run.
type extractPlan struct {
	Format int `json:"format"`
	api.ExtractResponse
}

// extract shows a dry run, prompts for confirmation, and starts and follows the job.
func (a app) extract(ctx context.Context, f extractFlags) error {
	client, err := a.Client()
	if err != nil {
		return err
	}
	r, dry := f.request, f.request
	dry.DryRun = true
	send := func(r api.ExtractRequest) (api.ExtractResponse, error) {
		return follow.AfterPruning(ctx, a.App, client, f.Flags, func() (api.ExtractResponse, error) {
			return api.ExtractRoute.Call(ctx, client, r)
		})
	}
	plan, err := send(dry)
	if err != nil {
		return err
	}
	if err := a.Print(render.Extraction(plan, f.file, a.Style())); err != nil {
		return err
	}
	if r.DryRun {
		return a.PrintResult(extractPlan{cli.OutputFormat, plan})
	}
	if err := a.Confirm(ctx, "\nStart the extraction?"); err != nil {
		return err
	}
	// Use the backup and the node that were confirmed.
	r.Repository = plan.Backup.Repository
	r.Backup = plan.Backup.ID
	r.Node = plan.Job.Node
	if plan, err = send(r); err != nil {
		return err
	}
	o := follow.Operation{Flags: f.Flags, ID: plan.Job.ID, Job: &plan.Job}
	last, end := o.Watch(ctx, a.App, client)
	if r.Dump && end.Outcome == follow.Done {
		return a.download(ctx, client, last, end, f.file)
	}
	if r.Dump && (end.Outcome == follow.Detached || end.Outcome == follow.TimedOut) {
		a.Info("When it is done, run: %s", downloadCommandLine(plan.Job.ID, f.file))
	}
	if err := o.Report(a.App, last, end); err != nil {
		return err
	}
	if hint := renameHint(plan.Job.Extraction.Object, plan.Job.Extraction.As); hint != "" && end.Outcome == follow.Done {
		a.Info("%s", hint)
	}
	return nil
}

// renameHint explains how a database that was loaded under the name as replaces the dropped original. It returns an
// empty string for other objects, and for a database that has its original name.
func renameHint(object, as pg.ObjectName) string {
	if !object.IsDatabase() || as.Database == "" || as == object {
		return ""
	}
	return fmt.Sprintf("If %q was dropped, the copy can take its place: declare database %[1]q with renamed_from = %q, "+
		"and with the role and the line of hba that it had.", object.Database, as.Database)
}

func downloadCommandLine(job uint64, file string) string {
	return fmt.Sprintf("ramctrl backup download %d %s", job, file)
}
