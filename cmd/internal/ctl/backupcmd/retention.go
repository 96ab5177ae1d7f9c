package backupcmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/cmd/internal/ctl/names"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/pg"
)

func (a app) keepCommand() *cobra.Command {
	var f follow.Flags
	var r api.KeepBackupRequest
	var until string
	var clear bool
	cmd := &cobra.Command{
		Use:   "keep ID",
		Short: "Keep a backup until a date",
		Long: `Keep a backup until a date, regardless of the keep block in the spec. Until
then, neither retention nor "ramctrl backup delete" deletes the backup. The date
is stored in the repository. Run the command again to change the date, or with
--clear to remove it.

This keeps the backup, but not the WAL after it. Once the backup is older than
the point-in-time recovery window, it can be restored only to its end.`,
		Example: `  ramctrl backup keep 20261231T020000Z-nightly --until 2034-01-01
  ramctrl backup keep 20261231T020000Z-nightly --clear`,
		Args:              cli.OneArg,
		ValidArgsFunction: names.CompleteArgs(a.App, 1, names.BackupIDsOrLatest),
	}
	f.Add(cmd)
	cmd.Flags().StringVar(&until, "until", "", "keep the backup until `DATE` or a timestamp (local time unless it has a zone)")
	cmd.Flags().BoolVar(&clear, "clear", false, "let retention apply to the backup again")
	names.AddRepositoryFlag(a.App, cmd, &r.Repository)
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, args []string) (err error) {
		r.Backup, err = names.BackupArg(args)
		if err != nil {
			return err
		}
		if clear == (until != "") {
			return cli.Usagef("specify either --until DATE or --clear")
		}
		if !clear {
			r.Until, err = parseUntil(until, a.Sys.Zone)
			if err != nil {
				return cli.Usagef("--until %s", err)
			}
		}
		r.By = a.Sys.User
		return a.startJob(ctx, f, func(client *api.Client) (api.OperationResponse, error) {
			return api.KeepBackupRoute.Call(ctx, client, r)
		})
	})
	return cmd
}

// parseUntil parses a timestamp or a date. A date means the end of that day. A nil zone is UTC.
func parseUntil(text string, zone *time.Location) (time.Time, error) {
	zone = cmp.Or(zone, time.UTC)
	if day, err := time.ParseInLocation(time.DateOnly, text, zone); err == nil {
		return day.AddDate(0, 0, 1).Add(-time.Second).UTC(), nil
	}
	return pg.ParseTimestamp(text, zone)
}

// keepAttributes are the attributes of a keep block, with the descriptions of their flags.
var keepAttributes = []struct{ name, usage string }{
	{"last", "keep the `N` newest backups"},
	{"days", "keep all backups of the last `N` days"},
	{"daily", "keep the newest backup of each of the last `N` days"},
	{"weekly", "keep the newest backup of each of the last `N` weeks"},
	{"monthly", "keep the newest backup of each of the last `N` months"},
	{"yearly", "keep the newest backup of each of the last `N` years"},
}

func (a app) retentionCommand() *cobra.Command {
	var r api.RetentionRequest
	cmd := &cobra.Command{
		Use:   "retention",
		Short: "Show why each backup is kept, or preview another policy",
		Long: `Show which rules keep each backup, and whether it can be recovered to a point in
time or only to its end.

The flags --last, --days, --daily, --weekly, --monthly and --yearly override the
corresponding attributes of the keep block, and show which backups that policy
would delete. Nothing is changed; to use the policy, edit the spec and apply it.`,
		Example: `  ramctrl backup retention
  ramctrl backup retention --last 3 --weekly 4 --monthly 12`,
		Args: cobra.NoArgs,
	}
	cmd.Flags().StringVar(&r.Schedule, "schedule", "", "show only the backups of this backup `BLOCK`")
	names.CompleteSpecFlag(a.App, cmd, "schedule", names.BackupBlocks)
	for _, attribute := range keepAttributes {
		cmd.Flags().Int(attribute.name, 0, attribute.usage)
	}
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, _ []string) error {
		r.Keep = map[string]int{}
		for _, attribute := range keepAttributes {
			if n, err := cmd.Flags().GetInt(attribute.name); err == nil && cmd.Flags().Changed(attribute.name) {
				r.Keep[attribute.name] = n
			}
		}
		return a.retention(ctx, client, r)
	})
	return cmd
}

func (a app) retention(ctx context.Context, client *api.Client, r api.RetentionRequest) error {
	list, err := api.RetentionRoute.Call(ctx, client, r)
	if err != nil {
		return err
	}
	out := cli.List("backups", list)
	if len(list) == 0 {
		return a.Show(out, explainNoBackups(ctx, client))
	}
	text := render.Retention(list, a.Style())
	// Reasons are the rules that keep a backup. r.Keep has the attributes that the flags override.
	expired := slices.DeleteFunc(slices.Clone(list), func(b api.RetainedBackup) bool { return len(b.Reasons) > 0 })
	if len(r.Keep) > 0 {
		text += fmt.Sprintf("\nThis policy would delete %d of %d backups. Nothing was changed.\n", len(expired), len(list))
	} else if len(expired) > 0 {
		text += fmt.Sprintf("\nRetention is about to delete %d of %d backups.\n", len(expired), len(list))
	}
	return a.Show(out, text)
}
