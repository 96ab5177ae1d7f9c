package clustercmd

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/render"
)

// topOutput is the JSON output of sessions top.
type topOutput struct {
	Format int `json:"format"`
	api.TopStatements
}

func (a app) topStatementsCommand() *cobra.Command {
	var request api.StatementsRequest
	cmd := &cobra.Command{
		Use:   "top",
		Short: "Show the statements that have taken the most time",
		Long: `Rank the statements of the primary by their total time, with their calls and
their mean. The figures come from pg_stat_statements. Without that extension,
the command shows how to add it, and the exit code is 1.

The totals cover the time since the statistics were reset, which can hide a recent
change. With --watch, they cover only the next seconds, and each mean is compared
with the earlier one. Only the admin role sees literals and comments.`,
		Example: `  ramctrl sessions top
  ramctrl sessions top --watch 5s
  ramctrl sessions top --node b -o json`,
	}
	cmd.Flags().StringVar(&request.Node, "node", "", "show the statements of this `NODE` instead of the primary's")
	cmd.Flags().IntVar(&request.Limit, "limit", 20, "show at most `N` statements")
	cmd.Flags().DurationVar(&request.Watch, "watch", 0, "count only the statements that end in the next `TIME`, up to 10s")
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, _ []string) error {
		if err := checkListed(request.Limit); err != nil {
			return err
		}
		if request.Watch != 0 && (request.Watch < time.Second || request.Watch > api.MaxWatch) {
			return cli.Usagef("--watch must be from 1s to %s", api.MaxWatch)
		}
		top, err := client.TopStatements(ctx, request)
		if err != nil {
			return err
		}
		if err := a.Show(topOutput{cli.OutputFormat, top}, render.TopStatements(top, a.Style())); err != nil {
			return err
		}
		if top.State != api.StatementsOK {
			return errors.New("the top statements need the extension pg_stat_statements")
		}
		return nil
	})
	return cmd
}

func checkListed(limit int) error {
	if limit < 1 || limit > api.MaxListed {
		return cli.Usagef("--limit must be from 1 to %d", api.MaxListed)
	}
	return nil
}

// spaceOutput is the JSON output of nodes space.
type spaceOutput struct {
	Format int       `json:"format"`
	Disks  api.Disks `json:"disks"`
	// Sizes is omitted if they could not be read.
	Sizes *api.Sizes `json:"sizes,omitempty"`
}

func (a app) spaceCommand() *cobra.Command {
	var request api.SizesRequest
	cmd := &cobra.Command{
		Use:   "space",
		Short: "Show the free space, what retains WAL, and the largest tables",
		Long: `Show the free space of each node, the replication slots and the archiving that
retain its WAL, and the databases of the primary with their largest tables.

The measurement locks no table. If it times out, the output states what is
incomplete. The exit code is 1 if the databases could not be measured.`,
		Example: `  ramctrl nodes space
  ramctrl nodes space --database shop --limit 50
  ramctrl nodes space -o json | jq '.sizes.databases[0].tables'`,
	}
	cmd.Flags().StringVar(&request.Node, "node", "", "measure the databases of this `NODE` instead of the primary's")
	cmd.Flags().StringVar(&request.Database, "database", "", "measure only the database with this `NAME`")
	cmd.Flags().IntVar(&request.Limit, "limit", 10, "show at most `N` tables of each database")
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, _ []string) error {
		if err := checkListed(request.Limit); err != nil {
			return err
		}
		disks, err := api.DisksRoute.Call(ctx, client)
		if err != nil {
			return err
		}
		for _, node := range slices.Sorted(maps.Keys(disks.Missing)) {
			a.Warn("Warning: could not read the disks of node %s: %s", node, disks.Missing[node])
		}
		output := spaceOutput{Format: cli.OutputFormat, Disks: disks}
		text := render.Disks(disks, a.Style())
		// A full disk may have stopped the server, and the free space matters most then.
		sizes, sizesErr := client.Sizes(ctx, request)
		if sizesErr == nil {
			output.Sizes = &sizes
			text += "\n" + render.Sizes(sizes, a.Style())
		}
		if err := a.Show(output, text); err != nil {
			return err
		}
		return sizesErr
	})
	return cmd
}
