// Package sourcecmd implements ramctrl source, the commands for a cluster that follows a Git source.
package sourcecmd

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
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/gitrepo"
)

type app struct{ *cli.App }

// Commands returns the commands of this package.
func Commands(of *cli.App) []*cobra.Command {
	a := app{of}
	source := &cobra.Command{
		Use:   "source",
		Short: "Manage synchronization with the Git source",
		Long: `If the spec has a source block, the cluster fetches a Git branch and applies its
commits. These commands show the sync status, trigger a fetch, suspend and
resume synchronization, approve commits, and wait for a commit to be applied.`,
		Example: `  ramctrl source status
  ramctrl source suspend --for 4h`,
	}
	source.AddCommand(
		a.statusCommand(), a.syncCommand(), a.suspendCommand(), a.resumeCommand(), a.approveCommand(),
		a.waitCommand(),
	)
	return []*cobra.Command{source}
}

func (a app) statusCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show the sync status and any pending plan",
		Long: `Show the state of the source, the current commit, and the head of the branch. If
the head is not applied, also show the reason and the plan for it.

The state in the JSON output is synced, out_of_sync, awaiting_approval,
awaiting_window, suspended, failed or unreachable.`,
		Example: `  ramctrl source status
  ramctrl source status -o json | jq -r .source.state`,
		Args: cobra.NoArgs,
		RunE: a.DoWithClient(func(ctx context.Context, client *api.Client, _ []string) error { return a.show(ctx, client) }),
	}
}

func (a app) show(ctx context.Context, client *api.Client) error {
	response, err := api.SourceRoute.Call(ctx, client)
	if err != nil {
		return err
	}
	return a.print(response)
}

func (a app) print(response api.SourceResponse) error {
	return a.Show(response, render.Source(response, a.Style()))
}

// showAfterFetch waits for the current fetch and prints the source's state. It returns cli.ExitError if the state is
// failed or unreachable.
func (a app) showAfterFetch(ctx context.Context, client *api.Client) error {
	for {
		response, err := api.SourceRoute.Call(ctx, client)
		if err != nil {
			return err
		}
		if response.Source.Fetching {
			if !clock.Sleep(ctx, a.Timing.FastPoll) {
				return errors.New("interrupted; the fetch continues: see ramctrl source status")
			}
			continue
		}
		if err := a.print(response); err != nil {
			return err
		}
		if s := response.Source.State; s == gitsync.Failed || s == gitsync.Unreachable {
			return cli.ExitError
		}
		return nil
	}
}

func (a app) syncCommand() *cobra.Command {
	var retry bool
	cmd := &cobra.Command{
		Use:   "sync",
		Short: "Fetch the source now",
		Long: `Fetch the source now and show the result. This does not wait for the rollout;
use "ramctrl source wait" for that. It does not end a suspension or undo a
manual change of the spec; use "ramctrl source resume" for that.

The exit code is 1 if the state is failed or unreachable.`,
		Example: `  git push && ramctrl source sync
  ramctrl source sync --retry`,
		Args: cobra.NoArgs,
	}
	cmd.Flags().BoolVar(&retry, "retry", false, "retry a failed commit after fixing the cause on the hosts")
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, _ []string) error {
		if err := api.SyncSourceRoute.Call(ctx, client, api.SyncSourceRequest{
			Retry: retry, By: a.Sys.User,
		}); err != nil {
			return err
		}
		return a.showAfterFetch(ctx, client)
	})
	return cmd
}

func (a app) suspendCommand() *cobra.Command {
	var duration time.Duration
	var reason string
	cmd := &cobra.Command{
		Use:   "suspend",
		Short: "Stop applying new commits",
		Long: `Stop applying new commits until "ramctrl source resume", or for a limited time.
Failover, drift repair and a rollout in progress continue; use "ramctrl pause"
to stop those too.`,
		Example: `  ramctrl source suspend --for 4h --reason "incident 4711"`,
		Args:    cobra.NoArgs,
	}
	cmd.Flags().DurationVar(&duration, "for", 0, "suspend for this `DURATION`, such as 4h (default: until ramctrl source resume)")
	cmd.Flags().StringVar(&reason, "reason", "", "`TEXT` to show in the status as the reason")
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, _ []string) error {
		if cmd.Flags().Changed("for") && duration <= 0 {
			return cli.Usagef("invalid --for %s: must be a positive duration, such as 4h", duration)
		}
		if err := api.SuspendSourceRoute.Call(ctx, client, api.SuspendSourceRequest{
			For: spec.Duration(duration), Reason: reason, By: a.Sys.User,
		}); err != nil {
			return err
		}
		return a.show(ctx, client)
	})
	return cmd
}

