package clustercmd

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/pg/base/clock"
)

// maxAuditEntries is the maximum number of entries that ramd returns.
const maxAuditEntries = 5000

func (a app) auditCommand() *cobra.Command {
	var since days
	var request api.AuditRequest
	var stream bool
	cmd := &cobra.Command{
		Use:   "audit",
		Short: "Show the audit log",
		Long: `Show the merged audit logs of all nodes, oldest first. Each entry records a
request for a change or a secret, including rejected requests, with its caller,
source address and result. The caller is the token name (see
"ramctrl secrets token"), followed in parentheses by the unverified user name
sent by ramctrl. Requires the admin role.

Each node logs the requests that it handles to audit.log in its --data-dir.
Files rotated by logrotate are included. Unreachable nodes produce a warning.

With -o json, each entry is printed on its own line.`,
		Example: `  ramctrl events audit --since 1h
  ramctrl events audit --follow
  ramctrl events audit --node b --limit 1000
  ramctrl events audit --since 7d -n 5000 -o json | jq -r 'select(.who == "ann") | .action'`,
		Args: cobra.NoArgs,
	}
	cmd.Flags().BoolVarP(&stream, "follow", "f", false, "stream new entries until interrupted")
	cmd.Flags().Var(&since, "since", "show only entries from the last `TIME`, such as 1h or 7d")
	cmd.Flags().StringVar(&request.Node, "node", "", "show only the log of this `NODE`")
	cmd.Flags().IntVarP(&request.Limit, "limit", "n", 100, "show the last `NUMBER` entries (at most 5000)")
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, _ []string) error {
		if request.Limit < 1 {
			return cli.Usagef("invalid --limit %d: must be at least 1", request.Limit)
		}
		if since > 0 {
			request.Since = time.Now().Add(-time.Duration(since))
		}
		return a.audit(ctx, request, stream)
	})
	return cmd
}

func (a app) audit(ctx context.Context, request api.AuditRequest, stream bool) error {
	client, err := a.Client()
	if err != nil {
		return err
	}
	resp, err := client.AuditLog(ctx, request)
	if err != nil {
		return err
	}
	if resp.More {
		a.Warn("There are older entries: increase --limit to see them.")
	}
	if err := a.showAudit(resp.Entries, false); err != nil {
		return err
	}
	a.warnMissing(resp.Missing, nil)
	if !stream {
		return nil
	}
	return a.followAudit(ctx, client, request, resp)
}

// followAudit streams new entries, retrying while the cluster is unavailable.
func (a app) followAudit(ctx context.Context, client *api.Client, request api.AuditRequest, shown api.AuditResponse) error {
	// Each node has its own log, so Latest and After hold the time of the last entry by node.
	request.Limit, request.After = maxAuditEntries, shown.Latest
	for {
		clock.Sleep(ctx, a.Timing.Redraw)
		resp, err := client.AuditLog(ctx, request)
		switch {
		case ctx.Err() != nil:
			return nil
		case follow.IsTransient(err):
			continue
		case err != nil:
			return err
		}
		if err := a.showAudit(resp.Entries, true); err != nil {
			return err
		}
		a.warnMissing(resp.Missing, shown.Missing)
		request.After, shown = resp.Latest, resp
	}
}

// showAudit prints entries. If more is set, they continue an earlier table.
func (a app) showAudit(entries []api.AuditEntry, more bool) error {
	return showLines(a, entries, render.Audit(entries, more, a.Style()))
}

// warnMissing warns about each node whose log could not be read. It skips the nodes in known, which were already
// reported.
func (a app) warnMissing(missing, known map[string]string) {
	for _, node := range slices.Sorted(maps.Keys(missing)) {
		if _, ok := known[node]; !ok {
			a.Warn("Warning: the entries of node %s are missing: %s", node, missing[node])
		}
	}
}
