package follow

import (
	"context"
	"fmt"
	"slices"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/reconcile/state"
)

// AfterPruning makes a request that needs the backups. If a deletion of backups outlasts the cluster's own short wait,
// it follows that deletion, for at most f.Timeout, and repeats the request. Retention follows each backup, so the next
// command of a script would otherwise be rejected.
func AfterPruning[Response any](
	ctx context.Context, a *cli.App, client *api.Client, f Flags, request func() (Response, error),
) (Response, error) {
	for {
		response, err := request()
		if err == nil || api.CodeOf(err) != state.CodeOperationInProgress {
			return response, err
		}
		prunings := listPrunings(ctx, client)
		if len(prunings) == 0 {
			return response, err
		}
		active := slices.IndexFunc(prunings, state.Operation.InProgress)
		if active < 0 {
			// The deletion may have ended since the rejection.
			return request()
		}
		pruning := prunings[active]
		a.Info("Waiting for a deletion of backups. To end it early, run: ramctrl operation cancel %d", pruning.ID)
		// Even with --detach, the request has to be accepted first.
		watched := Operation{Flags: Flags{Timeout: f.Timeout}, ID: pruning.ID, Job: pruning.Job}
		if last, _ := watched.Watch(ctx, a, client); last.Operation.InProgress() {
			return response, fmt.Errorf("stopped waiting, and nothing was started: %w", err)
		}
	}
}

// listPrunings returns the recent deletions of backups. It returns none if the cluster does not respond.
func listPrunings(ctx context.Context, client *api.Client) []state.Operation {
	operations, err := api.OperationsRoute.Call(ctx, client)
	if err != nil {
		return nil
	}
	return slices.DeleteFunc(operations, func(op state.Operation) bool {
		return op.Kind != state.OperationKind(state.JobPrune)
	})
}
