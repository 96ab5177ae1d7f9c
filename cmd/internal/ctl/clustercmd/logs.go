package clustercmd

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/pg/base/clock"
)

func (a app) logsCommand() *cobra.Command {
	var since days
	var request api.LogsRequest
	var stream bool
	cmd := &cobra.Command{
		Use:   "logs",
		Short: "Show the logs of ramd, PostgreSQL and the pooler",
		Long: `Show the recent logs of ramd, PostgreSQL, its guard and the pooler from all nodes,
merged by time. Requires the admin role, because the server log can contain
statements. The command needs no quorum.

Nodes and log destinations that cannot be read produce a warning, and the exit
code is 1 if no node can. With -o json, each line is one object.`,
		Example: `  ramctrl logs --since 10m
  ramctrl logs --node b --source postgres
  ramctrl logs --follow`,
		Args: cobra.NoArgs,
	}
	flags := cmd.Flags()
	flags.BoolVarP(&stream, "follow", "f", false, "stream new lines until interrupted")
	flags.Var(&since, "since", "show the lines from the last `TIME`, such as 10m or 2d")
	flags.StringVar(&request.Node, "node", "", "show only the logs of this `NODE`")
	flags.StringVar((*string)(&request.Source), "source", "", "show only the log of this `PROGRAM`: ramd, postgres, guard or pooler")
	flags.IntVarP(&request.Limit, "limit", "n", api.DefaultLogLines, "show the last `NUMBER` lines, at most 10000, which --since implies")
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, _ []string) error {
		if err := request.Check(); err != nil {
			return cli.Usagef("%s", err)
		}
		if since > 0 {
			request.Since = time.Now().Add(-time.Duration(since))
			if !flags.Changed("limit") {
				request.Limit = api.MaxLogLines
			}
		}
		return a.logs(ctx, request, stream)
	})
	return cmd
}

func (a app) logs(ctx context.Context, request api.LogsRequest, stream bool) error {
	client, err := a.Client()
	if err != nil {
		return err
	}
	resp, err := client.ReadLogs(ctx, request)
	if err != nil {
		return err
	}
	if err := a.showLogs(resp, nil); err != nil {
		return err
	}
	if stream {
		return a.followLogs(ctx, client, request, resp)
	}
	// The cursor has an entry for each node that has responded.
	if len(resp.Cursor) == 0 {
		return errors.New("no node has returned its logs: read them on the host, beginning with journalctl -u 'ramd@*'")
	}
	return nil
}

// followLogs streams new lines, retrying while the cluster is unavailable.
func (a app) followLogs(ctx context.Context, client *api.Client, request api.LogsRequest, shown api.LogsResponse) error {
	request.Limit = api.MaxLogLines
	for clock.Sleep(ctx, a.Timing.Redraw) {
		request.Cursor = shown.Cursor
		resp, err := client.ReadLogs(ctx, request)
		switch {
		case ctx.Err() != nil:
			return nil
		case follow.IsTransient(err):
			resp = api.LogsResponse{Cursor: shown.Cursor, Unread: []string{"any log, because no ramd responds; retrying"}}
		case err != nil:
			return err
		}
		if err := a.showLogs(resp, shown.Unread); err != nil {
			return err
		}
		shown = resp
	}
	return nil
}

// showLogs prints lines, and warns about the unread logs that are not in reported.
func (a app) showLogs(resp api.LogsResponse, reported []string) error {
	if resp.More {
		a.Warn("Earlier lines are omitted: to see more, use --limit, --node or --source, or read the files on the hosts.")
	}
	if err := showLines(a, resp.Lines, render.Logs(resp.Lines, a.Style())); err != nil {
		return err
	}
	for _, unread := range resp.Unread {
		if !slices.Contains(reported, unread) {
			a.Warn("Warning: could not read %s", unread)
		}
	}
	return nil
}