func (a app) resumeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "resume",
		Short: "Resume applying commits and clear any override",
		Long: `Clear any suspension or override, and apply the head of the branch. The usual
approval rules apply.

An override is a spec change that did not come from Git, such as one made by
"ramctrl apply". Clearing it reverts that change and requires the admin role,
and the command first shows the plan and prompts for confirmation.`,
		Example: `  ramctrl source resume
  ramctrl source resume --auto-approve`,
		Args: cobra.NoArgs,
	}
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, _ []string) error {
		response, err := api.SourceRoute.Call(ctx, client)
		if err != nil {
			return err
		}
		if o := response.Source.Override; o != nil {
			question := fmt.Sprintf("This undoes the manual change of revision %d. Resume the source?", o.Revision)
			if err := a.confirm(ctx, client, response, question); err != nil {
				return err
			}
		}
		if err := api.ResumeSourceRoute.Call(ctx, client, api.ResumeSourceRequest{By: a.Sys.User}); err != nil {
			return err
		}
		return a.showAfterFetch(ctx, client)
	})
	return cmd
}

// confirm shows the state of the source with its pending plan, and prompts for confirmation of an action that needs
// the role admin. With a lower role it does neither, so that the server rejects the action and records the attempt.
func (a app) confirm(ctx context.Context, client *api.Client, response api.SourceResponse, question string) error {
	// An older ramd reports no role.
	if o, err := client.Overview(ctx, 0); err == nil && o.Role != "" && !o.Role.Includes(api.Admin) {
		return nil
	}
	if err := a.Print(render.Source(response, a.Style())); err != nil {
		return err
	}
	a.Info("")
	return a.Confirm(ctx, question)
}

func (a app) approveCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "approve COMMIT",
		Short: "Approve a pending commit",
		Long: `Show the plan of the commit that awaits approval, prompt for confirmation, and
approve it. The approval covers only that commit and the effects shown. A newer
commit or an additional effect requires a new approval.

COMMIT is a commit ID, or a revision of the local clone such as HEAD.`,
		Example: `  ramctrl source approve 3f9c2a1
  ramctrl source approve 3f9c2a1 --auto-approve`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return errors.New("COMMIT is missing: ramctrl source status shows the commit that awaits approval")
			}
			return cli.OneArg(cmd, args)
		},
	}
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, args []string) error {
		commit, err := a.commitID(ctx, args[0])
		if err != nil {
			return err
		}
		response, err := api.SourceRoute.Call(ctx, client)
		if err != nil {
			return err
		}
		s := response.Source
		switch {
		// Effects are those for which the head of the branch awaits approval.
		case len(s.Effects) == 0:
			return fmt.Errorf("no commit awaits approval: the state of the source is %s; see ramctrl source status",
				render.SourceState(s.State))
		case !gitsync.HasPrefix(s.Head, commit):
			return fmt.Errorf("commit %s awaits approval, not %s; review it with ramctrl source status", s.HeadInfo.Short(), commit)
		}
		question := fmt.Sprintf("Approve commit %s?", s.HeadInfo.Short())
		if err := a.confirm(ctx, client, response, question); err != nil {
			return err
		}
		// The audit log gets the full ID, even if the operator has abbreviated it.
		request := api.ApproveCommitRequest{Commit: s.Head, Effects: s.Effects, By: a.Sys.User}
		if err := api.ApproveCommitRoute.Call(ctx, client, request); err != nil {
			return err
		}
		return a.showAfterFetch(ctx, client)
	})
	return cmd
}

// commitID returns text if it is a commit ID, which may be abbreviated. Otherwise it resolves text as a revision of the
// Git repository in the working directory.
func (a app) commitID(ctx context.Context, text string) (string, error) {
	if id := strings.ToLower(text); gitsync.ValidID(id) {
		return id, nil
	}
	const remedy = "use at least seven hexadecimal digits, or a revision such as HEAD in a clone"
	repo, _, err := gitrepo.OpenLocal(ctx, cmp.Or(a.Sys.WorkDir, "."))
	if err != nil {
		return "", cli.Usagef("%q is not a commit ID: %s (%v)", text, remedy, err)
	}
	commit, err := repo.Resolve(ctx, text)
	if errors.Is(err, gitrepo.ErrNotFound) {
		return "", cli.Usagef("%q is not a commit ID or a revision of this clone: %s", text, remedy)
	}
	return commit.ID, err
}
