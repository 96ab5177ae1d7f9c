package sourcecmd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func (a app) waitCommand() *cobra.Command {
	var commit string
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:   "wait --commit COMMIT",
		Short: "Wait until a commit is applied on all nodes",
		Long: `Wait until a commit from the Git source, or one of its descendants, is applied
on all nodes. The command keeps waiting while the commit awaits a fetch, an
approval or a maintenance window, and during leader elections. It requires only
the viewer role.

The exit code is 0 if the commit is applied, and 1 if it is rejected, it fails,
or the timeout expires. For a rejected or failed commit, the exit code is 1 even
after a descendant is applied; wait for the descendant instead.`,
		Example: `  ramctrl source wait --commit "$(git rev-parse HEAD)" --timeout 10m`,
		Args:    cobra.NoArgs,
	}
	cmd.Flags().StringVar(&commit, "commit", "", "`ID` of the commit, or at least its first seven digits")
	cmd.Flags().DurationVar(&timeout, "timeout", 10*time.Minute, "`DURATION` after which to stop waiting (0: never)")
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, _ []string) error {
		if commit == "" {
			return cli.Usagef("--commit is missing: specify the commit to wait for")
		}
		id, err := a.commitID(ctx, commit)
		if err != nil {
			return err
		}
		return a.wait(ctx, id, timeout)
	})
	return cmd
}

// waitOutput is the JSON output of source wait.
type waitOutput struct {
	Format int `json:"format"`
	// Outcome is one of the outcomes of package follow.
	Outcome string `json:"outcome"`
	gitsync.CommitStatus
}

// wait polls until a commit is applied or has failed. It may start before the local ramd has joined a cluster and
// written its token, so it connects as soon as the token exists.
func (a app) wait(ctx context.Context, commit string, timeout time.Duration) error {
	var client *api.Client // nil until there is a token
	connect := func() (err error) {
		if client == nil && !a.TokenIsPending() {
			client, err = a.Client()
		}
		return err
	}
	if err := connect(); err != nil {
		return err
	}
	last := gitsync.CommitStatus{Commit: commit, State: state.CommitPending, Reason: "the cluster has not responded"}
	poller := follow.Poller[gitsync.CommitStatus]{
		View: follow.NewProgress(a.App), Every: a.Timing.Poll, Timeout: timeout,
		Fetch: func(ctx context.Context) (gitsync.CommitStatus, error) {
			if err := connect(); err != nil || client == nil {
				const reason = "ramd on this host has not joined a cluster yet; see ramd status"
				return gitsync.CommitStatus{Commit: commit, State: state.CommitPending, Reason: reason}, err
			}
			return client.CommitStatus(ctx, commit)
		},
		Read: func(_ time.Time, s gitsync.CommitStatus) follow.Result {
			if s.State == state.CommitPending && s.Reason != last.Reason {
				a.Info("Waiting: %s", s.Reason)
			}
			last = s
			// Any other state yields the empty outcome, which continues the polling.
			return follow.Result{Outcome: map[state.CommitState]string{
				state.CommitSuccess: follow.Done,
				state.CommitFailure: follow.Failed,
			}[s.State]}
		},
	}
	end := poller.Run(ctx)
	if err := a.PrintResult(waitOutput{cli.OutputFormat, end.Outcome, last}); err != nil {
		return err
	}
	// Some reasons already name the commit, which the error should not repeat.
	named := strings.Contains(last.Reason, state.ShortID(commit))
	switch end.Outcome {
	case follow.Done:
		a.Info("Commit %s is applied on all nodes (revision %d).", state.ShortID(commit), last.Revision)
		return nil
	case follow.Unknown:
		return end.Err
	case follow.Failed:
		if named {
			return errors.New(last.Reason)
		}
		return fmt.Errorf("commit %s is not applied: %s", state.ShortID(commit), last.Reason)
	}
	stopped := "stopped waiting"
	if end.Outcome == follow.TimedOut {
		stopped = fmt.Sprintf("timed out after %s of waiting", spec.Duration(timeout))
	}
	if named {
		return fmt.Errorf("%s: %s", stopped, last.Reason)
	}
	return fmt.Errorf("%s for commit %s: %s", stopped, state.ShortID(commit), last.Reason)
}
